//! Decides the steps of workflows: when to switch, to stop and to clean up.
//!
//! Moves of shards have their own steps, in `moves`. For the other workflows the commit point of a switch is not here. It is the RENAME TABLE on the primary, and the record follows what the
//! primary reports. So no decision of a leader, however late, can route writes to tables that are not in use.

pub mod history;
mod moves;
mod records;
mod tables;
mod view;

use vt_proto::{
    audit::EventKind,
    backups::DAY_MS,
    ids::ReplicaSetName,
    text::bytes_text,
    topology::{AuditEvent, Phase as SetPhase, ReplicaSet},
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::{Phase, Switch, UNVERIFIED, Workflow},
};

pub use self::moves::awaited_backup;
pub use self::records::{
    changes, event, is_in_doubt, last_switch, newest_handovers, order, orders, routes, sets,
    shardings, unfinished,
};
pub use self::tables::routing_rules;
pub use self::view::{find, shard_usage, view};
use crate::{
    event::Now,
    health::Health,
    log::{command::Change, state::State},
};

/// A switch begins only while the copy and all replicas are less far behind.
const LAG_MS_MAX: u64 = 1_000;
/// Routers stop holding statements after so long if the primary's agent is silent, and in any case after the second time.
const SILENT_SWITCH_MS_MAX: u64 = 3_000;
const SWITCH_MS_MAX: u64 = 60_000;
/// The pause after a failed switch doubles up to this.
const RETRY_MS_MAX: u64 = 30 * 60_000;
/// What a copy must leave free on every disk.
const SPARE_BYTES: u64 = 256 << 20;

/// What decisions about one workflow look at.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub state: &'a State,
    pub health: &'a Health,
    pub now: Now,
    pub workflow: &'a Workflow,
}

type Decision = (Workflow, EventKind, String);

/// The next commit for a workflow, if one is due.
pub fn decide(situation: Situation<'_>) -> Option<(Vec<Change>, AuditEvent)> {
    let (mut next, kind, message) = match situation.workflow.as_move() {
        Some(moved) => situation.move_decision(moved)?,
        None => situation.decision()?,
    };
    next.order += 1;
    next.changed_ms = situation.now.unix_ms;
    let event = event(&next, situation.now, kind, &message);
    Some((changes(situation.state, next), event))
}

