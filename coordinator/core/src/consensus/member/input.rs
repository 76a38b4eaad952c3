//! The inputs of a member, the outputs that it asks its caller to carry out, and its errors.

use std::sync::Arc;

use vt_proto::{
    desired::Desired,
    epoch::Revision,
    ids::TabletAlias,
    report::Report,
    routing::{RoutingSnapshot, RoutingUpdate},
    topology::AuditEvent,
    wire,
};

use crate::{
    consensus::peer::{Batch, MessageError},
    log::{command::Command, refusal::Refusal},
};

/// Identifies a caller's request. The reply carries the same token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Token(pub u64);

/// An input to a member: a tick, a message, a request, or a result from the disk.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed; sent every [`crate::TICK_MS`].
    Tick,
    /// A message has arrived from another member.
    Message(Box<wire::MemberMessage>),
    /// A request to apply a command. Answered by [`Output::Done`].
    Propose {
        token: Token,
        command: Command,
        /// The time on the monotonic clock after which the command is no longer proposed.
        deadline_ms: Option<u64>,
    },
    /// A request to read the group's latest committed state. Answered by [`Output::Readable`].
    Read {
        token: Token,
        /// The read needs data that only the leader has, such as tablet health.
        of_leader: bool,
    },
    Report(Box<Report>),
    StreamEnded(TabletAlias),
    /// See [`crate::event::Event::Late`].
    Late {
        late_ms: u64,
    },
    /// See [`crate::event::Event::Overloaded`].
    Overloaded {
        deaf_ms: u64,
    },
    /// The routing snapshot that the leader has published, passed on to this follower.
    Relayed(Arc<RoutingSnapshot>),
    /// All writes up to this sequence number are on disk.
    Written {
        sequence: u64,
    },
    /// A message to the member with this id could not be delivered.
    Unreachable(u64),
    /// The disk has become full (true), or has space again (false).
    DiskFull(bool),
    /// A request to transfer leadership to this voter, or to the best one. Answered by [`Output::HandingOver`].
    Transfer {
        token: Token,
        to: Option<u64>,
    },
    /// A request to stop the process. A leader transfers leadership first.
    Stop,
}

/// An action that the member's caller must carry out. Outputs must be handled in order.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a message to another member. It may be lost, because Raft resends what it needs.
    Send(Box<wire::MemberMessage>),
    /// Write the batch atomically, in the order of `sequence`. Answered by [`Input::Written`].
    Write { sequence: u64, batch: Batch },
    /// Check that the disk accepts writes, in the order of `sequence`, without storing data. Answered like a write.
    Probe { sequence: u64 },
    Done {
        token: Token,
        outcome: Result<Revision, WriteError>,
    },
    /// The result of a read request. On success, read the state before passing in any further input.
    Readable {
        token: Token,
        outcome: Result<(), ReadError>,
    },
    HandingOver {
        token: Token,
        outcome: Result<u64, TransferError>,
    },
    /// The newest desired state of one agent. It replaces any earlier one that has not been sent yet.
    SendDesired(Box<Desired>),
    /// How often one agent should report.
    SendPace {
        alias: TabletAlias,
        pace: wire::ReportPace,
    },
    /// A routing update for routers, relative to the previous update.
    PublishRouting(RoutingUpdate),
    /// This member is no longer the leader, so the routing that it published must not be served to new clients.
    Withdraw,
    /// Audit events of decisions that took effect. Each is emitted only once for a member's data directory.
    Decided { index: u64, events: Vec<AuditEvent> },
    /// The other members' addresses have changed: see [`super::Member::addresses`].
    Addresses,
    /// A message from another member was rejected.
    Refused { from: u64, why: MessageRefused },
    /// The member has stopped, and the process should exit. No further output follows.
    Stopped(StopReason),
}

/// Why a message from another member was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageRefused {
    #[error(
        "the sender belongs to cluster {theirs}, but this coordinator to {ours}: correct [members] on one of the two"
    )]
    Cluster { ours: String, theirs: String },
    #[error(
        "the sender's data directory is not the one that joined the group: replace the member with `vtctl coordinator replace {from}`"
    )]
    Directory { from: u64 },
    #[error("a snapshot of {bytes} bytes exceeds the size limit of a topology")]
    SnapshotTooLarge { bytes: u64 },
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("the message contains nothing that this version understands")]
    Empty,
}

/// Why a member has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    #[error("asked to stop")]
    Told,
    #[error(
        "member {id} was removed from the group: to use this host again, give it an empty data directory and add it as a new member"
    )]
    Removed { id: u64 },
    #[error(
        "the group {successor} has taken the place of {ours} after a restore or recovery, so this member's data is obsolete. \
         Keep its data directory as long as you may need it, give this host an empty one, and add it with `vtctl coordinator add`"
    )]
    Superseded { ours: String, successor: String },
}

/// Why a write was not applied, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The write was not applied. Send it to the leader.
    #[error("this coordinator is not the leader: ask {}", leader.as_deref().unwrap_or("again in a moment, there is no leader now"))]
    NotLeader { leader: Option<String> },
    /// The write was refused, and a retry would not help.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The write was not applied, and can be retried.
    #[error("too many writes are waiting: try again")]
    Busy,
    #[error("the write is too large: split it")]
    TooLarge,
    /// The write was not applied, because its deadline passed before it was proposed.
    #[error("the request timed out before the write began; nothing was changed")]
    Late,
    /// The write was not applied, because this coordinator's disk is full.
    #[error(
        "the disk of this coordinator is full: free space in its data directory; another member will lead meanwhile"
    )]
    DiskFull,
    /// The write may or may not have been applied. It can be retried with the same request id.
    #[error("the outcome of the write is not known yet: send it again with the same request id")]
    Unknown,
    #[error("this coordinator is stopping")]
    Stopped,
}

/// Why a read was not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("this coordinator is not the leader: ask {}, or request a stale read", leader.as_deref().unwrap_or("again in a moment, there is no leader now"))]
    NotLeader { leader: Option<String> },
    #[error("too many reads are waiting: try again")]
    Busy,
    #[error("timed out waiting for a majority of coordinators to confirm the read: try again")]
    TimedOut,
    #[error("this coordinator is stopping")]
    Stopped,
}

/// Why leadership is not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("this coordinator is not the leader: ask {}", leader.as_deref().unwrap_or("again in a moment, there is no leader now"))]
    NotLeader { leader: Option<String> },
    #[error("{}", to.map_or("there is no other voter that could become leader".to_owned(), |to| format!("coordinator {to} cannot become leader: choose another voting member of the group")))]
    Nobody { to: Option<u64> },
}
