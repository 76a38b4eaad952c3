//! Generates the faults of a seed before the simulation starts, so that a failing run can be repeated with fewer of
//! them.

use super::FAULTS_END_MS;
use super::{cell_faults, starvation};
use crate::random::Random;

/// A kind of fault, with its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    KillMysqld {
        host: usize,
    },
    KillAgent {
        host: usize,
    },
    KillBoth {
        host: usize,
    },
    /// Power loss: relay logs lose what was not synced.
    Reboot {
        host: usize,
    },
    /// The host is lost with its disks and comes back empty under its old alias.
    Reinstall {
        host: usize,
    },
    /// The whole host is paused, and resumes with stale state.
    PauseHost {
        host: usize,
    },
    HangMysqld {
        host: usize,
    },
    StallApplier {
        host: usize,
    },
    /// On each running server, an idle client's transaction blocks the applier, even after all faults end.
    IdleReaders,
    /// The tablet's data is changed outside replication, so its applier fails. Only a clone repairs that.
    BreakData {
        host: usize,
    },
    /// A client writes directly to a replica, bypassing the primary.
    WriteOnReplica {
        host: usize,
    },
    /// The host is cut off from all other nodes.
    IsolateHost {
        host: usize,
    },
    /// The host is cut off from the coordinators only.
    CutFromCoordinators {
        host: usize,
    },
    /// The host is cut off from the other tablets only.
    CutFromTablets {
        host: usize,
    },
    /// The hosts of a cell and its coordinator reach only each other.
    IsolateCell {
        cell: usize,
    },
    /// An operator drains a cell, or excludes it, until the fault ends.
    CloseCell {
        cell: usize,
        excludes: bool,
    },
    /// An operator puts the first cell into the region east, or another into west.
    NameRegion {
        cell: usize,
    },
    /// An operator asks for a planned move.
    SwitchRegion {
        to: &'static str,
    },
    /// An operator prefers a cell for the primary.
    PreferCell {
        cell: usize,
    },
    /// Cuts the link between two nodes in one direction.
    CutOneWay {
        from: usize,
        to: usize,
    },
    KillCoordinator {
        member: usize,
    },
    PauseCoordinator {
        member: usize,
    },
    /// All coordinators pause together, so the leader is still the leader when they resume.
    PauseCoordinators,
    IsolateCoordinator {
        member: usize,
    },
    /// Leadership moves to another coordinator without any failure.
    MoveLeadership,
    /// Kills the mysqld of the serving primary.
    KillPrimary,
    KillLeader,
    Switchover {
        to: usize,
    },
    CreateKeyspace {
        number: u64,
    },
    /// An operator deletes an unresponsive tablet, without accepting any data loss.
    DeleteTablet {
        host: usize,
    },
    /// An operator requests a different durability policy.
    Policy {
        acks: u32,
        cross_cell: bool,
    },
    /// The disk of a host (`None`: of the primary) is full or stalled.
    BadDisk {
        host: Option<usize>,
        full: bool,
    },
    /// The host is starved of CPU: all its processes are slow, but none is dead.
    Starve {
        host: usize,
    },
    /// Only the agent is stopped.
    StopAgent {
        host: usize,
    },
    /// The leading coordinator gets its turns late, and its messages later still.
    StarveLeader,
    /// The host of the serving primary stops.
    LosePrimary,
    /// Replication between tablets is delayed by seconds, like a huge transaction on a slow link.
    SlowLinks,
    /// The mysqld of a host (`None`: of the primary) is overloaded.
    Saturate {
        host: Option<usize>,
    },
}

/// A fault, with its start time and duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub at_ms: u64,
    pub lasts_ms: u64,
    pub kind: Kind,
}

/// Faults begin after this time, when the replica set has its first primary or is choosing it.
pub const FIRST_MS: u64 = 1_000;

/// The number of fault kinds that have a weight in a schedule.
const KINDS: usize = 18;

