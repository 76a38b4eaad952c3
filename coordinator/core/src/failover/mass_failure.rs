//! Detects that many primaries are silent at once. The likelier cause is then this coordinator's
//! own connection.

use crate::event::Now;

/// The fewest replica sets for detecting a mass failure. With fewer, one silent primary exceeds the percentage.
pub const MASS_FAILURE_SETS_MIN: usize = 4;
/// If more than this percentage of primaries is silent, the coordinator suspects its own connection.
pub const MASS_FAILURE_PERCENT: usize = 30;
/// How long a suspected mass failure delays failovers. Then silence counts again, if the ackers lost contact too.
pub const MASS_FAILURE_HOLD_MS: u64 = 10_000;

/// Tracks since when too many primaries have been silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MassFailure {
    since_ms: Option<u64>,
}

impl MassFailure {
    /// Updates the state from the number of replica sets, and the number of those whose primary is silent.
    pub fn look(&mut self, sets: usize, silent: usize, now: Now) {
        let many = sets >= MASS_FAILURE_SETS_MIN && silent * 100 > sets * MASS_FAILURE_PERCENT;
        self.since_ms = match self.since_ms {
            Some(since_ms) if many => Some(since_ms),
            _ => many.then_some(now.monotonic_ms),
        };
    }

    /// Whether a mass failure is suspected now, so that a primary's silence is no evidence of its death.
    pub fn is_on(&self, now: Now) -> bool {
        self.since_ms.is_some_and(|since_ms| {
            now.monotonic_ms.saturating_sub(since_ms) < MASS_FAILURE_HOLD_MS
        })
    }
}
