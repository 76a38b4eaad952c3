//! The past cut-overs of shards from one replica set to another, as routers receive them.

use crate::{gtid::GtidSet, ids::ReplicaSetName};

/// One cut-over of shards from one replica set to another, or back.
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
