//! Generates the faults of whole cells, and the requests of operators about cells and regions.

use super::{
    FAULTS_END_MS,
    faults::{CELLS, FIRST_MS, Fault, Focus, Kind},
};
use crate::random::Random;

/// Faults of whole cells, and what operators do about them. Some last longer than it takes to replace an acker.
pub fn cells(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut at_ms = FIRST_MS + random.between(0, 4_000);
    while focus == Focus::Cells && at_ms < FAULTS_END_MS {
        let cell = random.between(0, CELLS as u64 - 1) as usize;
        let longest_ms = *random.pick(&[1_500, 8_000, 25_000]);
        let lasts_ms = random.between(longest_ms / 2, longest_ms);
        let fault = |kind| Fault {
            at_ms,
            lasts_ms,
            kind,
        };
        match random.between(0, 5) {
            0 | 1 => faults.push(fault(Kind::IsolateCell { cell })),
            2 => {
                faults.extend(
                    (cell..hosts)
                        .step_by(CELLS)
                        .map(|host| fault(Kind::Reboot { host })),
                );
                faults.push(fault(Kind::KillCoordinator { member: cell }));
            }
            3 => faults.push(fault(Kind::PreferCell { cell })),
            draw => faults.push(fault(Kind::CloseCell {
                cell,
                excludes: draw == 5,
            })),
        }
        at_ms += random.between(100, 10_000);
    }
    faults
}

/// From four hosts on, each region has two.
pub fn regions(random: &mut Random, focus: Focus, hosts: usize) -> Vec<Fault> {
    if focus != Focus::Cells || hosts < 4 {
        return Vec::new();
    }
    let fault = |at_ms, kind| Fault {
        at_ms,
        lasts_ms: 1,
        kind,
    };
    let name = |cell| fault(FIRST_MS + 200 * cell as u64, Kind::NameRegion { cell });
    let mut faults = Vec::from_iter((0..CELLS).map(name));
    for _ in 0..random.between(0, 4) {
        let to = *random.pick(&["east", "west"]);
        faults.push(fault(
            random.between(FIRST_MS, FAULTS_END_MS),
            Kind::SwitchRegion { to },
        ));
    }
    faults
}
