//! What the primaries report about a workflow, and the steps that all kinds of workflows share.

use std::collections::BTreeSet;

use vt_proto::{
    audit::EventKind,
    ids::{KeyspaceName, ReplicaSetName},
    report::Report,
    text::bytes_text,
    topology::Phase as SetPhase,
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::{Phase, Switch, UNVERIFIED, Workflow},
};

use crate::{event::Now, health::Health, log::state::State};

/// A workflow's switch begins only while its copy and all replicas lag by less than this.
pub(super) const LAG_MS_MAX: u64 = 1_000;
/// A move's switch waits for a standby that lags more, so that a forced move does not find only half of the copy.
const STANDBY_LAG_MS_MAX: u64 = 10_000;
/// The longest pause before a workflow retries a failed switch. The pause doubles with each failure.
const RETRY_MS_MAX: u64 = 30 * 60_000;
/// The free space that a copy must leave on every disk.
const SPARE_BYTES: u64 = 256 << 20;
/// The error for a workflow's switch whose outcome is unknown. It is recorded until the primary reports again.
pub(super) const SILENT_PRIMARY: &str = "the primary did not report in time";

/// The inputs for decisions about one workflow.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub state: &'a State,
    pub health: &'a Health,
    pub now: Now,
    pub workflow: &'a Workflow,
}

/// The workflow's new record, and the kind and text of the audit event for the change.
pub(crate) type Decision = (Workflow, EventKind, String);

pub(super) fn changed(next: Workflow, message: &str) -> Decision {
    (next, EventKind::WorkflowChanged, message.to_owned())
}

pub fn is_in_doubt(workflow: &Workflow) -> bool {
    workflow.switch_failure == SILENT_PRIMARY
}

pub fn unfinished<'a>(
    state: &'a State,
    keyspace: &'a KeyspaceName,
) -> impl Iterator<Item = &'a Workflow> {
    let all = state.workflows.values().map(|it| &it.value);
    all.filter(move |it| it.involves(keyspace) && !it.is_finished())
}

pub fn sets(state: &State, workflow: &Workflow) -> BTreeSet<ReplicaSetName> {
    if let Some(moved) = workflow.as_move() {
        return [moved.from.clone(), moved.to.clone()].into();
    }
    if let Some(set) = workflow.home() {
        return [set.clone()].into();
    }
    let shards = state.shards_in(&workflow.keyspace);
    shards.map(|it| it.value.replica_set.clone()).collect()
}

/// The reason, if a tablet of this set lacks disk space to copy `bytes`. The copy is also written to the binary log.
pub fn lacks_room(
    state: &State,
    health: &Health,
    set: &ReplicaSetName,
    bytes: u64,
) -> Option<String> {
    let needed = bytes.saturating_mul(2).saturating_add(SPARE_BYTES);
    state.tablets_of(set).find_map(|tablet| {
        let alias = &tablet.value.alias;
        let free = health.get(alias)?.report.disk_free_bytes?;
        (free < needed).then(|| {
            format!(
                "{alias} has {} of free disk space, but the copy and its binary log need {}; make room",
                bytes_text(free),
                bytes_text(needed)
            )
        })
    })
}