/// Selects the kinds of fault in a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// All kinds; each seed omits some and makes others more frequent.
    All,
    /// Replicas lose their connection to the primary while the coordinators also cannot reach it.
    Disconnection,
    /// Appliers that fall behind while primaries die.
    Backlog,
    /// Replicas stop replicating for a long time although their agents still report, and primaries die.
    Loss,
    /// Long host outages, possibly with mysqld still running, and primaries that die, in addition to other faults.
    HostLoss,
    /// Like `HostLoss`, but operators delete the lost tablets, which later come back anyway.
    Deletion,
    /// The coordinators' leader changes repeatedly while primaries die.
    Leadership,
    /// Only simultaneous pauses of all coordinators, and broken links between tablets: no primary may be deposed.
    Sleep,
    /// The durability policy changes while primaries die and replicas fail and return.
    Policy,
    /// Primaries whose disk fills or stalls, and nothing else.
    Disks,
    /// Only overloaded primaries.
    Saturation,
    /// Replicas that cannot apply what they receive while primaries die.
    Broken,
    /// Direct writes on replicas while primaries die.
    Strangers,
    /// A host comes back with empty disks, and primaries die around that time.
    Reinstallation,
    /// Hosts and links that are slow, and nothing else: no primary may be deposed.
    Slow,
    /// See `starvation`.
    Starvation,
    /// Clients whose locks block every applier, and primaries that die or hand over meanwhile.
    Readers,
    /// The tablets are in three cells, which are cut off, lose power, or are drained or excluded.
    Cells,
}

/// With [`Focus::Cells`], host and coordinator n are in cell n modulo this.
pub const CELLS: usize = 3;

impl Focus {
    fn weights(self, random: &mut Random) -> Vec<u64> {
        let kinds: &[usize] = match self {
            Focus::All => return (0..KINDS).map(|_| *random.pick(&[0, 0, 1, 1, 4])).collect(),
            Focus::HostLoss | Focus::Deletion if random.chance(50) => &[],
            // Keep leader changes rare: each restarts the timeout that removes a lost host from the semi-sync replicas.
            Focus::HostLoss | Focus::Deletion => &[3, 5, 6, 9, 14, 16],
            Focus::Disconnection => &[1, 4, 7, 8, 9],
            Focus::Backlog => &[6, 9, 14],
            // Change neither leader nor primary: that would restart the timeout that removes a lost semi-sync replica.
            Focus::Loss => &[9],
            Focus::Leadership => &[1, 11, 12, 13, 14],
            Focus::Policy => &[0, 1, 4, 7, 8, 13, 14, 16],
            Focus::Broken => &[0, 2, 14],
            Focus::Readers => &[1, 14, 16],
            Focus::Cells if random.chance(50) => &[],
            Focus::Cells => &[1, 6, 9, 13, 14, 16],
            Focus::Strangers if random.chance(50) => &[],
            Focus::Strangers => &[0, 2, 7, 14, 16],
            // No power loss: with a reinstalled host too, both copies of an acknowledged write could be lost.
            Focus::Reinstallation => &[0, 1, 6, 7, 9, 16],
            Focus::Sleep | Focus::Disks | Focus::Saturation | Focus::Slow | Focus::Starvation => {
                &[]
            }
        };
        (0..KINDS)
            .map(|kind| u64::from(kinds.contains(&kind)))
            .collect()
    }
}

