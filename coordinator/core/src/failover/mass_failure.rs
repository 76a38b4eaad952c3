//! Detects that many primaries are silent at once. The likelier cause is then this coordinator's
//! own connection, unless the loss of one cell explains it.

use std::collections::BTreeMap;

use vt_proto::ids::CellName;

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
    /// Updates the state from the number of replica sets. `silent` has an item for each silent primary: its cell, if a
    /// tablet of its replica set still reports from another one. The cell with most of these is taken to be lost.
    pub fn look<'a>(
        &mut self,
        sets: usize,
        silent: impl Iterator<Item = Option<&'a CellName>>,
        now: Now,
    ) {
        let mut by_cell = BTreeMap::<_, usize>::new();
        silent.for_each(|cell| *by_cell.entry(cell).or_default() += 1);
        let in_cells = by_cell.iter().filter(|(cell, _)| cell.is_some());
        let explained = in_cells.map(|(_, count)| *count).max().unwrap_or(0);
        let others = by_cell.values().sum::<usize>() - explained;
        let many = sets >= MASS_FAILURE_SETS_MIN
            && others * 100 > (sets - explained) * MASS_FAILURE_PERCENT;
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
