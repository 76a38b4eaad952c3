//! Checks that no failover deposes a primary that was healthy and reachable.

use std::collections::BTreeMap;

use vt_coordinator_core::health::SILENCE_MS;
use vt_proto::epoch::Epoch;

use super::Violation;

/// A fault older than this cannot justify a failover: 5 s to detect the failure, plus time to report and decide.
const REASON_AGE_MS_MAX: u64 = 7_000;

/// The time of each tablet's latest fault, and the newest epoch that was revoked.
#[derive(Debug, Default)]
pub struct Deposed {
    impaired_ms: BTreeMap<usize, u64>,
    /// When each tablet's latest report arrived, if it said that the server was read-only.
    read_only_ms: BTreeMap<usize, u64>,
    epoch: Epoch,
}

impl Deposed {
    /// Records a fault of this tablet, or of the network between its agent and the coordinators.
    pub fn impaired(&mut self, tablet: usize, now_ms: u64) {
        self.impaired_ms.insert(tablet, now_ms);
    }

    /// Records that the network has delivered a report of this tablet.
    pub fn report_arrived(&mut self, tablet: usize, is_read_only: bool, now_ms: u64) {
        if is_read_only {
            self.read_only_ms.insert(tablet, now_ms);
        } else {
            self.read_only_ms.remove(&tablet);
        }
    }

    /// Whether the tablet last reported that it was read-only, and the network has delivered nothing for too long since.
    /// A coordinator cannot tell such a primary from one whose agent died before it could make the server writable.
    pub fn is_silent_since_read_only(&self, tablet: usize, now_ms: u64) -> bool {
        let arrived_ms = self.read_only_ms.get(&tablet);
        arrived_ms.is_some_and(|at_ms| now_ms - at_ms > SILENCE_MS)
    }

    /// Checks that the failover to `epoch` is justified by a recent fault of `tablet`, the old primary.
    pub fn revoked(
        &mut self,
        tablet: usize,
        epoch: Epoch,
        reason: &str,
        now_ms: u64,
    ) -> Result<(), Violation> {
        if epoch <= self.epoch {
            return Ok(());
        }
        self.epoch = epoch;
        let impaired_ms = self.impaired_ms.get(&tablet);
        match impaired_ms {
            Some(at_ms) if now_ms - at_ms <= REASON_AGE_MS_MAX => Ok(()),
            _ => Err(format!(
                "tablet {tablet} was well, and is deposed for epoch {epoch} because {reason}"
            )),
        }
    }
}