/// Generates the main fault schedule of one simulation run.
pub fn schedule(
    random: &mut Random,
    focus: Focus,
    hosts: usize,
    members: usize,
    end_ms: u64,
) -> Vec<Fault> {
    let weights = focus.weights(random);
    let total: u64 = weights.iter().sum();
    let pause_ms_max = *random.pick(&[500, 2_000, 6_000]);
    let mut faults = Vec::new();
    let mut at_ms = FIRST_MS;
    if total == 0 {
        return faults;
    }
    loop {
        at_ms += random.between(1, pause_ms_max);
        if at_ms >= end_ms {
            return faults;
        }
        let mut draw = random.between(1, total);
        let index = weights
            .iter()
            .position(|weight| {
                let hit = draw <= *weight;
                draw = draw.saturating_sub(*weight);
                hit
            })
            .unwrap_or_default();
        let lasts_ms = *random.pick(&[50, 300, 1_500, 3_000, 8_000]);
        faults.push(Fault {
            at_ms,
            lasts_ms: random.between(lasts_ms / 2, lasts_ms),
            kind: draw_kind(random, index, hosts, members),
        });
    }
}

/// Generates faults in addition to the main schedule. Each kind has its own random generator, so none affects another.
pub fn beside(seed: u64, focus: Focus, hosts: usize, members: usize) -> Vec<Fault> {
    let random = |word| Random::new(seed).fork(word);
    let mut faults = long_loss(&mut random("loss"), focus, hosts);
    if matches!(focus, Focus::HostLoss | Focus::Deletion) {
        let losses = host_losses(&mut random("host loss"), hosts);
        if focus == Focus::Deletion {
            faults.extend(deletions(&mut random("deletions"), &losses));
        }
        faults.extend(losses);
    }
    faults.extend(sleeps(&mut random("sleep"), focus, hosts, members));
    faults.extend(breaks(&mut random("breaks"), focus, hosts));
    faults.extend(policies(&mut random("policies"), focus, hosts));
    faults.extend(strangers(&mut random("strangers"), focus, hosts));
    faults.extend(reinstallation(&mut random("reinstallation"), focus, hosts));
    faults.extend(slowness(&mut random("slowness"), focus, hosts));
    faults.extend(starvation::schedule(
        &mut random("starvation"),
        focus,
        hosts,
    ));
    faults.extend(readers(&mut random("readers"), focus));
    faults.extend(cell_faults::cells(&mut random("cells"), focus, hosts));
    faults.extend(cell_faults::regions(&mut random("regions"), focus, hosts));
    faults
}

/// Makes a replica unreachable for longer than the acker timeout, and kills the primary near the outage's end.
fn long_loss(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    let wanted = focus == Focus::Loss || (focus == Focus::All && random.chance(40));
    if !wanted {
        return Vec::new();
    }
    let host = random.between(0, hosts as u64 - 1) as usize;
    let kind = match random.between(0, 2) {
        0 => Kind::HangMysqld { host },
        _ => Kind::CutFromTablets { host },
    };
    let loss = Fault {
        at_ms: random.between(2_000, 8_000),
        lasts_ms: random.between(11_000, 16_000),
        kind,
    };
    let death = Fault {
        at_ms: loss.at_ms + loss.lasts_ms + random.between(0, 4_000) - 2_000,
        lasts_ms: 50,
        kind: Kind::KillPrimary,
    };
    vec![loss, death]
}

/// Pauses coordinators for longer than it takes to declare a tablet silent.
fn sleeps(random: &mut Random, focus: Focus, hosts: usize, members: usize) -> Vec<Fault> {
    let alone = focus == Focus::Sleep;
    if !alone && (focus != Focus::All || random.chance(75)) {
        return Vec::new();
    }
    let mut faults = Vec::new();
    let mut at_ms = 3_000;
    loop {
        at_ms += random.between(500, 5_000);
        let sleep = Fault {
            at_ms,
            lasts_ms: random.between(900, 3_000),
            kind: Kind::PauseCoordinators,
        };
        if at_ms + sleep.lasts_ms >= FAULTS_END_MS {
            return faults;
        }
        let host = |random: &mut Random| members + random.between(0, hosts as u64 - 1) as usize;
        // Cut a link before the pause, so that the first report after it shows a semi-sync replica without its source.
        let before_ms = random.between(300, 1_500);
        let cut = Fault {
            at_ms: at_ms - before_ms,
            lasts_ms: before_ms + sleep.lasts_ms + random.between(0, 500),
            kind: Kind::CutOneWay {
                from: host(random),
                to: host(random),
            },
        };
        at_ms += sleep.lasts_ms;
        faults.push(sleep);
        faults.extend(alone.then_some(cut));
    }
}

