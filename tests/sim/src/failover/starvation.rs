//! Starves the leader, the agents and mysqld of CPU time. No primary may be replaced for that, but in half of the runs one
//! also dies or loses its disk, and must be.

use super::{
    FAULTS_END_MS,
    faults::{Fault, Focus, Kind},
};
use crate::random::Random;

/// The real failure lasts from then on, while the leader starves.
const FAILURE_MS: u64 = 13_000;
/// Writes must go on elsewhere within this time of it.
pub(super) const REPLACED_WITHIN_MS: u64 = 16_000;

fn fault(at_ms: u64, lasts_ms: u64, kind: Kind) -> Fault {
    Fault {
        at_ms,
        lasts_ms,
        kind,
    }
}

pub(super) fn schedule(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    if focus != Focus::Starvation {
        return Vec::new();
    }
    let failure = random.chance(50).then(|| match random.between(0, 2) {
        0 => Kind::LosePrimary,
        kind => Kind::BadDisk {
            host: None,
            full: kind == 1,
        },
    });
    let end_ms = failure.as_ref().map_or(FAULTS_END_MS, |_| FAILURE_MS);
    let (mut faults, mut at_ms) = (Vec::new(), 4_000);
    while at_ms + 8_000 < end_ms {
        let some = episode(random, at_ms, hosts);
        let ends = some.iter().map(|it| it.at_ms + it.lasts_ms);
        at_ms = ends.max().unwrap_or(at_ms) + random.between(1_500, 3_000);
        faults.extend(some);
    }
    for kind in failure.into_iter().flat_map(|it| [it, Kind::StarveLeader]) {
        faults.push(fault(FAILURE_MS, FAULTS_END_MS - FAILURE_MS, kind));
    }
    faults
}

/// A host that falls silent without any warning looks dead, so its agent stops only after mysqld has starved for a while.
fn episode(random: &mut Random, at_ms: u64, hosts: usize) -> Vec<Fault> {
    let everywhere = random.chance(30);
    let mut chosen = || {
        let one = random.between(0, hosts as u64 - 1) as usize;
        (0..hosts).filter(move |it| everywhere || *it == one)
    };
    let (starved, stopped) = (chosen(), chosen());
    let mut faults = Vec::new();
    let kind = random.between(0, 3);
    let mut stop_ms = at_ms;
    match kind {
        0 => {
            let to = random.between(0, hosts as u64 - 1) as usize;
            let switchover = fault(at_ms + random.between(0, 1_000), 1, Kind::Switchover { to });
            return vec![fault(at_ms, 5_000, Kind::StarveLeader), switchover];
        }
        1 => {
            let (lasts_ms, kinds) = (
                random.between(500, 5_000),
                [Kind::MoveLeadership, Kind::PauseCoordinators],
            );
            faults.push(fault(at_ms, lasts_ms, random.pick(&kinds).clone()));
        }
        _ => {
            let lasts_ms = random.between(2_500, 5_000);
            faults.extend(starved.map(|host| fault(at_ms, lasts_ms, Kind::Starve { host })));
            stop_ms += random.between(2_000, 3_000);
        }
    }
    for host in stopped {
        // It gets time for one report between two stops.
        let (first_ms, kind) = (random.between(300, 3_000), Kind::StopAgent { host });
        faults.push(fault(stop_ms, first_ms, kind.clone()));
        faults.push(fault(
            stop_ms + first_ms + 5,
            random.between(1, 2_000),
            kind,
        ));
    }
    if random.chance(50) {
        faults.push(fault(at_ms, 7_000, Kind::StarveLeader));
    }
    faults
}
