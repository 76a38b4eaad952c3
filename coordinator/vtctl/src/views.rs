//! Converts answers of the admin API for printing: stable snake_case keys for scripts, tables for people.
//!
//! A message whose JSON needs no conversion has no type here: `proto/build.rs` lists those.

pub mod advice;
pub mod backup;
pub mod cluster;
pub mod coordinator;
pub mod event;
pub mod keyspace;
pub mod lost;
pub mod query;
pub mod query_rule;
pub mod rehearsal;
pub mod replica_check;
pub mod replica_set;
pub mod session;
pub mod shard;
pub mod status;
pub mod tablet;
pub mod tail;
pub mod top;
pub mod user;
pub mod why;
pub mod workflow;

use vt_proto::wire;

/// Formats an optional endpoint as `host:port`.
pub fn endpoint(endpoint: Option<wire::Endpoint>) -> Option<String> {
    endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port))
}

/// Converts an empty string, which the API uses for a missing value, to `None`.
pub fn unless_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
