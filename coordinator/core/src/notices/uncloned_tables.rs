//! Tables whose rows a clone does not copy, because their storage engine is not InnoDB. Creating
//! one is refused, but older ones may exist.

use vt_proto::{
    audit::{EventKind, EvidenceName},
    report::Report,
    topology::AuditEvent,
};

use crate::{event::Now, log::state::State};

const KIND: EventKind = EventKind::TablesNotCopied;
/// The evidence key by which an earlier event about the same tables is found.
const TABLES: &str = EvidenceName::Tables.word();

/// An event that lists an open primary's non-InnoDB tables, unless the latest such event lists the same ones.
pub fn next_event(state: &State, now: Now, report: &Report) -> Option<AuditEvent> {
    if report.not_copied.is_empty() || report.serving.is_none() {
        return None;
    }
    let subject = format!("replica-set/{}", report.tablet.replica_set);
    let tables = report.not_copied.join(", ");
    let mut newest = state.events.iter().rev();
    let known = newest.find(|(_, event)| event.kind == KIND && event.subject == subject);
    let is_told = known.is_some_and(|(_, event)| {
        let mut evidence = event.evidence.iter();
        evidence.any(|(name, value)| name == TABLES && *value == tables)
    });
    (!is_told).then(|| AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: KIND.to_string(),
        subject,
        message: format!(
            "CLONE does not copy the rows of {tables}, so no tablet of {} can be replaced by a copy: convert these tables with `vtctl schema apply` \
             (ALTER TABLE ... ENGINE = InnoDB), or drop them",
            report.tablet.replica_set
        ),
        evidence: vec![(TABLES.to_owned(), tables)],
    })
}