/// Corrupts the data of replicas. Skipped with two tablets, where the only semi-sync replica cannot be replaced.
fn breaks(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    let wanted = focus == Focus::Broken || (focus == Focus::All && random.chance(20));
    if !wanted || hosts < 3 {
        return Vec::new();
    }
    let count = random.between(1, 3);
    let one = |_| Fault {
        at_ms: random.between(2_000, FAULTS_END_MS - 1),
        lasts_ms: 1,
        kind: Kind::BreakData {
            host: random.between(0, hosts as u64 - 1) as usize,
        },
    };
    (0..count).map(one).collect()
}

/// Direct writes on replicas, each soon followed by the primary's death. Skipped with two tablets, where the only
/// semi-sync replica cannot be replaced.
fn strangers(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    let wanted = focus == Focus::Strangers || (focus == Focus::All && random.chance(20));
    if !wanted || hosts < 3 {
        return Vec::new();
    }
    let count = random.between(1, 3);
    let pair = |_| {
        let write = Fault {
            at_ms: random.between(1_500, FAULTS_END_MS - 1),
            lasts_ms: 1,
            kind: Kind::WriteOnReplica {
                host: random.between(0, hosts as u64 - 1) as usize,
            },
        };
        let death = Fault {
            at_ms: (write.at_ms + random.between(0, 15_000)).min(FAULTS_END_MS - 1),
            lasts_ms: 50,
            kind: Kind::KillPrimary,
        };
        [write, death]
    };
    (0..count).flat_map(pair).collect()
}

/// Wipes one host (wiping more could lose acknowledged writes), and kills primaries before or after it catches up.
fn reinstallation(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    if focus != Focus::Reinstallation {
        return Vec::new();
    }
    let loss = Fault {
        at_ms: random.between(2_000, 15_000),
        lasts_ms: random.between(50, 3_000),
        kind: Kind::Reinstall {
            host: random.between(0, hosts as u64 - 1) as usize,
        },
    };
    let back_ms = loss.at_ms + loss.lasts_ms;
    let death = |at_ms| Fault {
        at_ms,
        lasts_ms: 50,
        kind: Kind::KillPrimary,
    };
    let deaths = [
        death(back_ms + random.between(200, 2_500)),
        death(back_ms + random.between(0, 9_000)),
    ];
    [loss].into_iter().chain(deaths).collect()
}

/// CPU starvation of one or all hosts, and slow links.
fn slowness(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    if focus != Focus::Slow {
        return Vec::new();
    }
    let mut faults = Vec::new();
    let mut at_ms = 4_000;
    while at_ms < FAULTS_END_MS - 7_000 {
        let lasts_ms = random.between(1_000, 6_000);
        let fault = |kind| Fault {
            at_ms,
            lasts_ms,
            kind,
        };
        match random.between(0, 2) {
            0 => faults.push(fault(Kind::SlowLinks)),
            1 => faults.extend((0..hosts).map(|host| fault(Kind::Starve { host }))),
            _ => faults.push(fault(Kind::Starve {
                host: random.between(0, hosts as u64 - 1) as usize,
            })),
        }
        at_ms += lasts_ms + random.between(500, 4_000);
    }
    faults
}

/// Readers that block the appliers, and a primary that dies before or after the applier's lock wait limit.
fn readers(random: &mut Random, focus: Focus) -> Vec<Fault> {
    if focus != Focus::Readers {
        return Vec::new();
    }
    let fault = |at_ms, kind| Fault {
        at_ms,
        lasts_ms: 50,
        kind,
    };
    let at_ms = random.between(4_000, FAULTS_END_MS - 10_000);
    vec![
        fault(at_ms, Kind::IdleReaders),
        fault(at_ms + random.between(100, 8_000), Kind::KillPrimary),
    ]
}

