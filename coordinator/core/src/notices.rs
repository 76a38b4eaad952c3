//! Audit events for conditions in agents' reports that operators must know about and that need no
//! decision. Each is written once.

pub mod lost_transactions;
pub mod uncloned_tables;
pub mod unprotected_writes;

use vt_proto::{report::Report, topology::AuditEvent};

use crate::{event::Now, log::state::State};
use lost_transactions::LostTransactionNotices;
use unprotected_writes::UnprotectedWrites;

/// What the leader remembers so that it writes each notice only once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notices {
    unprotected: UnprotectedWrites,
    lost: LostTransactionNotices,
}

impl Notices {
    /// The next audit event that this report calls for, if any.
    pub fn next(&mut self, state: &State, now: Now, report: &Report) -> Option<AuditEvent> {
        let unprotected = self.unprotected.next_event(state, now, report);
        let lost = self.lost.next_event(state, now, report);
        unprotected
            .or(lost)
            .or_else(|| uncloned_tables::next_event(state, now, report))
    }
}
