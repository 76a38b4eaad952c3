//! Transactions that a former primary had to discard when it rejoined. Agents report the ones that
//! they have saved, and the audit log mentions each once.

use std::collections::BTreeSet;

use vt_proto::{
    audit::{EventKind, EvidenceName},
    ids::TabletAlias,
    report::{LostTransactions, Report},
    topology::AuditEvent,
};

use crate::{event::Now, log::state::State};

const KIND: EventKind = EventKind::LostKept;
/// The evidence key by which an earlier event about a tablet is found.
const TABLET: &str = EvidenceName::Tablet.word();
const DIRECTORY: &str = EvidenceName::Directory.word();

/// The lost transactions, saved on tablets' hosts, that this member has already found in the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostTransactionNotices {
    told: BTreeSet<(TabletAlias, String)>,
}

impl LostTransactionNotices {
    /// An event for saved transactions that the audit log does not mention yet. If the audit log has dropped the event,
    /// a later leader writes it again.
    pub fn next_event(&mut self, state: &State, now: Now, report: &Report) -> Option<AuditEvent> {
        let alias = &report.tablet.alias;
        let is_told = |lost: &LostTransactions| {
            let mut newest = state.events.iter().rev();
            newest.any(|(_, event)| tells(event, alias, &lost.directory))
        };
        for lost in &report.lost {
            let key = (alias.clone(), lost.directory.clone());
            if self.told.contains(&key) {
                continue;
            }
            if !is_told(lost) {
                return Some(event(state, now, report, lost));
            }
            self.told.insert(key);
        }
        let kept = |directory: &String| {
            let mut all = report.lost.iter();
            all.any(|lost| lost.directory == *directory)
        };
        // Forgets the entries for transactions that were removed from the tablet's host.
        self.told
            .retain(|(of, directory)| of != alias || kept(directory));
        None
    }
}

fn tells(event: &AuditEvent, alias: &TabletAlias, directory: &str) -> bool {
    let says = |name: &str, value: &str| {
        let mut evidence = event.evidence.iter();
        evidence.any(|(said, words)| said == name && words == value)
    };
    event.kind == KIND && says(TABLET, &alias.to_string()) && says(DIRECTORY, directory)
}

fn event(state: &State, now: Now, report: &Report, lost: &LostTransactions) -> AuditEvent {
    let tablet = &report.tablet;
    let set = state
        .replica_sets
        .get(&tablet.replica_set)
        .map(|it| &it.value);
    let evidence = [
        (TABLET, tablet.alias.to_string()),
        ("lost_in_epoch", lost.epoch.to_string()),
        ("gtids", lost.gtids.to_string()),
        ("transactions", lost.transactions.to_string()),
        ("bytes", lost.bytes.to_string()),
        ("cut_at", lost.cut_at.clone()),
        (DIRECTORY, lost.directory.clone()),
    ];
    let how = match set.filter(|it| it.forced_epoch.0 > 0 && lost.epoch <= it.forced_epoch) {
        Some(_) => "that a forced move has lost were copied",
        None => "that no replica acknowledged were cut",
    };
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: KIND.to_string(),
        subject: format!("replica-set/{}", tablet.replica_set),
        message: format!(
            "{} transactions ({} bytes) {how} from the binary log of {} and are saved on its host in {}",
            lost.transactions, lost.bytes, tablet.alias, lost.directory
        ),
        evidence: evidence
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
    }
}
