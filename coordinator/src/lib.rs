//! vt-coordinator's I/O: sockets, disk and clock. All decisions are made in `vt-coordinator-core`.

pub mod api;
pub mod app;
pub mod config;
pub mod console;
pub mod dial;
pub mod first_start;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod monitor;
pub mod node;
pub mod panics;
pub mod raft;
pub mod relay;
pub mod restore;
pub mod routing_feed;
pub mod storage;
pub mod stores;
