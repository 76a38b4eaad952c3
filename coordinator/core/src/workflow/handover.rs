//! Decides the steps of a move. `docs/internals/moves.md` explains why no write is lost.
//!
//! A move switches by one commit to the coordinators' log, which gives the shards to the other replica set once the old
//! primary has stopped their writes and the new one has applied them all. Abandoning the switch changes the same
//! record, so only one of the two commits can happen.

use vt_proto::{
    gtid::GtidSet,
    ids::ReplicaSetName,
    moves::{Method, Move},
    wire::{WorkflowAction as Action, WorkflowReport, WorkflowStep as Step},
    workflow::{Kind, Phase, Workflow, WorkflowState},
};

use super::situation::{Decision, SILENT_PRIMARY, Situation, is_in_doubt};
use crate::log::{checks::refuse, command::RecordValue, refusal::Refusal, state::State};

/// The longest that one switch attempt may hold writes, excluding the time for renaming tables.
const SWITCH_MS_MAX: u64 = 3_000;
/// A safety factor for the old primary's estimate of the table renames, since both primaries may rename, under load.
const RENAME_FACTOR: u64 = 8;

pub(super) fn check_restores(state: &State, moved: &Move) -> Result<(), Refusal> {
    for set in [&moved.from, &moved.to] {
        let mut restores = state.restores.values().map(|it| &it.value);
        if let Some(restore) = restores.find(|it| it.set == *set && it.is_under_way()) {
            return refuse(format!(
                "restore {} of {set} is under way: wait for it",
                restore.id
            ));
        }
    }
    Ok(())
}

/// Refuses an action that is not possible in the current state of a move. Other workflows always pass.
pub(super) fn check_action(workflow: &Workflow, action: Action) -> Result<(), String> {
    if action == Action::Diff && !workflow.switches.is_empty() {
        return Err("has switched at least once, and the copy that it has left behind no longer changes, so there is nothing to compare".to_owned());
    }
    Ok(())
}

/// The state of a move that idles after a switch. The data left behind is brought up to date only on request.
pub(super) fn resting_state(workflow: &Workflow) -> Option<WorkflowState> {
    let is_at_rest = !workflow.switches.is_empty() && !workflow.switch_wanted;
    match (
        is_at_rest && workflow.phase == Phase::Running,
        workflow.switched,
    ) {
        (true, true) => Some(WorkflowState::Switched),
        (true, false) => Some(WorkflowState::SwitchedBack),
        (false, _) => None,
    }
}

/// The records of a move's source and target replica set. Rewriting them unchanged gives their agents a newer
/// generation, even if a set holds no shards.
pub(super) fn both_sets(state: &State, moved: &Move) -> Vec<RecordValue> {
    let sets = [&moved.from, &moved.to].map(|it| state.replica_sets.get(it));
    let sets = sets.into_iter().flatten();
    Vec::from_iter(sets.map(|it| RecordValue::ReplicaSet(it.value.clone())))
}

impl Situation<'_> {
    pub(super) fn decide_handover(&self, moved: &Move) -> Option<Decision> {
        let workflow = self.workflow;
        let (home, other) = moved.sides(workflow.switched);
        let (giver, taker) = (self.report(home), self.report(other));
        let reports = Vec::from_iter(giver.into_iter().chain(taker));
        if let Some(stopped) = self
            .stop_for_lost_switch()
            .or_else(|| self.failed_verification(&reports))
        {
            return Some(stopped);
        }
        if workflow.phase == Phase::Cleaning {
            // A set without tablets counts as cleaned up: an operator may have deleted them after a failed clone.
            let is_clean = |report: Option<&WorkflowReport>, set| match report {
                Some(report) => report.step() == Step::Cleaned,
                None => self.state.tablets_of(set).next().is_none(),
            };
            return (is_clean(giver, home) && is_clean(taker, other)).then(|| self.finished());
        }
        let mut errors = reports.iter().filter(|it| !it.error.is_empty());
        if let Some(report) = errors.next().filter(|_| workflow.error.is_none()) {
            return Some(self.stopped(report.error.clone()));
        }
        if workflow.phase == Phase::Switching {
            return self.end_handover(moved, giver, taker);
        }
        if is_in_doubt(workflow) && giver.is_some_and(|it| it.step() == Step::Following) {
            let message = format!("has made the shards writable again on {home}");
            return Some(self.end_doubt("the old primary was silent for a while", &message));
        }
        if workflow.error.is_some() || reports.len() < 2 {
            return None;
        }
        match self.disk_problem() {
            Some(problem) => Some(self.stopped(problem)),
            None => self.begin_handover(moved, &reports, taker?),
        }
    }

    /// Begins a move's switch, and records the GTID set at which the target has all copied rows. For the first switch
    /// of a move by clone, that GTID set is already recorded.
    fn begin_handover(
        &self,
        moved: &Move,
        reports: &[&WorkflowReport],
        taker: &WorkflowReport,
    ) -> Option<Decision> {
        let mut decision = self.begin_switch(reports)?;
        if moved.method != Method::Clone || !self.workflow.switches.is_empty() {
            let complete_at = taker.opened_at.parse().unwrap_or_default();
            decision.0.kind = Kind::from(Move {
                clone_gtids: moved.clone_gtids.union(&complete_at),
                ..moved.clone()
            });
        }
        Some(decision)
    }

    fn end_handover(
        &self,
        moved: &Move,
        giver: Option<&WorkflowReport>,
        taker: Option<&WorkflowReport>,
    ) -> Option<Decision> {
        let set = |text: &str| text.parse::<GtidSet>().ok().filter(|it| !it.is_empty());
        let closed_at = giver.and_then(|it| set(&it.closed_at));
        let arrived = taker.and_then(|it| set(&it.applied).zip(set(&it.opened_at)));
        if let Some((closed_at, (applied, opened_at))) = closed_at.as_ref().zip(arrived)
            && applied.contains(closed_at)
        {
            return Some(self.handover(moved, closed_at, &opened_at));
        }
        if let Some(failed) = giver.filter(|it| !it.switch_failure.is_empty()) {
            return Some(self.failed_switch(failed.switch_failure.clone()));
        }
        let rename_ms = giver.and_then(|it| it.remaining_ms).unwrap_or(0);
        (self.age_ms().saturating_sub(SWITCH_MS_MAX) > rename_ms.saturating_mul(RENAME_FACTOR))
            .then(|| {
                self.failed_switch(match closed_at {
                    None => SILENT_PRIMARY.to_owned(),
                    Some(_) => "the last changes were not applied in time".to_owned(),
                })
            })
    }

    fn handover(&self, moved: &Move, closed_at: &GtidSet, opened_at: &GtidSet) -> Decision {
        let (from, to) = moved.sides(self.workflow.switched);
        let count = |set: &ReplicaSetName| {
            let shards = self.state.shards_in(&self.workflow.keyspace);
            shards.filter(|it| it.value.replica_set == *set).count()
        };
        let (mut next, kind, _) = self.follow_switch(&closed_at.to_string());
        if let Some(switch) = next.switches.last_mut() {
            switch.opened_at = opened_at.to_string();
            switch.are_first = count(to) == 0;
            switch.are_last = count(from) == moved.ranges.len();
        }
        // Row comparisons requested before the move's switch were for the opposite direction, so they are reset.
        next.diff = 0;
        let message = format!(
            "has moved its data from {from} to {to}, after {} ms",
            self.age_ms()
        );
        (next, kind, message)
    }
}
