//! vt-coordinator's I/O: sockets, disk and clock. All decisions are made in `vt-coordinator-core`.

pub mod api;
pub mod app;
pub mod board;
pub mod config;
pub mod console;
pub mod dial;
pub mod first;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod news;
pub mod node;
pub mod panics;
pub mod raft;
pub mod relay;
pub mod restore;
pub mod storage;
pub mod stores;