impl<'a> Situation<'a> {
    /// The report of a replica set's primary, if the primary accepts writes.
    pub(super) fn open_primary(&self, set: &ReplicaSetName) -> Option<&'a Report> {
        let set = &self.state.replica_sets.get(set)?.value;
        let report = self.health.answer(set.primary.as_ref()?, self.now)?;
        (set.phase == SetPhase::Stable && report.serving == Some(set.epoch)).then_some(report)
    }

    /// The report of a replica set's open primary about the workflow's current order.
    pub(crate) fn report(&self, set: &ReplicaSetName) -> Option<&'a WorkflowReport> {
        let mut reports = self.open_primary(set)?.workflows.as_ref()?.reports.iter();
        reports.find(|it| it.id == self.workflow.id && it.order == self.workflow.order)
    }

    /// The same, but possibly old, or about an earlier order. No decision may rely on it.
    pub(super) fn last_report(&self, set: &ReplicaSetName) -> Option<&'a WorkflowReport> {
        let primary = self.state.replica_sets.get(set)?.value.primary.as_ref()?;
        let mut reports = self
            .health
            .get(primary)?
            .report
            .workflows
            .as_ref()?
            .reports
            .iter();
        reports.find(|it| it.id == self.workflow.id)
    }

    /// Each primary's report about the workflow. None unless all of them have reported.
    pub fn reports(&self) -> Option<Vec<&'a WorkflowReport>> {
        let sets = sets(self.state, self.workflow);
        sets.iter().map(|set| self.report(set)).collect()
    }

    /// The time since the workflow last changed, as an absolute difference: a clock set back cannot prolong a wait.
    pub(super) fn age_ms(&self) -> u64 {
        self.now.unix_ms.abs_diff(self.workflow.changed_ms)
    }

    pub(super) fn in_phase(&self, phase: Phase) -> Workflow {
        Workflow {
            phase,
            ..self.workflow.clone()
        }
    }

    pub(super) fn finished(&self) -> Decision {
        let message = if self.workflow.switched {
            "is completed"
        } else {
            "is cancelled"
        };
        (
            self.in_phase(Phase::Finished),
            EventKind::WorkflowFinished,
            message.to_owned(),
        )
    }

    pub(super) fn stopped(&self, error: String) -> Decision {
        let stopped = Workflow {
            error: Some(error),
            ..self.in_phase(Phase::Running)
        };
        // The error may quote a row, so the audit log only names the command that shows it.
        let message = format!("has stopped: see `vtctl workflow show {}`", stopped.name());
        (stopped, EventKind::WorkflowStopped, message)
    }

    /// Stops a workflow whose verification failed, to tell the operator; the primary keeps the old tables anyway. A
    /// cleanup stays in its phase, because other replica sets may have dropped their old tables.
    pub(super) fn failed_verification(&self, reports: &[&WorkflowReport]) -> Option<Decision> {
        let workflow = Some(self.workflow).filter(|it| !it.is_unverified() && !it.is_finished())?;
        let report = reports.iter().find(|it| it.error.starts_with(UNVERIFIED))?;
        let (mut next, kind, message) = self.stopped(report.error.clone());
        if workflow.phase == Phase::Cleaning {
            next.phase = Phase::Cleaning;
        }
        Some((next, kind, message))
    }

    pub(super) fn follow_switch(&self, gtid: &str) -> Decision {
        let forward = !self.workflow.switched;
        let mut next = Workflow {
            switched: forward,
            switch_wanted: false,
            force: false,
            error: None,
            failed_switches: 0,
            switch_failure: String::new(),
            ..self.in_phase(Phase::Running)
        };
        next.switches.push(Switch {
            forward,
            gtid: gtid.to_owned(),
            time_ms: self.now.unix_ms,
            ..Switch::default()
        });
        let message = if forward {
            "has switched to the new tables"
        } else {
            "has switched back to the old tables"
        };
        (next, EventKind::WorkflowSwitched, message.to_owned())
    }

    pub(super) fn disk_problem(&self) -> Option<String> {
        sets(self.state, self.workflow).iter().find_map(|set| {
            let report = self.report(set).filter(|it| it.step() == Step::Copying)?;
            let left = u128::from(report.rows_total.saturating_sub(report.rows_done));
            let bytes =
                u128::from(report.bytes_total) * left / u128::from(report.rows_total.max(1));
            let problem = lacks_room(self.state, self.health, set, bytes as u64)?;
            Some(format!("{problem} and resume the workflow"))
        })
    }

    /// Why the workflow cannot switch now, although its copy is complete.
    pub(super) fn obstacle(&self, reports: &[&WorkflowReport]) -> Option<String> {
        if let Some(report) = reports.iter().find(|it| !it.waits_for.is_empty()) {
            return Some(report.waits_for.clone());
        }
        if reports.iter().any(|it| it.lag_ms >= LAG_MS_MAX) {
            return Some("the copy is behind".to_owned());
        }
        let sets = sets(self.state, self.workflow);
        let sets = sets.iter().filter_map(|it| self.state.replica_sets.get(it));
        // Ackers must not lag: until a replica has applied the table renames, queries routed to it find no tables.
        let mut ackers = sets.flat_map(|it| &it.value.ackers);
        let lag_ms = |alias| {
            self.health
                .answer(alias, self.now)?
                .replication
                .as_ref()?
                .lag_ms
        };
        let behind = ackers.find(|it| lag_ms(it) >= Some(LAG_MS_MAX));
        behind
            .map(|it| format!("replica {it} is behind"))
            .or_else(|| self.lagging_standby())
    }

    fn lagging_standby(&self) -> Option<String> {
        self.workflow.as_move().filter(|_| !self.workflow.force)?;
        let sets = sets(self.state, self.workflow);
        let tablets = sets.iter().flat_map(|it| self.state.tablets_of(it));
        let mut aliases = tablets.map(|it| &it.value.alias);
        let lag_ms = |alias| {
            self.health
                .answer(alias, self.now)?
                .replication
                .as_ref()?
                .lag_ms
        };
        let behind = aliases.find(|it| {
            self.state
                .cell_policies
                .get(it.cell())
                .is_some_and(|it| it.value.is_excluded)
                && lag_ms(it) > Some(STANDBY_LAG_MS_MAX)
        })?;
        Some(format!(
            "standby {behind} is behind; --force switches without it"
        ))
    }

    pub(super) fn is_copied(&self, reports: &[&WorkflowReport]) -> bool {
        let is_copied =
            |it: &&WorkflowReport| it.step() == Step::Following && it.diff == self.workflow.diff;
        reports.iter().all(is_copied)
    }

    pub(super) fn begin_switch(&self, reports: &[&WorkflowReport]) -> Option<Decision> {
        let workflow = self.workflow;
        let pause_ms = match workflow.failed_switches {
            0 => 0,
            count => RETRY_MS_MAX.min(500 << count.min(20)),
        };
        // If only some replica sets have switched, the others must follow.
        let is_half_switched = reports
            .iter()
            .any(|it| it.switched == Some(!workflow.switched));
        let is_due = (workflow.switch_wanted || is_half_switched) && self.age_ms() >= pause_ms;
        (is_due && self.is_copied(reports) && self.obstacle(reports).is_none())
            .then(|| changed(self.in_phase(Phase::Switching), "is switching"))
    }

    pub(super) fn failed_switch(&self, why: String) -> Decision {
        let message = format!("could not switch, and will try again: {why}");
        let next = Workflow {
            failed_switches: self.workflow.failed_switches.saturating_add(1),
            switch_failure: why,
            ..self.in_phase(Phase::Running)
        };
        changed(next, &message)
    }

    /// Records that a workflow's switch, whose outcome was unknown, did not happen.
    pub(super) fn end_doubt(&self, failure: &str, message: &str) -> Decision {
        let mut next = self.workflow.clone();
        failure.clone_into(&mut next.switch_failure);
        changed(next, message)
    }
}
