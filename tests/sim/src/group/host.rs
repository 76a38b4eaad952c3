//! A simulated machine with one member: the I/O layer around the member, as thin as the real one, and the faults that
//! can hit it.

use std::collections::{BTreeMap, BTreeSet};

use vt_coordinator_core::{
    TICK_MS,
    consensus::member::{Input, Limits, Member, NodeStatus, StopReason, Token},
    event::Now,
};

use super::{client::Request, disk::Disk, network::MS};
use crate::random::Random;

/// The capacity of a member's inbox; further messages are dropped.
pub(super) const INBOX_MAX: usize = 4_096;
pub(super) const CLUSTER: &str = "sim-1";

/// A running member.
pub(super) struct Process {
    pub(super) member: Member,
    pub(super) inbox: Vec<Input>,
    pub(super) turn_due: bool,
    /// Client requests that the member has not yet started to serve.
    pub(super) arrived: Vec<Request>,
    pub(super) asked: BTreeMap<Token, WaitingRequest>,
    pub(super) last_token: u64,
    /// The members that this one can send to: those whose address it has ever known.
    pub(super) reached: BTreeSet<u64>,
}

/// A simulated machine: its disk, and the coordinator process if that is running.
pub(super) struct Host {
    pub(super) id: u64,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
    /// Counts the process's starts, so that events of an earlier process are ignored.
    pub(super) life: u64,
    pub(super) paused_until_us: u64,
    /// If set, the process crashes after carrying out this many more of the member's outputs.
    pub(super) crash_in_effects: Option<u64>,
    /// Why the member has stopped itself permanently.
    pub(super) ended: Option<StopReason>,
    /// How often the disk was wiped. Each wipe gives the data directory a new id.
    pub(super) times_emptied: u64,
    pub(super) tick_us: u64,
    wall_offset_ms: u64,
    pub(super) limits: Limits,
}

impl Host {
    pub(super) fn new(id: u64, random: &mut Random) -> Self {
        let tick_ms = random.between(TICK_MS - 3, TICK_MS + 3);
        Self {
            id,
            disk: Disk::new(*random.pick(&[300, 2 * MS, 15 * MS])),
            process: None,
            life: 0,
            paused_until_us: 0,
            crash_in_effects: None,
            ended: None,
            times_emptied: 0,
            tick_us: tick_ms * MS,
            wall_offset_ms: random.between(0, 100_000),
            limits: Limits {
                quiet_from_tablets: usize::MAX,
                snapshot_every_entries: *random.pick(&[15, 40, 150]),
                log_bytes: *random.pick(&[4 << 10, 32 << 20]),
                tail_entries: *random.pick(&[0, 10, 60]),
                tail_bytes: *random.pick(&[1 << 10, 8 << 20]),
            },
        }
    }

    pub(super) fn now(&self, now_us: u64) -> Now {
        Now {
            monotonic_ms: now_us / MS,
            unix_ms: 1_700_000_000_000 + now_us / MS + self.wall_offset_ms,
        }
    }

    pub(super) fn status(&self) -> Option<NodeStatus> {
        let process = self.process.as_ref();
        process.map(|process| process.member.status(Now::default()))
    }

    pub(super) fn leads(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.member.leads())
    }
}

/// A request whose response from the member is pending.
#[derive(Clone, Debug)]
pub(super) struct WaitingRequest {
    pub(super) request: Request,
    /// The request is a write whose refusal waits until the group confirms that this member is up to date.
    pub(super) confirms: bool,
}
