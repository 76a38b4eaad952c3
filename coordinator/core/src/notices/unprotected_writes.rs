//! Writes that may exist on the primary only. If somebody switches semi-sync off, the primary
//! commits without acknowledgements until its agent switches it on again. An audit event records
//! that range.

use std::collections::BTreeMap;

use vt_proto::{
    audit::EventKind,
    epoch::{Epoch, Incarnation},
    gtid::GtidSet,
    ids::TabletAlias,
    report::Report,
    topology::{AuditEvent, Phase},
};

use crate::{
    event::Now,
    log::{audit, state::State},
};

const KIND: EventKind = EventKind::PrimaryUnprotected;

/// The state of an open primary in its last report with semi-sync on.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Open {
    epoch: Epoch,
    incarnation: Incarnation,
    executed: Option<GtidSet>,
}

/// The last semi-sync state of each primary, and the events that are not in the audit log yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnprotectedWrites {
    open: BTreeMap<TabletAlias, Open>,
    pending: BTreeMap<TabletAlias, AuditEvent>,
}

impl UnprotectedWrites {
    /// The event about this tablet's unprotected writes, if the audit log does not have it yet.
    pub fn next_event(&mut self, state: &State, now: Now, report: &Report) -> Option<AuditEvent> {
        let alias = &report.tablet.alias;
        self.look(state, now, report);
        let pending = self.pending.get(alias)?;
        let mut newest = state.events.iter().rev();
        if newest.any(|(_, event)| event == pending) {
            self.pending.remove(alias);
            return None;
        }
        Some(pending.clone())
    }

    /// Detects that semi-sync was switched off. Switching takes a while, so reports meanwhile may be missing or empty.
    fn look(&mut self, state: &State, now: Now, report: &Report) {
        let alias = &report.tablet.alias;
        let Some(epoch) = epoch_as_primary(state, report) else {
            self.open.remove(alias);
            return;
        };
        let open = Open {
            epoch,
            incarnation: report.incarnation,
            executed: report.gtid.as_ref().map(|it| it.executed.clone()),
        };
        let with_semi_sync = report.semi_sync_source == Some(true);
        let without = report.semi_sync_source == Some(false);
        if with_semi_sync && report.serving == Some(epoch) {
            self.open.insert(alias.clone(), open);
        } else if without
            && report.super_read_only == Some(false)
            && let Some(before) = self.open.remove(alias)
            && (before.epoch, before.incarnation) == (epoch, report.incarnation)
        {
            let mut event = event(now, before.executed.as_ref(), report);
            // Shortens the event as the audit log will, so that it can be found there by comparison.
            audit::shorten(&mut event);
            self.pending.insert(alias.clone(), event);
        }
    }
}

/// The replica set's current epoch, if the reporting tablet is its primary and has recorded that epoch.
fn epoch_as_primary(state: &State, report: &Report) -> Option<Epoch> {
    let set = &state.replica_sets.get(&report.tablet.replica_set)?.value;
    let holds = matches!(set.phase, Phase::Stable | Phase::Switching { .. });
    let is = holds && set.primary.as_ref() == Some(&report.tablet.alias);
    (is && report.promised == set.epoch).then_some(set.epoch)
}

fn event(now: Now, before: Option<&GtidSet>, report: &Report) -> AuditEvent {
    let alias = &report.tablet.alias;
    let text =
        |set: Option<&GtidSet>| set.map_or_else(|| "unknown".to_owned(), ToString::to_string);
    let noticed = report.gtid.as_ref().map(|it| &it.executed);
    let evidence = [
        ("tablet", alias.to_string()),
        ("epoch", report.promised.to_string()),
        ("executed_with_semi_sync", text(before)),
        ("executed_when_noticed", text(noticed)),
    ];
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: KIND.to_string(),
        subject: format!("replica-set/{}", report.tablet.replica_set),
        message: format!(
            "semi-sync was switched off on the open primary {alias}, and its agent is switching it on again: until then, writes after the GTID set \
             executed_with_semi_sync were confirmed without an acknowledgement, and would be lost with {alias} if no replica \
             has received them"
        ),
        evidence: evidence
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
    }
}
