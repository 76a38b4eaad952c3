//! A thin, deterministic wrapper around the Raft library, for one member of the group.
//!
//! Election timeouts come from a seed, so that a simulation can be replayed; the library's own
//! random values are overwritten after every call. There is no I/O: [`Peer::ready`] returns what to
//! persist and send, in order. Messages are validated first, as the library panics on bad ones.

use std::collections::{BTreeMap, VecDeque};

use raft::{
    RawNode, ReadOnlyOption, SnapshotStatus, StateRole,
    eraftpb::{EntryType, MessageType},
};
use vt_proto::wire;

mod convert;
mod log;
mod pieces;
mod random;
mod snapshots;
mod stored;

pub use convert::{MEMBERSHIP_ENTRY, MessageError, NORMAL_ENTRY};
pub use stored::{Batch, LogStart, Stored};

use crate::log::command::LARGE_PROPOSAL_BYTES_MAX;
use log::MemoryLog;
use random::SplitMix;

/// The minimum election timeout in ticks. The actual timeout is random, and at most twice as long.
pub const ELECTION_TICKS: usize = 10;
/// Ticks between two heartbeats of a leader.
pub const HEARTBEAT_TICKS: usize = 2;
/// The size limit of an append message: several fit into a gRPC message, and one hardly delays heartbeats.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// The most unacknowledged append messages to one member: more than one round trip within a region needs.
pub const INFLIGHT_MESSAGES_MAX: usize = 256;
/// The size limit for uncommitted proposals. Beyond it, proposals are refused as busy.
pub const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// The most bytes of entries that are applied at one time, so that ticks are not delayed after a restart.
const COMMITTED_BYTES_PER_READY_MAX: u64 = 4 << 20;

/// A peer's identity. The group's membership comes from the stored data instead.
#[derive(Clone, Debug)]
pub struct PeerConfig {
    pub id: u64,
    /// Seed of the election time-outs.
    pub seed: u64,
}

/// One change of the group's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberChange {
    /// Adds a member that receives the log but does not vote.
    AddLearner(u64),
    AddVoter(u64),
    Remove(u64),
}

/// The group's membership, as far as this member has applied the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// The voters from before the joint change that is in progress. Empty if there is none.
    pub voters_before: Vec<u64>,
}

impl Membership {
    /// Whether this member's vote counts now.
    pub fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.voters_before.contains(&id)
    }

    /// Whether this member receives the log, as a voter or a learner.
    pub fn holds(&self, id: u64) -> bool {
        self.votes(id) || self.learners.contains(&id)
    }

    fn of(conf: &raft::eraftpb::ConfState) -> Self {
        let sorted = |ids: &[u64]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids
        };
        let mut learners = sorted(&conf.learners);
        learners.extend(sorted(&conf.learners_next));
        Self {
            voters: sorted(&conf.voters),
            learners,
            voters_before: sorted(&conf.voters_outgoing),
        }
    }
}

/// Why a proposal was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this member is not the leader")]
    NotLeader,
    #[error("too many proposals are waiting to be committed: try again")]
    Busy,
    #[error("the proposal is larger than {LARGE_PROPOSAL_BYTES_MAX} bytes: split it")]
    TooLarge,
}

/// The Raft library failed to start or to continue.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("the stored log is not usable: {reason}")]
    Stored { reason: String },
    #[error("the Raft library rejected the operation")]
    Raft(#[from] raft::Error),
}

/// A member's Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// A committed log entry. It must be applied exactly once, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub index: u64,
    pub content: Content,
}

/// The content of a committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A new leader's first entry, or a membership change that Raft emptied because it came too early.
    Empty,
    Command(Vec<u8>),
    /// The group's membership from this entry on.
    Membership(Membership),
}

/// A read may be answered from the state at `index` or later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadReady {
    pub context: Vec<u8>,
    pub index: u64,
}

/// The work that Raft has for the caller now: data to persist, messages to send, and entries to apply.
#[derive(Debug, Default, PartialEq)]
pub struct Ready {
    /// The number to pass to [`Peer::persisted`] once the batch is on disk.
    pub number: u64,
    /// The data to persist, in the order of `number`. One flush may cover several batches.
    pub batch: Batch,
    pub send_now: Vec<wire::RaftMessage>,
    /// Messages that rely on this batch and all earlier ones. They must be sent only after those are on disk.
    pub send_after_persist: Vec<wire::RaftMessage>,
    /// A snapshot from the leader. It must replace the applied state before any entry of `committed` is applied.
    pub installed: Option<wire::RaftSnapshot>,
    pub committed: Vec<Committed>,
    pub reads: Vec<ReadReady>,
}

/// The leader's view of one member's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    pub id: u64,
    pub matched: u64,
    /// The member has responded within the last election timeout.
    pub active: bool,
}

