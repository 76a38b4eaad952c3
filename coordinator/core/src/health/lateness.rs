//! How late this coordinator has lately been. Reports and orders then take longer too, so silence proves less.

use std::collections::VecDeque;

use crate::event::Now;

/// A shorter delay is usual on a busy host.
pub const LATE_MS_MIN: u64 = 100;
/// A report or an order waits about so many times on its way through a coordinator.
const WAITS: u64 = 5;
/// A coordinator that is always late must still replace a dead primary.
pub const PATIENCE_MS_MAX: u64 = 4_000;
const REMEMBERED_MS: u64 = 3_000;

/// The recent delays and their times, each shorter than the one before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Lateness(VecDeque<(u64, u64)>);

impl Lateness {
    pub(super) fn note(&mut self, now: Now, late_ms: u64) {
        if late_ms >= LATE_MS_MIN {
            self.0.retain(|it| it.0 > late_ms && is_recent(it.1, now));
            self.0.push_back((late_ms, now.monotonic_ms));
        }
    }

    /// How much longer than usual a tablet may be silent.
    pub(super) fn patience_ms(&self, now: Now) -> u64 {
        let longest = self.0.iter().find(|it| is_recent(it.1, now));
        longest.map_or(0, |it| PATIENCE_MS_MAX.min(it.0 * WAITS))
    }
}

fn is_recent(at_ms: u64, now: Now) -> bool {
    now.monotonic_ms.saturating_sub(at_ms) <= REMEMBERED_MS
}
