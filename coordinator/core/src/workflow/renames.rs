//! The steps of a workflow that copies within one server.
//!
//! Its switch takes effect with the RENAME TABLE on the primary; the workflow's record only follows the primary's
//! report. So even a delayed decision of a leader cannot route writes to tables that are no longer in use.

use vt_proto::{
    topology::{Phase as SetPhase, ReplicaSet},
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::Phase,
};

use super::situation::{Decision, SILENT_PRIMARY, Situation, changed, is_in_doubt, sets};

/// Routers stop holding statements once the primary's agent is silent this long, or after `SWITCH_MS_MAX`.
const SILENT_SWITCH_MS_MAX: u64 = 3_000;
const SWITCH_MS_MAX: u64 = 60_000;

impl Situation<'_> {
    /// The next step of a workflow that switches by RENAME TABLE. `way_back_end` says why it can no longer be reverted.
    pub(super) fn decide_rename(
        &self,
        way_back_end: impl Fn(&[&WorkflowReport]) -> Option<&'static str>,
    ) -> Option<Decision> {
        let workflow = self.workflow;
        let reports = self.reports().filter(|it| !it.is_empty());
        let Some(reports) = reports.filter(|_| !workflow.is_finished()) else {
            return self.abandon_switch();
        };
        let are_all = |switched| reports.iter().all(|it| it.switched == Some(switched));
        if are_all(!workflow.switched) {
            return Some(self.follow_switch(&reports[0].switch_gtid));
        }
        if let Some(stopped) = self.failed_verification(&reports) {
            return Some(stopped);
        }
        if workflow.phase == Phase::Cleaning {
            let is_clean = reports.iter().all(|it| it.step() == Step::Cleaned);
            return is_clean.then(|| self.finished());
        }
        let is_whole = are_all(workflow.switched);
        if is_whole && is_in_doubt(workflow) && workflow.phase == Phase::Running {
            let message = "has not switched while its primary was silent";
            return Some(self.end_doubt("the primary was silent for a while", message));
        }
        if let Some(why) = way_back_end(&reports).filter(|_| is_whole) {
            let mut next = self.in_phase(Phase::Cleaning);
            next.force = false;
            return Some(changed(next, &format!("is being completed, because {why}")));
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

    /// Abandons a workflow's switch that timed out, so that routers stop holding statements. If the primary later
    /// reports that it did switch, the workflow's record is updated.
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
            // In a failover, time counts from the switch's start, so routers stop holding reads that replicas can
            // serve.
            _ => self.age_ms(),
        };
        let is_silent = sets
            .map(|it| silent_ms(&it.value))
            .any(|it| it > SILENT_SWITCH_MS_MAX);
        (is_silent || self.age_ms() > SWITCH_MS_MAX)
            .then(|| self.failed_switch(SILENT_PRIMARY.to_owned()))
    }
}
