//! One coordinator as a pure state machine: its Raft peer, its [`Core`], waiting requests,
//! snapshots and group membership.
//!
//! The caller passes in all available input with [`Member::take`] and then calls
//! [`Member::advance`] once, so that a batch shares one flush and one message. There is no I/O and
//! no clock here, so the simulator runs the same code as the program.

use std::collections::{BTreeMap, VecDeque};

use vt_proto::wire;

use crate::{
    Core,
    consensus::peer::{Membership, Peer, PeerConfig, PeerError, ProposeError, Stored},
    effect::Effect,
    event::{Event, Now},
    log::{
        codec::{self, CodecError},
        command::Command,
        state::State,
    },
};

mod advance;
mod formats;
mod group;
mod input;
mod leadership;
mod membership;
mod stall;
mod status;
mod transfer;
mod waiting;

pub use input::{
    Input, MessageRefused, Output, ReadError, StopReason, Token, TransferError, WriteError,
};
pub use status::{MemberStatus, NodeStatus, Part};
pub use transfer::{CHUNK_BYTES, SNAPSHOT_BYTES_MAX};

use stall::DiskLatency;
use transfer::{Receiver, Senders};
use waiting::{Reads, Writes};

/// A member's identity and settings.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    pub cluster_id: String,
    pub id: u64,
    /// The permanent id of the member's data directory.
    pub directory_id: String,
    /// This member's gRPC address, used until it has a record of itself.
    pub address: String,
    /// The other members' gRPC addresses, used until this member has records of them.
    pub contacts: BTreeMap<u64, String>,
    /// Differs at each process start. Seeds the election timeouts, and ids that must not match those of an earlier run.
    pub seed: u64,
    pub limits: Limits,
}

/// The thresholds for compacting the Raft log. Simulations set them low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// A snapshot is taken after this many entries have been applied since the last one.
    pub snapshot_every_entries: u64,
    /// A snapshot is also taken when the log reaches this size.
    pub log_bytes: u64,
    /// The number of entries kept in the log after a snapshot covers them, for members that lag a little.
    pub tail_entries: u64,
    /// The size limit for the entries of `tail_entries`.
    pub tail_bytes: u64,
    /// From this many tablets on, those of healthy replica sets report less often.
    pub quiet_from_tablets: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // At this interval, far fewer than 1 % of writes wait for a snapshot.
            snapshot_every_entries: 50_000,
            log_bytes: 32 << 20,
            tail_entries: 5_000,
            tail_bytes: 8 << 20,
            quiet_from_tablets: crate::controller::QUIET_FROM_TABLETS,
        }
    }
}

/// A fatal error of a member: this version cannot interpret data that it has stored or received.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error("the stored snapshot cannot be read")]
    StoredSnapshot(#[source] CodecError),
    #[error("the leader's snapshot cannot be read")]
    Snapshot(#[source] CodecError),
    #[error("log entry {index} cannot be applied")]
    Entry {
        index: u64,
        #[source]
        source: CodecError,
    },
    #[error(
        "the data directory belongs to cluster {bound}, but the topology in it to {held}: a recovery was interrupted; run `vt-coordinator recover` again"
    )]
    Halfway { bound: String, held: String },
    #[error("the stored log cannot be used")]
    Peer(#[from] PeerError),
}

/// A batch that is being written to disk, and the actions to take once it is durable.
struct InFlight {
    sequence: u64,
    /// The number of the Raft `Ready` that the batch came from. None for a snapshot that this member took.
    number: Option<u64>,
    messages: Vec<wire::RaftMessage>,
}

/// Event counters since this member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub proposals: u64,
    pub commands_refused: u64,
    pub snapshots_taken: u64,
    pub snapshots_installed: u64,
}

