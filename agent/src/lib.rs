//! The agent of one host: supervises its mysqld and embeds the router. `main` only calls this library.
//!
//! Control path: `uplink` receives desired states; `supervisor` compares them with what `mysqld` and `replication`
//! observe (using the pure `vt-agent-core`) and runs one action at a time. Query path: the crate
//! `vt-router`, which `app` starts. The supervisor never imports it.

pub mod app;
pub mod config;
pub mod disk_writes;
pub mod guard;
pub mod http;
pub mod metrics;
pub mod mysqld;
pub mod recovery;
pub mod replication;
pub mod requests;
pub mod row_check;
pub mod state_file;
pub mod supervisor;
pub mod task;
pub mod tasks;
pub mod uplink;
