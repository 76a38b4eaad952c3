//! What operators can see of a router: metrics, digests, spans, the statement log, and its sessions.

pub mod activity;
pub mod deadlocks;
pub mod digests;
pub mod metrics;
pub mod other_routers;
pub mod processlist;
pub mod pulse;
pub mod recorder;
pub mod spans;
pub mod statement_log;
pub mod thread_counts;
pub mod top_statements;
mod window;
