//! The past switches of shard moves, as routers receive them.

use crate::{gtid::GtidSet, ids::ReplicaSetName};

/// One switch of a move, in either direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    pub number: u64,
    pub from: ReplicaSetName,
    pub to: ReplicaSetName,
    pub schemas: Vec<String>,
    pub closed_at: GtidSet,
    pub opened_at: GtidSet,
    pub are_first: bool,
    pub are_last: bool,
    pub is_clone: bool,
    pub time_ms: u64,
}