/// Why a tablet of this replica set has no room to copy so many bytes. The copy also passes through the binary log.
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
    /// What the open primary of a replica set reports about the present order.
    pub(crate) fn report(&self, set: &ReplicaSetName) -> Option<&'a WorkflowReport> {
        let set = &self.state.replica_sets.get(set)?.value;
        let primary = set
            .primary
            .as_ref()
            .filter(|_| set.phase == SetPhase::Stable)?;
        let report = self.health.answer(primary, self.now)?;
        let reports = report
            .workflows
            .as_ref()
            .filter(|_| report.serving == Some(set.epoch))?;
        let mut reports = reports.reports.iter();
        reports.find(|it| (it.id, it.order) == (self.workflow.id, self.workflow.order))
    }

    /// None unless all primaries have reported.
    pub fn reports(&self) -> Option<Vec<&'a WorkflowReport>> {
        let sets = sets(self.state, self.workflow);
        sets.iter().map(|set| self.report(set)).collect()
    }

    /// A clock that was set back must not prolong a pause or a hold by as much.
    fn age_ms(&self) -> u64 {
        self.now.unix_ms.abs_diff(self.workflow.changed_ms)
    }

    fn decision(&self) -> Option<Decision> {
        let workflow = self.workflow;
        let reports = self.reports().filter(|it| !it.is_empty());
        let Some(reports) = reports.filter(|_| !workflow.is_finished()) else {
            return self.abandon_switch();
        };
        if reports
            .iter()
            .all(|it| it.switched == Some(!workflow.switched))
        {
            return Some(self.follow_switch(&reports[0].switch_gtid));
        }
        if let Some(stopped) = self.failed_verification(&reports) {
            return Some(stopped);
        }
        if workflow.phase == Phase::Cleaning {
            let is_clean = reports.iter().all(|it| it.step() == Step::Cleaned);
            return is_clean.then(|| self.finished());
        }
        let is_whole = reports
            .iter()
            .all(|it| it.switched == Some(workflow.switched));
        if is_whole && is_in_doubt(workflow) && workflow.phase == Phase::Running {
            let next = Workflow {
                switch_failure: "the primary was silent for a while".to_owned(),
                ..workflow.clone()
            };
            return Some((
                next,
                EventKind::WorkflowChanged,
                "has not switched while its primary was silent".to_owned(),
            ));
        }
        if let Some(why) = self.ends_way_back(&reports).filter(|_| is_whole) {
            return Some((
                Workflow {
                    force: false,
                    ..self.in_phase(Phase::Cleaning)
                },
                EventKind::WorkflowChanged,
                format!("is being completed, because {why}"),
            ));
        }
        if workflow.error.is_some() {
            return None;
        }
        let error = reports
            .iter()
            .map(|it| it.error.clone())
            .find(|it| !it.is_empty());
        if let Some(error) = error.or_else(|| self.disk_problem()) {
            return Some(self.stopped(error));
        }
        match workflow.phase {
            Phase::Switching => self.end_attempt(&reports).or_else(|| self.abandon_switch()),
            _ => self.begin_switch(&reports),
        }
    }

    fn in_phase(&self, phase: Phase) -> Workflow {
        Workflow {
            phase,
            ..self.workflow.clone()
        }
    }

    fn finished(&self) -> Decision {
        let message = match self.workflow.switched {
            true => "is completed",
            false => "is cancelled",
        };
        (
            self.in_phase(Phase::Finished),
            EventKind::WorkflowFinished,
            message.to_owned(),
        )
    }

    fn stopped(&self, error: String) -> Decision {
        let stopped = Workflow {
            error: Some(error),
            ..self.in_phase(Phase::Running)
        };
        // The reason may quote a row, so it stays out of the audit log.
        let message = format!("has stopped: see `vtctl workflow show {}`", stopped.name());
        (stopped, EventKind::WorkflowStopped, message)
    }

    /// The primary keeps the old tables by itself; this tells the operator. A cleanup stays one, because other replica sets
    /// may have dropped theirs.
    fn failed_verification(&self, reports: &[&WorkflowReport]) -> Option<Decision> {
        let workflow = Some(self.workflow).filter(|it| !it.is_unverified() && !it.is_finished())?;
        let report = reports.iter().find(|it| it.error.starts_with(UNVERIFIED))?;
        let (mut next, kind, message) = self.stopped(report.error.clone());
        if workflow.phase == Phase::Cleaning {
            next.phase = Phase::Cleaning;
        }
        Some((next, kind, message))
    }

    fn follow_switch(&self, gtid: &str) -> Decision {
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
        if next.table().is_some() {
            next.switches.clear();
        }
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

    /// Why a schema change can no longer be reverted.
    fn ends_way_back(&self, reports: &[&WorkflowReport]) -> Option<&'static str> {
        let workflow = self.workflow;
        workflow.table().filter(|_| {
            workflow.switched && workflow.phase == Phase::Running && !workflow.is_unverified()
        })?;
        if reports.iter().any(|it| it.table_changed) {
            return Some("its table has been changed again");
        }
        let is_old = self
            .now
            .unix_ms
            .saturating_sub(workflow.switches.last()?.time_ms)
            >= DAY_MS;
        (is_old && !workflow.switch_wanted).then_some("its switch is a day old")
    }

    fn disk_problem(&self) -> Option<String> {
        sets(self.state, self.workflow).iter().find_map(|set| {
            let report = self.report(set).filter(|it| it.step() == Step::Copying)?;
            let left = u128::from(report.rows_total.saturating_sub(report.rows_done));
            let bytes =
                u128::from(report.bytes_total) * left / u128::from(report.rows_total.max(1));
            let problem = lacks_room(self.state, self.health, set, bytes as u64)?;
            Some(format!("{problem} and resume the workflow"))
        })
    }

    /// Why a switch cannot begin now, although the copy is complete.
    fn obstacle(&self, reports: &[&WorkflowReport]) -> Option<String> {
        if let Some(report) = reports.iter().find(|it| !it.waits_for.is_empty()) {
            return Some(report.waits_for.clone());
        }
        if reports.iter().any(|it| it.lag_ms >= LAG_MS_MAX) {
            return Some("the copy is behind".to_owned());
        }
        let sets = sets(self.state, self.workflow);
        let sets = sets.iter().filter_map(|it| self.state.replica_sets.get(it));
        // Until a replica has applied the switch, the new routing finds no tables there.
        let mut ackers = sets.flat_map(|it| &it.value.ackers);
        let lag_ms = |alias| {
            self.health
                .answer(alias, self.now)?
                .replication
                .as_ref()?
                .lag_ms
        };
        let behind = ackers.find(|it| lag_ms(it) >= Some(LAG_MS_MAX))?;
        Some(format!("replica {behind} is behind"))
    }

    fn is_copied(&self, reports: &[&WorkflowReport]) -> bool {
        let is_copied =
            |it: &&WorkflowReport| it.step() == Step::Following && it.diff == self.workflow.diff;
        reports.iter().all(is_copied)
    }

    fn begin_switch(&self, reports: &[&WorkflowReport]) -> Option<Decision> {
        let workflow = self.workflow;
        let pause_ms = match workflow.failed_switches {
            0 => 0,
            count => RETRY_MS_MAX.min(500 << count.min(20)),
        };
        // A replica set that has switched alone cannot stay so.
        let is_split = reports
            .iter()
            .any(|it| it.switched == Some(!workflow.switched));
        let is_due = (workflow.switch_wanted || is_split) && self.age_ms() >= pause_ms;
        (is_due && self.is_copied(reports) && self.obstacle(reports).is_none()).then(|| {
            (
                self.in_phase(Phase::Switching),
                EventKind::WorkflowChanged,
                "is switching".to_owned(),
            )
        })
    }

    fn failed_switch(&self, why: String) -> Decision {
        let message = format!("could not switch, and will try again: {why}");
        let next = Workflow {
            failed_switches: self.workflow.failed_switches.saturating_add(1),
            switch_failure: why,
            ..self.in_phase(Phase::Running)
        };
        (next, EventKind::WorkflowChanged, message)
    }

    fn end_attempt(&self, reports: &[&WorkflowReport]) -> Option<Decision> {
        let has_ended = |it: &&WorkflowReport| {
            it.switched == Some(!self.workflow.switched) || !it.switch_failure.is_empty()
        };
        let failed = reports.iter().find(|it| !it.switch_failure.is_empty())?;
        reports
            .iter()
            .all(has_ended)
            .then(|| self.failed_switch(failed.switch_failure.clone()))
    }

    /// This only releases the routers. If the primary has switched after all, the record follows when it says so.
    fn abandon_switch(&self) -> Option<Decision> {
        if self.workflow.phase != Phase::Switching {
            return None;
        }
        let sets = sets(self.state, self.workflow);
        let sets = sets.iter().filter_map(|it| self.state.replica_sets.get(it));
        let silent_ms = |set: &ReplicaSet| match &set.primary {
            Some(primary) if set.phase == SetPhase::Stable => {
                self.health.silent_ms(primary, self.now)
            }
            // A long failover must not also hold the reads that replicas could serve.
            _ => self.age_ms(),
        };
        let is_silent = sets
            .map(|it| silent_ms(&it.value))
            .any(|it| it > SILENT_SWITCH_MS_MAX);
        (is_silent || self.age_ms() > SWITCH_MS_MAX)
            .then(|| self.failed_switch(records::SILENT_PRIMARY.to_owned()))
    }
}
