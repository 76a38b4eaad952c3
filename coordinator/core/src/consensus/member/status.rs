//! The status of a member in its group, for operators and for clients that look for the leader.

use crate::{consensus::peer::Membership, event::Now};

/// A member's role in the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Part {
    /// The member has a record but has not joined yet: it has to be started, or to catch up.
    #[default]
    Joining,
    /// Receives the log and does not vote yet.
    Learner,
    Voter,
    /// Receives the log, and is never to vote.
    NonVoter,
    /// The member is being removed from the group.
    Leaving,
}

/// The status of one member, as known to the member that reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: u64,
    /// The member's gRPC address, as host:port.
    pub address: String,
    pub part: Part,
    /// The last log index that the member is known to have. Zero if unknown.
    pub matched: u64,
    /// How long ago the member was last heard from. None if it never was.
    pub last_heard_ms: Option<u64>,
}

/// The status of this member and of its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    pub cluster_id: String,
    pub id: u64,
    pub term: u64,
    pub leader_id: Option<u64>,
    pub leader_address: Option<String>,
    /// This member leads and has applied everything that was ever committed.
    pub is_leader: bool,
    pub applied: u64,
    pub commit: u64,
    pub snapshot_index: u64,
    pub log_start: u64,
    pub log_bytes: u64,
    pub disk_full: bool,
    /// A write to this member's disk has been pending for too long.
    pub disk_stalled: bool,
    pub membership: Membership,
    /// The reason why a membership change is waiting, if one is.
    pub membership_waits: Option<String>,
    /// The group's members, ordered by id.
    pub members: Vec<MemberStatus>,
    /// The time at which this status was taken.
    pub now: Now,
}
