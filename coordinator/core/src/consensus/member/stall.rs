//! Detects a stalled disk. A leader with one transfers leadership, and a member with one is not elected.
//!
//! A leader applies only entries that are on its own disk. While that disk hangs it decides nothing, yet its heartbeats
//! prevent an election. The stall is measured in ticks, not in time, because a paused process has not been waiting for
//! its disk.

use super::{InFlight, Member, Output, advance::WRITES_MAX};
use crate::{
    DISK_STALL_MS, TICK_MS,
    consensus::peer::{ELECTION_TICKS, Role},
};

/// The disk counts as stalled after this many ticks without completing a write.
pub(super) const STALL_TICKS: u32 = (DISK_STALL_MS / TICK_MS) as u32;
/// The ticks allowed for a leadership transfer, the same as in Raft. After that the leader steps down in any case.
const HAND_OVER_TICKS: u32 = ELECTION_TICKS as u32;
/// An idle disk is probed after this many ticks (one second), so that a stall is noticed before a failover's write.
pub(super) const PROBE_TICKS: u32 = 20;

/// Tracks how long the disk has been unresponsive or idle.
#[derive(Debug, Default)]
pub(super) struct DiskLatency {
    /// Ticks for which writes have been pending without any of them completing.
    waits_ticks: u32,
    /// Ticks for which no write has been pending.
    idle_ticks: u32,
}

/// The action that the state of the disk calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    Nothing,
    /// Check that the idle disk still accepts writes.
    Probe,
    /// Transfer leadership to another voter.
    HandOver,
    /// Become a follower, so that the healthy members elect a leader among themselves.
    StepDown,
}

impl DiskLatency {
    /// Counts one tick. `waits` says whether a write to the disk is pending.
    pub(super) fn tick(&mut self, waits: bool) {
        let (waits_ticks, idle_ticks) = if waits {
            (self.waits_ticks.saturating_add(1), 0)
        } else {
            (0, self.idle_ticks.saturating_add(1))
        };
        (self.waits_ticks, self.idle_ticks) = (waits_ticks, idle_ticks);
    }

    /// Notes that the disk has completed a write or a probe.
    pub(super) fn answered(&mut self) {
        self.waits_ticks = 0;
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.waits_ticks >= STALL_TICKS
    }

    /// Chooses the action for the disk's state. `others` says whether another voter exists that could lead.
    pub(super) fn next(&self, role: Role, others: bool) -> Move {
        if self.idle_ticks >= PROBE_TICKS {
            return Move::Probe;
        }
        if !self.is_stalled() || !others {
            return Move::Nothing;
        }
        match role {
            Role::Follower => Move::Nothing,
            Role::Candidate => Move::StepDown,
            Role::Leader if self.waits_ticks == STALL_TICKS => Move::HandOver,
            Role::Leader if self.waits_ticks < STALL_TICKS + HAND_OVER_TICKS => Move::Nothing,
            Role::Leader => Move::StepDown,
        }
    }
}

impl Member {
    /// Whether a write has been pending for too long. A full disk does not count: it is reported separately, its writes
    /// are retried, and the leader keeps trying to transfer leadership.
    pub fn disk_stalled(&self) -> bool {
        !self.disk_full && self.patience.is_stalled()
    }

    /// Checks the disk at each tick: probes it when idle, and gives up leadership when it is stalled.
    pub(super) fn watch_disk(&mut self) {
        self.patience.tick(!self.in_flight.is_empty());
        let stalled = self.disk_stalled();
        self.peer.set_electable(!stalled);
        let me = self.config.id;
        let others = self.membership.voters.iter().any(|id| *id != me);
        match self.patience.next(self.peer.role(), others) {
            Move::Probe => self.probe(),
            Move::HandOver if stalled => drop(self.peer.transfer_leadership(None)),
            Move::StepDown if stalled => self.peer.step_down(),
            Move::Nothing | Move::HandOver | Move::StepDown => {}
        }
    }

    /// Notes that the disk has completed a write or a probe, so this member may be elected again.
    pub(super) fn disk_answered(&mut self) {
        self.patience.answered();
        self.peer.set_electable(true);
    }

    /// Whether to drop Raft messages, which would pile up on a follower with a stalled disk. Raft resends them.
    pub(super) fn is_deaf(&self, term: u64) -> bool {
        let full = self.in_flight.len() >= WRITES_MAX;
        let knows = term <= self.peer.term() && self.peer.leader_id().is_some();
        full && knows && self.disk_stalled() && !self.peer.is_leader()
    }

    fn probe(&mut self) {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.outputs.push(Output::Probe { sequence });
        self.in_flight.push_back(InFlight {
            sequence,
            number: None,
            messages: Vec::new(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(ticks: u32, waits: bool) -> DiskLatency {
        let mut patience = DiskLatency::default();
        (0..ticks).for_each(|_| patience.tick(waits));
        patience
    }

    #[test]
    fn a_leader_with_a_stalled_disk_hands_over_once_and_then_steps_down() {
        let leader = |ticks| after(ticks, true).next(Role::Leader, true);
        let given_up = STALL_TICKS + HAND_OVER_TICKS;
        assert_eq!(leader(STALL_TICKS - 1), Move::Nothing);
        assert_eq!(leader(STALL_TICKS), Move::HandOver);
        for ticks in STALL_TICKS + 1..given_up {
            assert_eq!(leader(ticks), Move::Nothing, "{ticks}");
        }
        assert_eq!(leader(given_up), Move::StepDown);
        assert_eq!(leader(10 * given_up), Move::StepDown);
    }

    #[test]
    fn a_leader_with_a_stalled_disk_keeps_leading_if_there_is_no_other_voter() {
        for ticks in [STALL_TICKS, 10 * STALL_TICKS] {
            let alone = after(ticks, true).next(Role::Leader, false);
            assert_eq!(alone, Move::Nothing, "{ticks}");
        }
    }

    #[test]
    fn with_a_stalled_disk_a_candidate_steps_down_and_a_follower_does_nothing() {
        let stalled = after(STALL_TICKS, true);
        assert_eq!(stalled.next(Role::Candidate, true), Move::StepDown);
        assert_eq!(stalled.next(Role::Follower, true), Move::Nothing);
        let slow = after(STALL_TICKS - 1, true);
        assert_eq!(slow.next(Role::Candidate, true), Move::Nothing);
    }

    #[test]
    fn a_completed_write_resets_the_stall_timer_and_an_idle_disk_is_probed() {
        let mut patience = after(STALL_TICKS - 1, true);
        patience.answered();
        patience.tick(true);
        assert!(!patience.is_stalled());
        for role in [Role::Leader, Role::Follower] {
            let idle = |ticks| after(ticks, false).next(role, true);
            assert_eq!(idle(PROBE_TICKS - 1), Move::Nothing);
            assert_eq!(idle(PROBE_TICKS), Move::Probe);
        }
    }
}
