//! Tells whether a tablet is being taken out of service, and so should not be primary.

use std::fmt;

use vt_proto::ids::TabletAlias;

use super::{Situation, placement};

/// Why a tablet should not be the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The tablet's host has been drained for maintenance.
    Drained,
    CellDrained,
    CellExcluded,
    /// The tablet's guard was told to stop mysqld, and waits a few seconds first.
    Stopping,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drained => "drained",
            Self::CellDrained => "in a drained cell",
            Self::CellExcluded => "in an excluded cell",
            Self::Stopping => "about to be stopped",
        })
    }
}

/// The reason, if any, why this tablet should not be the primary.
pub fn departure(situation: &Situation<'_>, alias: &TabletAlias) -> Option<Departure> {
    if situation.state.drains.contains_key(alias) {
        return Some(Departure::Drained);
    }
    let report = situation.answer(alias);
    if report.is_some_and(|report| report.stop_asked) {
        Some(Departure::Stopping)
    } else if placement::is_in_excluded_cell(situation.state, alias) {
        Some(Departure::CellExcluded)
    } else {
        placement::is_in_drained_cell(situation.state, alias).then_some(Departure::CellDrained)
    }
}
