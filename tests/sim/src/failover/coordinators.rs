//! The simulated coordinators: each member's production core on top of a modelled replicated log.
//!
//! The log gives raft's guarantees and no more. Only one member can commit at a time, but a deposed leader acts as
//! leader for a while, its proposals may or may not be committed later, and members lag, crash and replay.

use vt_coordinator_core::{
    Core,
    event::Now,
    log::{command::Command, format, state::State},
};

use crate::random::Random;

/// The number of coordinators.
pub const MEMBERS: usize = 3;

/// One simulated coordinator.
#[derive(Debug)]
pub struct Member {
    pub core: Core,
    /// The setting `quiet_from_tablets`.
    pub quiet_from: usize,
    pub alive: bool,
    /// How many times this coordinator's process has been started.
    pub life: u64,
    pub paused_until_ms: u64,
    /// The offset of this member's wall clock, which must not affect any decision.
    pub wall_offset_ms: u64,
    /// The last snapshot. A restart loads it and replays the later log entries.
    pub snapshot: State,
    /// When this member will notice that it is no longer the leader.
    pub steps_down_ms: Option<u64>,
    /// When this member's core took its last step.
    pub stepped_ms: u64,
}

impl Member {
    /// A member that has applied nothing.
    pub fn new(random: &mut Random, quiet_from: usize) -> Self {
        let state = State {
            cluster_id: "simulated".to_owned(),
            format: format::NEWEST,
            ..State::default()
        };
        Self {
            core: Core::new(state.clone()).with_quiet_from(quiet_from),
            quiet_from,
            alive: true,
            life: 1,
            paused_until_ms: 0,
            wall_offset_ms: random.between(0, 100_000),
            snapshot: state,
            steps_down_ms: None,
            stepped_ms: 0,
        }
    }

    /// Whether this member is alive and not paused.
    pub fn is_working(&self, now_ms: u64) -> bool {
        self.alive && now_ms >= self.paused_until_ms
    }

    /// This member's monotonic and wall clocks.
    pub fn now(&self, now_ms: u64) -> Now {
        Now {
            monotonic_ms: now_ms,
            unix_ms: 1_700_000_000_000 + now_ms + self.wall_offset_ms,
        }
    }
}

/// A model of the replicated log, with raft's guarantees.
#[derive(Debug, Default)]
pub struct Log {
    /// The committed entries; the first has index 1.
    pub entries: Vec<Command>,
    /// The member that can currently commit.
    pub leader: Option<usize>,
    pub term: u64,
    /// Proposals that have not yet reached a majority, each with its term.
    pub pending: Vec<(u64, Command)>,
    /// Since when there has been no leader that can commit.
    pub leaderless_since_ms: Option<u64>,
}

impl Log {
    /// Accepts a proposal from the actual leader, and drops one from a member that only believes it is leader.
    pub fn propose(&mut self, member: usize, command: Command) -> bool {
        let can = self.leader == Some(member);
        if can {
            self.pending.push((self.term, command));
        }
        can
    }

    /// Commits the oldest proposal of this term.
    pub fn commit(&mut self, term: u64) {
        if self.term == term && !self.pending.is_empty() {
            let (_, command) = self.pending.remove(0);
            self.entries.push(command);
        }
    }

    /// The entry that follows an applied index.
    pub fn after(&self, applied: u64) -> Option<(u64, Command)> {
        let command = self.entries.get(applied as usize)?;
        Some((applied + 1, command.clone()))
    }

    /// Starts a new term. A random prefix of the old leader's pending proposals is committed; the rest is lost.
    pub fn elect(&mut self, leader: usize, random: &mut Random) {
        let kept = random.between(0, self.pending.len() as u64) as usize;
        let pending = std::mem::take(&mut self.pending);
        self.entries
            .extend(pending.into_iter().take(kept).map(|(_, command)| command));
        self.term += 1;
        self.leader = Some(leader);
        self.leaderless_since_ms = None;
    }
}
