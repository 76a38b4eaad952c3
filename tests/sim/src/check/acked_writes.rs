//! Invariant 2: an acknowledged write survives. No disk is ever destroyed in these tests, so no write may be missing.

use std::collections::BTreeMap;

use super::Violation;

/// Row values from here upwards are written directly to replicas, not by clients, and must never reach a primary.
pub const STRANGERS: u64 = 1 << 60;

/// Every acknowledged value, and where it was acknowledged.
#[derive(Debug, Default)]
pub struct AckedWrites {
    acknowledged: BTreeMap<u64, String>,
}

impl AckedWrites {
    /// Records that a client got OK for this value.
    pub fn acknowledged(&mut self, value: u64, place: String) {
        self.acknowledged.insert(value, place);
    }

    /// Whether a client got OK for this value.
    pub fn has(&self, value: u64) -> bool {
        self.acknowledged.contains_key(&value)
    }

    pub fn count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Checks the values in a primary's tables, when it starts to accept writes or when the run ends.
    pub fn held_by(&self, who: &str, values: &BTreeMap<u64, u32>) -> Result<(), Violation> {
        if let Some((value, _)) = values.range(STRANGERS..).next() {
            return Err(format!("{who} has value {value}, which a stranger wrote"));
        }
        for (value, place) in &self.acknowledged {
            match values.get(value) {
                None => {
                    return Err(format!("{who} lacks value {value}, acknowledged {place}"));
                }
                Some(1) => {}
                Some(times) => return Err(format!("{who} has value {value} {times} times")),
            }
        }
        Ok(())
    }
}
