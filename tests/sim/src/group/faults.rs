//! Generates the faults of a seed before the simulation starts, so that a failing run can be repeated with fewer of
//! them.

use super::{FAULTS_END_MS, network::MS};
use crate::random::Random;

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whom {
    /// The machine with this number, counted among those that exist when the fault starts.
    Machine(usize),
    /// The member that is leader when the fault starts.
    Leader,
}

/// The kinds of fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The process dies and starts again when the fault ends.
    Crash(Whom),
    /// The process crashes in the middle of a step, after this many of the step's outputs were carried out.
    CrashAtEffect(Whom, u64),
    /// All processes die at once.
    CrashAll,
    /// The process is paused: its messages queue up while time passes.
    Pause(Whom),
    /// The disk stalls, so flushes do not complete.
    DiskStall(Whom),
    DiskFull(Whom),
    /// Messages of one direction are lost.
    CutOneWay(Whom, Whom),
    /// The member is cut off from the other members, but clients still reach it.
    Isolate(Whom),
    /// Partitions the even-numbered members from the others.
    Halves,
    /// Many messages are lost, duplicated, delayed or reordered.
    Storm,
    /// The leader is asked to transfer leadership.
    Transfer(Whom),
    /// A new machine joins the group.
    Join {
        at_once: bool,
    },
    /// The operator removes a member.
    Leave(Whom),
    /// A new machine takes a member's place.
    Replace(Whom),
    /// A machine loses its disk and another one takes its place.
    Wipe(Whom),
}

/// A fault, with its start and end times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) at_us: u64,
    pub(super) until_us: u64,
    pub(super) kind: Kind,
}

const KINDS: usize = 15;

fn whom(random: &mut Random) -> Whom {
    if random.chance(40) {
        return Whom::Leader;
    }
    Whom::Machine(random.between(0, 9) as usize)
}

fn kind(number: usize, random: &mut Random) -> Kind {
    match number {
        0 => Kind::Crash(whom(random)),
        1 => Kind::CrashAtEffect(whom(random), random.between(0, 40)),
        2 => Kind::CrashAll,
        3 => Kind::Pause(whom(random)),
        4 => Kind::DiskStall(whom(random)),
        5 => Kind::DiskFull(whom(random)),
        6 => Kind::CutOneWay(whom(random), whom(random)),
        7 => Kind::Isolate(whom(random)),
        8 => Kind::Halves,
        9 => Kind::Storm,
        10 => Kind::Transfer(whom(random)),
        11 => Kind::Join {
            at_once: random.chance(50),
        },
        12 => Kind::Leave(whom(random)),
        13 => Kind::Replace(whom(random)),
        _ => Kind::Wipe(whom(random)),
    }
}

/// Selects the kinds of fault in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Focus {
    /// Any kind of fault may occur.
    #[default]
    All,
    /// Frequent crashes and unreachable leaders, which cause many elections.
    Elections,
    /// A single fault: the leader's disk stalls until all faults are repaired.
    DiskOfLeader,
}

/// The kinds of fault that cause elections.
const OF_ELECTIONS: [usize; 6] = [0, 1, 2, 7, 8, 9];

/// Generates the faults of a seed. Each seed omits some kinds, so that the others are tested more deeply.
pub(super) fn schedule(random: &mut Random, focus: Focus) -> Vec<Fault> {
    if focus == Focus::DiskOfLeader {
        return vec![Fault {
            at_us: random.between(1_500, 2_500) * MS,
            until_us: FAULTS_END_MS * MS,
            kind: Kind::DiskStall(Whom::Leader),
        }];
    }
    let mut kinds: Vec<usize> = (0..KINDS).filter(|_| random.chance(45)).collect();
    let mut count = random.between(1, 24);
    let mut long_ms = *random.pick(&[300u64, 1_000, 3_000]);
    if focus == Focus::Elections {
        (kinds, count, long_ms) = (OF_ELECTIONS.to_vec(), 80, 300);
    }
    if kinds.is_empty() {
        return Vec::new();
    }
    let mut faults: Vec<Fault> = (0..count)
        .map(|_| {
            let at_us = random.between(300, FAULTS_END_MS - 200) * MS;
            let until_us = at_us + random.between(20, long_ms) * MS;
            Fault {
                at_us,
                until_us: until_us.min(FAULTS_END_MS * MS),
                kind: kind(*random.pick(&kinds), random),
            }
        })
        .collect();
    faults.sort_by_key(|fault| fault.at_us);
    faults
}
