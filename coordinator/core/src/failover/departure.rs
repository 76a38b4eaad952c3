//! Tells whether a tablet is being taken out of service, and so should not be primary.

use std::fmt;

use vt_proto::ids::TabletAlias;

use super::Situation;

/// Why a tablet is not to be primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// Its host is to be maintained.
    Drained,
    /// Its guard was told to end mysqld, and waits for some seconds.
    Stopping,
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drained => "drained",
            Self::Stopping => "about to be stopped",
        })
    }
}

/// Whether a tablet is not to be primary, and why.
pub fn departure(situation: &Situation<'_>, alias: &TabletAlias) -> Option<Departure> {
    if situation.state.drains.contains_key(alias) {
        return Some(Departure::Drained);
    }
    let report = situation.answer(alias);
    let is_stopping = report.is_some_and(|report| report.stop_asked);
    is_stopping.then_some(Departure::Stopping)
}