/// A few changes of the durability policy in each run.
fn policies(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    if focus != Focus::Policy {
        return Vec::new();
    }
    let mut at_ms = FIRST_MS;
    let mut asked = Vec::new();
    loop {
        at_ms += random.between(500, 8_000);
        if at_ms >= FAULTS_END_MS {
            return asked;
        }
        asked.push(Fault {
            at_ms,
            lasts_ms: 1,
            kind: Kind::Policy {
                acks: random.between(1, hosts as u64 - 1) as u32,
                cross_cell: random.chance(30),
            },
        });
    }
}

/// Two hosts in turn are silent for longer than the acker timeout: dead, isolated, or with a dead or cut-off agent
/// while mysqld keeps running. Primaries die around the end of each outage.
fn host_losses(random: &mut Random, hosts: usize) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at_ms = random.between(1_500, 4_000);
    for _ in 0..2 {
        let host = random.between(0, hosts as u64 - 1) as usize;
        let kinds = [
            Kind::KillAgent { host },
            Kind::CutFromCoordinators { host },
            Kind::IsolateHost { host },
            Kind::KillBoth { host },
            Kind::PauseHost { host },
        ];
        let loss = Fault {
            at_ms,
            lasts_ms: random.between(11_000, 16_000),
            kind: random.pick(&kinds).clone(),
        };
        at_ms += loss.lasts_ms + random.between(0, 3_000);
        faults.push(Fault {
            at_ms: at_ms - random.between(0, 4_000),
            lasts_ms: 50,
            kind: Kind::KillPrimary,
        });
        faults.push(loss);
    }
    faults
}

/// Generates repeated attempts to delete each lost tablet until its host is back, mixed with kills of the primary.
fn deletions(random: &mut Random, losses: &[Fault]) -> Vec<Fault> {
    let mut faults = Vec::new();
    for loss in losses {
        let (Kind::KillAgent { host }
        | Kind::CutFromCoordinators { host }
        | Kind::IsolateHost { host }
        | Kind::KillBoth { host }
        | Kind::PauseHost { host }) = loss.kind
        else {
            continue;
        };
        let end_ms = loss.at_ms + loss.lasts_ms;
        let mut at_ms = loss.at_ms + random.between(5_000, 12_000);
        while at_ms < end_ms {
            let kind = if random.chance(20) {
                Kind::KillPrimary
            } else {
                Kind::DeleteTablet { host }
            };
            faults.push(Fault {
                at_ms,
                lasts_ms: 1,
                kind,
            });
            at_ms += random.between(100, 1_000);
        }
    }
    faults
}

fn draw_kind(random: &mut Random, index: usize, hosts: usize, members: usize) -> Kind {
    let host = random.between(0, hosts as u64 - 1) as usize;
    let member = random.between(0, members as u64 - 1) as usize;
    let node = |random: &mut Random| random.between(0, (hosts + members) as u64 - 1) as usize;
    match index {
        0 => Kind::KillMysqld { host },
        1 => Kind::KillAgent { host },
        2 => Kind::KillBoth { host },
        3 => Kind::Reboot { host },
        4 => Kind::PauseHost { host },
        5 => Kind::HangMysqld { host },
        6 => Kind::StallApplier { host },
        7 => Kind::IsolateHost { host },
        8 => Kind::CutFromCoordinators { host },
        9 => Kind::CutOneWay {
            from: node(random),
            to: node(random),
        },
        10 => Kind::KillCoordinator { member },
        11 => Kind::PauseCoordinator { member },
        12 => Kind::IsolateCoordinator { member },
        13 => Kind::MoveLeadership,
        14 => Kind::KillPrimary,
        15 => Kind::KillLeader,
        16 => Kind::Switchover { to: host },
        _ => Kind::CreateKeyspace {
            number: random.between(1, 1_000_000),
        },
    }
}
