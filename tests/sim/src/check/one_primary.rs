//! Invariant 1: two tablets of a replica set are never able to acknowledge writes at the same real time.

use std::collections::BTreeMap;

use vt_proto::epoch::Epoch;

use super::Violation;

/// Tracks the OKs that clients got, in real-time order.
#[derive(Debug, Default)]
pub struct OnePrimary {
    highest: Epoch,
    primary_of: BTreeMap<Epoch, usize>,
}

impl OnePrimary {
    /// The epoch of the newest acknowledgement, and the tablet that gave it.
    pub fn newest(&self) -> Option<(Epoch, usize)> {
        let tablet = self.primary_of.get(&self.highest)?;
        Some((self.highest, *tablet))
    }

    /// Records that a tablet sent OK to a client in this epoch. `kept`: the newest primary has the write too.
    ///
    /// A late OK from an ended epoch is valid if the write is kept: the replicas acknowledged it before the epoch was
    /// revoked, and the old primary was only paused and had not yet read their acknowledgements.
    pub fn acknowledged(
        &mut self,
        tablet: usize,
        epoch: Epoch,
        kept: bool,
    ) -> Result<(), Violation> {
        if epoch < self.highest {
            if kept {
                return Ok(());
            }
            return Err(format!(
                "tablet {tablet} acknowledged in epoch {epoch} after an acknowledgement in epoch {}",
                self.highest
            ));
        }
        self.highest = epoch;
        match self.primary_of.insert(epoch, tablet) {
            Some(other) if other != tablet => Err(format!(
                "tablets {other} and {tablet} both acknowledged in epoch {epoch}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that at most one tablet can acknowledge writes at this moment.
    pub fn able(&self, tablets: &[usize]) -> Result<(), Violation> {
        if tablets.len() > 1 {
            return Err(format!(
                "tablets {tablets:?} can acknowledge at the same time"
            ));
        }
        Ok(())
    }
}