/// One member of the raft group.
pub struct Peer {
    node: RawNode<MemoryLog>,
    random: SplitMix,
    /// Term and role for which the election time-out was drawn.
    drawn_for: (u64, StateRole),
    election_ticks: usize,
    /// The numbers of the `Ready` values that are not persisted yet, each with the index of its snapshot, if any.
    unpersisted: VecDeque<(u64, Option<u64>)>,
    /// For each member that was sent a snapshot, the ticks since then without a reply.
    snapshot_ticks: BTreeMap<u64, u32>,
    /// Ticks for which the prepared snapshot has not been sent to any member.
    snapshot_idle_ticks: u32,
    last_hard_state: wire::RaftHardState,
    electable: bool,
}

impl Peer {
    /// Restores a peer from its stored data. The caller's applied state must be that of the stored snapshot.
    pub fn new(
        config: &PeerConfig,
        stored: Stored,
        logger: &slog::Logger,
    ) -> Result<Self, PeerError> {
        let stored = stored.repaired()?;
        let last_hard_state = stored.hard_state;
        let applied = stored.snapshot.as_ref().map_or(0, |s| s.index);
        let raft_config = raft::Config {
            id: config.id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            check_quorum: true,
            pre_vote: true,
            read_only_option: ReadOnlyOption::Safe,
            batch_append: true,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_PER_READY_MAX,
            ..raft::Config::default()
        };
        let node = RawNode::new(&raft_config, MemoryLog::new(stored)?, logger)?;
        let mut peer = Self {
            drawn_for: (u64::MAX, StateRole::Follower),
            node,
            random: SplitMix::new(config.seed),
            election_ticks: ELECTION_TICKS,
            unpersisted: VecDeque::new(),
            snapshot_ticks: BTreeMap::new(),
            snapshot_idle_ticks: 0,
            last_hard_state,
            electable: true,
        };
        if peer.membership().voters == [config.id] {
            // The only voter need not wait for an election timeout.
            peer.node.campaign()?;
        }
        peer.keep_election_ticks();
        Ok(peer)
    }

    /// Advances Raft's timers by one tick.
    pub fn tick(&mut self) {
        if self.may_campaign() || self.is_leader() {
            self.node.tick();
        }
        self.give_up_lost_snapshots();
        self.keep_election_ticks();
    }

    /// Handles a message from another member. An invalid message is refused and changes nothing. The sender may be
    /// unknown, because a member that is behind does not know all others yet.
    pub fn step(&mut self, message: wire::RaftMessage) -> Result<(), MessageError> {
        let mut message = convert::message_from_wire(message)?;
        let me = self.node.raft.id;
        if message.from == raft::INVALID_ID || message.from == me || message.to != me {
            return Err(MessageError::WrongMember {
                from: message.from,
                to: message.to,
            });
        }
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            // Clamps the leader's commit index, which exceeds this member's log only if its disk was lost.
            message.commit = message.commit.min(self.node.raft.raft_log.last_index());
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow && !self.may_campaign() {
            // This member may not start an election now, so it ignores the leadership transfer and the leader stays.
            return Ok(());
        }
        // Errors are ignored: the library also reports harmless drops, such as a message from an unknown member.
        drop(self.node.step(message));
        self.keep_election_ticks();
        Ok(())
    }

    /// Whether this member may start an election. Not while a snapshot from the leader is being written to disk: the
    /// Raft library would scan entries that the snapshot has replaced, and panic.
    fn may_campaign(&self) -> bool {
        let mut unpersisted = self.unpersisted.iter();
        self.electable && unpersisted.all(|(_, snapshot)| snapshot.is_none())
    }

    /// Sets whether this member may campaign. With a hung disk it cannot persist a vote, and would delay others.
    pub fn set_electable(&mut self, electable: bool) {
        self.electable = electable;
    }