/// The state machine of one coordinator in the Raft group.
pub struct Member {
    config: MemberConfig,
    peer: Peer,
    core: Core,
    outputs: Vec<Output>,
    in_flight: VecDeque<InFlight>,
    next_sequence: u64,
    writes: Writes,
    reads: Reads,
    senders: Senders,
    receiver: Receiver,
    /// The group's membership according to the applied log entries.
    membership: Membership,
    membership_waits: Option<String>,
    membership_due: bool,
    /// The term in which this member leads, if it does.
    leads_term: Option<u64>,
    /// Whether the core has been told that this member is the leader.
    core_leads: bool,
    applied: u64,
    snapshot_index: u64,
    /// Audit events up to this log index were already emitted before the last restart.
    told_up_to: u64,
    last_heard_ms: BTreeMap<u64, u64>,
    /// Ticks since the last message from any other member.
    lonely_ticks: u32,
    /// The newest version of the stored data format that each other member supports.
    heard_formats: BTreeMap<u64, u32>,
    /// Addresses that other members have announced in their messages, where the local records differ or lack them.
    heard_addresses: BTreeMap<u64, String>,
    patience: DiskLatency,
    disk_full: bool,
    /// Ticks for which this member has been the leader with a full disk.
    full_ticks: u32,
    /// Another member has said that this one was removed.
    removed: bool,
    /// The id of the group that has replaced this one, if a member of that group has sent a message.
    successor: Option<String>,
    stopping_ticks: Option<u32>,
    stopped: bool,
    counts: Counts,
}

impl Member {
    /// Restores a member from its stored data. With nothing stored, it waits for a leader to send it the state.
    pub fn new(
        config: MemberConfig,
        stored: Stored,
        logger: &slog::Logger,
    ) -> Result<Self, MemberError> {
        let snapshot_index = stored.snapshot.as_ref().map_or(0, |s| s.index);
        let state = match &stored.snapshot {
            Some(snapshot) => {
                codec::decode_state(&snapshot.data).map_err(MemberError::StoredSnapshot)?
            }
            None => State::new(config.cluster_id.clone()),
        };
        if state.cluster_id != config.cluster_id {
            return Err(MemberError::Halfway {
                bound: config.cluster_id,
                held: state.cluster_id,
            });
        }
        let told_up_to = stored.last_index();
        let peer_config = PeerConfig {
            id: config.id,
            seed: config.seed,
        };
        let peer = Peer::new(&peer_config, stored, logger)?;
        Ok(Self {
            membership: peer.membership(),
            reads: Reads::new(config.id, config.seed),
            core: Core::new(state).with_quiet_from(config.limits.quiet_from_tablets),
            config,
            peer,
            outputs: Vec::new(),
            in_flight: VecDeque::new(),
            next_sequence: 1,
            writes: Writes::default(),
            senders: Senders::default(),
            receiver: Receiver::default(),
            membership_waits: None,
            membership_due: true,
            leads_term: None,
            core_leads: false,
            applied: snapshot_index,
            snapshot_index,
            told_up_to,
            last_heard_ms: BTreeMap::new(),
            lonely_ticks: 0,
            heard_formats: BTreeMap::new(),
            heard_addresses: BTreeMap::new(),
            patience: DiskLatency::default(),
            disk_full: false,
            full_ticks: 0,
            removed: false,
            successor: None,
            stopping_ticks: None,
            stopped: false,
            counts: Counts::default(),
        })
    }