    /// Becomes a follower in the same term, and waits for another member to be elected.
    pub fn step_down(&mut self) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, raft::INVALID_ID);
        self.keep_election_ticks();
    }

    /// Appends an entry to the log of the group; whether it is committed is seen in a later [`Ready`].
    pub fn propose(&mut self, data: Vec<u8>) -> Result<(), ProposeError> {
        if data.len() > LARGE_PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge);
        }
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        self.node
            .propose(Vec::new(), data)
            .map_err(|_| ProposeError::Busy)
    }

    /// Proposes a membership change. An empty list leaves a joint configuration. Only one change can be in progress.
    pub fn propose_membership(&mut self, changes: &[MemberChange]) -> Result<(), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        if self.node.raft.has_pending_conf() {
            return Err(ProposeError::Busy);
        }
        let change = convert::membership_change(changes);
        self.node
            .propose_conf_change(Vec::new(), change)
            .map_err(|_| ProposeError::Busy)
    }

    /// Whether the log may contain a membership change that is not applied yet.
    pub fn membership_changes(&self) -> bool {
        self.node.raft.has_pending_conf()
    }

    /// The group's membership according to the applied log entries.
    pub fn membership(&self) -> Membership {
        Membership::of(&self.node.raft.prs().conf().to_conf_state())
    }

    /// Requests the index at which reads that began before this call may be answered. A follower asks its leader; the
    /// request or its reply may be lost. The context must differ from all that any member has ever used.
    pub fn read_index(&mut self, context: Vec<u8>) {
        self.node.read_index(context);
    }

    /// Returns Raft's pending work, if there is any.
    pub fn ready(&mut self) -> Result<Option<Ready>, PeerError> {
        if !self.node.has_ready() {
            return Ok(None);
        }
        let mut ready = self.node.ready();
        let mut batch = Batch::default();
        let mut installed = None;
        if !ready.snapshot().is_empty() {
            let snapshot = ready.snapshot().clone();
            installed = Some(convert::snapshot_to_wire(&snapshot));
            self.node.mut_store().install(&snapshot);
            batch.snapshot.clone_from(&installed);
            batch.start = installed.as_ref().map(|s| LogStart {
                index: s.index,
                term: s.term,
            });
            batch.reset = true;
        }
        if !ready.entries().is_empty() {
            let entries = ready.take_entries();
            batch.entries = entries.iter().map(convert::entry_to_wire).collect();
            self.node.mut_store().append(entries);
        }
        if let Some(hard_state) = ready.hs() {
            self.last_hard_state = convert::hard_state_to_wire(hard_state);
        }
        if ready.must_sync() {
            // A higher commit index alone needs no flush: after a restart it is learned again from the other members.
            batch.hard_state = Some(self.last_hard_state);
        }
        let number = ready.number();
        let to_wire = |messages: Vec<_>| {
            let messages = messages.iter().map(convert::message_to_wire);
            messages.flat_map(pieces::pieces).collect()
        };
        let committed = ready.take_committed_entries();
        let out = Ready {
            number,
            batch,
            send_now: to_wire(ready.take_messages()),
            send_after_persist: to_wire(ready.take_persisted_messages()),
            committed: self.commit(committed)?,
            reads: reads(ready.take_read_states()),
            installed,
        };
        let snapshot_index = out.installed.as_ref().map(|s| s.index);
        self.unpersisted.push_back((number, snapshot_index));
        self.node.advance_append_async(ready);
        Ok(Some(out))
    }

    /// Notes that the batches of all `Ready` values up to this number are on disk.
    pub fn persisted(&mut self, number: u64) {
        let mut snapshot_index = None;
        while let Some((first, snapshot)) = self.unpersisted.front() {
            if *first > number {
                break;
            }
            snapshot_index = snapshot.or(snapshot_index);
            self.unpersisted.pop_front();
        }
        self.node.on_persist_ready(number);
        if let Some(index) = snapshot_index {
            self.node.advance_apply_to(index);
        }
        self.keep_election_ticks();
    }

    /// Tells Raft that the committed entries up to `index` have been applied.
    pub fn applied(&mut self, index: u64) {
        self.node.advance_apply_to(index);
        self.keep_election_ticks();
    }

    /// The number of messages that wait for the next `Ready`.
    #[cfg(test)]
    pub(crate) fn unsent(&self) -> usize {
        self.node.raft.msgs.len()
    }

    fn commit(&mut self, entries: Vec<raft::eraftpb::Entry>) -> Result<Vec<Committed>, PeerError> {
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            let content = match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => Content::Empty,
                EntryType::EntryNormal => Content::Command(entry.data.to_vec()),
                _ => {
                    let change = convert::membership_change(&convert::changes_of(&entry));
                    // The library rejects an invalid membership change in the same way on every member.
                    match self.node.apply_conf_change(&change) {
                        Ok(conf) => {
                            self.step_down_if_left_out();
                            Content::Membership(Membership::of(&conf))
                        }
                        Err(raft::Error::ConfChangeError(_)) => Content::Empty,
                        Err(error) => return Err(error.into()),
                    }
                }
            };
            let index = entry.index;
            committed.push(Committed { index, content });
        }
        Ok(committed)
    }

    /// Steps down at once if a membership change has removed this leader. The library no longer tracks its progress,
    /// and would panic when it confirms a write. The remaining members elect a new leader.
    fn step_down_if_left_out(&mut self) {
        let me = self.node.raft.id;
        if self.is_leader() && self.node.raft.prs().get(me).is_none() {
            self.step_down();
        }
    }

    /// Takes a snapshot at the applied index, and keeps only the log entries after `keep_after`, or fewer if they take
    /// more than `tail_bytes_max`. Returns the batch to persist.
    pub fn compact(&mut self, state: Vec<u8>, keep_after: u64, tail_bytes_max: u64) -> Batch {
        let index = self.node.raft.raft_log.applied();
        let conf_state = self.node.raft.prs().conf().to_conf_state();
        let log = self.node.mut_store();
        let snapshot = log.snapshot_at(index, conf_state, state);
        let keep_after = keep_after.max(log.index_leaving_bytes(tail_bytes_max));
        let start = log.drop_entries_up_to(keep_after.min(index));
        self.last_hard_state.commit = self.last_hard_state.commit.max(index);
        Batch {
            hard_state: Some(self.last_hard_state),
            snapshot: Some(convert::snapshot_to_wire(&snapshot)),
            start: Some(start),
            ..Batch::default()
        }
    }

    /// Whether a member is too far behind for the log, so that the caller should call [`Peer::offer_snapshot`].
    pub fn wants_snapshot(&self) -> bool {
        self.is_leader() && self.node.store().wants_snapshot()
    }

    /// Offers the state at the applied index to members that are too far behind for the log.
    pub fn offer_snapshot(&mut self, state: Vec<u8>) {
        let index = self.node.raft.raft_log.applied();
        let conf_state = self.node.raft.prs().conf().to_conf_state();
        let log = self.node.mut_store();
        let snapshot = log.snapshot_at(index, conf_state, state);
        log.hold_snapshot(Some(snapshot));
        self.snapshot_idle_ticks = 0;
    }

    /// Reports whether the snapshot that was sent to member `id` has arrived or has failed.
    pub fn snapshot_sent(&mut self, id: u64, arrived: bool) {
        let status = if arrived {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.snapshot_ticks.remove(&id);
        self.node.report_snapshot(id, status);
    }

    /// Resets the reply timeout for member `id`, because its snapshot is still being transferred.
    pub fn snapshot_goes_on(&mut self, id: u64) {
        self.snapshot_ticks.remove(&id);
    }

    /// Transfers leadership to this voter, or to the most up-to-date one. Returns the chosen voter, if there is one.
    pub fn transfer_leadership(&mut self, to: Option<u64>) -> Option<u64> {
        let me = self.node.raft.id;
        let voters = self.membership().voters;
        let others = self.progress().into_iter();
        let others = others.filter(|m| m.id != me && voters.contains(&m.id));
        let mut others = others.filter(|m| to.is_none_or(|to| to == m.id));
        let to = others.by_ref().max_by_key(|m| (m.active, m.matched))?.id;
        self.node.transfer_leader(to);
        self.keep_election_ticks();
        Some(to)
    }

    /// Reports that a message to member `id` could not be sent.
    pub fn unreachable(&mut self, id: u64) {
        self.node.report_unreachable(id);
    }

    pub fn role(&self) -> Role {
        match self.node.raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// Whether this member leads and has applied an entry of its own term, and so has all earlier committed entries.
    pub fn leads(&self) -> bool {
        self.is_leader() && self.node.raft.apply_to_current_term()
    }

    pub fn leader_id(&self) -> Option<u64> {
        Some(self.node.raft.leader_id).filter(|id| *id != raft::INVALID_ID)
    }

    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    pub fn commit_index(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// The index before the first entry that is still in the log.
    pub fn log_start_index(&self) -> u64 {
        self.node.store().start().index
    }

    /// The approximate size of the log in memory, in bytes.
    pub fn log_bytes(&self) -> u64 {
        self.node.store().bytes()
    }

    /// Each member's replication progress, ordered by id. Empty unless this member is the leader.
    pub fn progress(&self) -> Vec<MemberProgress> {
        if !self.is_leader() {
            return Vec::new();
        }
        let me = self.node.raft.id;
        let progress = self.node.raft.prs().iter();
        let progress = progress.map(|(id, progress)| MemberProgress {
            id: *id,
            matched: progress.matched,
            active: progress.recent_active || *id == me,
        });
        let mut progress: Vec<_> = progress.collect();
        progress.sort_unstable_by_key(|member| member.id);
        progress
    }

    /// Overwrites the election timeout that the library draws at random on each reset with our seeded one. A new one is
    /// drawn only when the term or role has changed, so the library's value never matters.
    fn keep_election_ticks(&mut self) {
        let now = (self.node.raft.term, self.node.raft.state);
        if now != self.drawn_for {
            self.drawn_for = now;
            let beyond = self.random.below(ELECTION_TICKS as u64);
            self.election_ticks = ELECTION_TICKS + usize::try_from(beyond).unwrap_or(0);
        }
        if self.node.raft.randomized_election_timeout() != self.election_ticks {
            let ticks = self.election_ticks;
            self.node.raft.set_randomized_election_timeout(ticks);
        }
    }
}

fn reads(states: Vec<raft::ReadState>) -> Vec<ReadReady> {
    let convert = |state: raft::ReadState| ReadReady {
        context: state.request_ctx,
        index: state.index,
    };
    states.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests;