    /// The core, which holds the replicated state and makes the decisions.
    pub fn core(&self) -> &Core {
        &self.core
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Whether this member is the leader and has applied all entries committed by earlier leaders.
    pub fn leads(&self) -> bool {
        self.core_leads
    }

    pub fn term(&self) -> u64 {
        self.peer.term()
    }

    /// The log index up to which everything is applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The group's membership according to the applied log entries.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Accepts one input. Apart from immediate replies, its results are returned by [`Member::advance`].
    pub fn take(&mut self, now: Now, input: Input) {
        match input {
            Input::Tick => self.tick(now),
            Input::Message(message) => self.message(now, *message),
            Input::Propose {
                token,
                command,
                deadline_ms,
            } => self.propose_for(now, token, &command, deadline_ms),
            Input::Read { token, of_leader } => self.read(now, token, of_leader),
            Input::Report(report) => self.step(now, Event::Reported { report }),
            Input::StreamEnded(alias) => self.step(now, Event::StreamEnded { alias }),
            Input::Late { late_ms } => self.step(now, Event::Late { late_ms }),
            Input::Overloaded { deaf_ms } => self.step(now, Event::Overloaded { deaf_ms }),
            Input::Relayed(snapshot) => self.step(now, Event::Relayed { snapshot }),
            Input::Written { sequence } => self.written(sequence),
            Input::Unreachable(id) => self.peer.unreachable(id),
            Input::DiskFull(full) => self.set_disk_full(full),
            Input::Transfer { token, to } => self.transfer(token, to),
            Input::Stop => self.stop(),
        }
    }

    fn tick(&mut self, now: Now) {
        self.watch_disk();
        self.peer.tick();
        self.step(now, Event::Tick);
        self.writes.tick(now.monotonic_ms, &mut self.outputs);
        self.reads.tick(now.monotonic_ms, &mut self.outputs);
        self.receiver.tick();
        for to in self.senders.tick() {
            self.peer.snapshot_sent(to, false);
        }
        self.knock_if_lonely();
        self.give_leadership_away();
        self.membership_due = true;
        if let Some(ticks) = &mut self.stopping_ticks {
            *ticks = ticks.saturating_sub(1);
        }
    }

    fn read(&mut self, now: Now, token: Token, of_leader: bool) {
        if of_leader && self.leads_term.is_none() {
            let leader = self.leader_address();
            let outcome = Err(ReadError::NotLeader { leader });
            self.outputs.push(Output::Readable { token, outcome });
            return;
        }
        self.reads
            .ask(token, of_leader, now.monotonic_ms, &mut self.outputs);
    }

    fn propose_for(&mut self, now: Now, token: Token, command: &Command, deadline_ms: Option<u64>) {
        let late = deadline_ms.is_some_and(|deadline_ms| now.monotonic_ms > deadline_ms);
        let outcome = if late {
            Err(WriteError::Late)
        } else if self.writes.is_full() {
            Err(WriteError::Busy)
        } else if self.disk_full {
            Err(WriteError::DiskFull)
        } else {
            self.propose(command)
        };
        match outcome {
            Ok(()) => {
                let request_id = command.request_id.clone();
                self.writes.wait(request_id, token, now.monotonic_ms);
            }
            Err(error) => self.outputs.push(Output::Done {
                token,
                outcome: Err(error),
            }),
        }
    }

    fn propose(&mut self, command: &Command) -> Result<(), WriteError> {
        let proposed = self.peer.propose(codec::encode_command(command));
        proposed.map_err(|error| match error {
            ProposeError::NotLeader => WriteError::NotLeader {
                leader: self.leader_address(),
            },
            ProposeError::Busy => WriteError::Busy,
            ProposeError::TooLarge => WriteError::TooLarge,
        })?;
        self.counts.proposals += 1;
        Ok(())
    }

    /// Passes one event to the core, and handles the resulting effects.
    fn step(&mut self, now: Now, event: Event) {
        for effect in self.core.step(now, event) {
            match effect {
                // If the proposal is rejected, the core proposes it again for as long as it is needed.
                Effect::Propose(command) => drop(self.propose(&command)),
                Effect::Finished {
                    request_id,
                    outcome,
                } => {
                    self.counts.commands_refused += u64::from(outcome.is_err());
                    self.writes.finish(&request_id, &outcome, &mut self.outputs);
                }
                Effect::SendDesired(desired) => self.outputs.push(Output::SendDesired(desired)),
                Effect::SendPace { alias, pace } => {
                    self.outputs.push(Output::SendPace { alias, pace })
                }
                Effect::PublishRouting(update) => {
                    self.outputs.push(Output::PublishRouting(update));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
