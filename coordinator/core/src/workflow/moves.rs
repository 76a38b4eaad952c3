//! Decides the steps of a move of shards. `docs/internals/moves.md` explains why no write is lost.
//!
//! The commit point of a switch is here. One commit gives the shards to the other replica set, once the old primary has
//! closed them and the new one has applied everything before that. The commit that gives up instead changes the
//! same record, so only one of the two can happen.

use vt_proto::{
    audit::EventKind,
    gtid::GtidSet,
    ids::ReplicaSetName,
    moves::{CloneStage, Method, Move},
    report::{Report, ThreadState},
    topology::Phase as SetPhase,
    wire::{WorkflowReport, WorkflowStep as Step},
    workflow::{Kind, Phase, Switch, Workflow},
};

use super::{Decision, LAG_MS_MAX, Situation, is_in_doubt, records::SILENT_PRIMARY};
use crate::log::{command::RecordKey, state::State};

/// Writes wait at most so long for one attempt to switch, besides the time for renaming tables.
const SWITCH_MS_MAX: u64 = 3_000;
/// The old primary estimates that time for one idle server. Both may have to rename, under load.
const RENAME_FACTOR: u64 = 8;
/// By then the old primary has reported everything that the clones have, unless a failover has discarded some of it.
const DETACH_MS_MAX: u64 = 5_000;

/// Why the old copy of moved shards must stay: the old replica set has a verified backup, and the new one has none yet.
pub fn awaited_backup(state: &State, workflow: &Workflow) -> Option<String> {
    let moved = workflow
        .as_move()
        .filter(|it| workflow.switched && it.is_of_shards())?;
    let rules = &state.backup_policies.get(&moved.to)?.value.rules;
    let has_backup = |set: &ReplicaSetName| {
        let mut all = state.backups.values().map(|it| &it.value);
        all.any(|it| it.set == *set && it.is_proven())
    };
    let is_backed_up = rules.archive || rules.every_ms.is_some();
    (is_backed_up && has_backup(&moved.from) && !has_backup(&moved.to)).then(|| {
        format!(
            "{} has no verified backup yet; see `vtctl backup list`",
            moved.to
        )
    })
}

impl<'a> Situation<'a> {
    pub(super) fn move_decision(&self, moved: &Move) -> Option<Decision> {
        let workflow = self.workflow;
        match moved.clone_stage {
            CloneStage::Replicating => return self.end_replication(moved),
            CloneStage::Detaching => return self.end_clone(moved),
            CloneStage::None => {}
        }
        let (home, other) = moved.sides(workflow.switched);
        let (giver, taker) = (self.report(home), self.report(other));
        let reports = Vec::from_iter(giver.into_iter().chain(taker));
        if let Some(stopped) = self.failed_verification(&reports) {
            return Some(stopped);
        }
        if workflow.phase == Phase::Cleaning {
            // An operator may have deleted the tablets of a clone that cannot succeed.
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
            let next = Workflow {
                switch_failure: "the old primary was silent for a while".to_owned(),
                ..workflow.clone()
            };
            let message = format!("has made the shards writable again on {home}");
            return Some((next, EventKind::WorkflowChanged, message));
        }
        if workflow.error.is_some() || reports.len() < 2 {
            return None;
        }
        match self.disk_problem() {
            Some(problem) => Some(self.stopped(problem)),
            None => self.begin_handover(moved, &reports, taker?),
        }
    }

    /// Also notes since when the taker's copy is complete. A new clone's position says that already.
    fn begin_handover(
        &self,
        moved: &Move,
        reports: &[&WorkflowReport],
        taker: &WorkflowReport,
    ) -> Option<Decision> {
        let mut decision = self.begin_switch(reports)?;
        if moved.method != Method::Clone || !self.workflow.switches.is_empty() {
            let complete_at = taker.opened_at.parse().unwrap_or_default();
            decision.0.kind = Kind::MoveShards(Move {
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
            *switch = Switch {
                opened_at: opened_at.to_string(),
                are_first: count(to) == 0,
                are_last: count(from) == moved.ranges.len(),
                ..switch.clone()
            };
        }
        // Comparisons that were asked for were about the other direction.
        next.diff = 0;
        let message = format!(
            "has moved its data from {from} to {to}, after {} ms",
            self.age_ms()
        );
        (next, kind, message)
    }

    fn in_stage(&self, moved: Move, message: &str) -> Decision {
        let next = Workflow {
            kind: Kind::MoveShards(moved),
            ..self.workflow.clone()
        };
        (next, EventKind::WorkflowChanged, message.to_owned())
    }

    /// The reports of the new tablets about their present orders, or what keeps one from giving it.
    fn clones(&self, moved: &Move) -> Result<Vec<&'a Report>, String> {
        let since = self
            .state
            .revision_of(&RecordKey::Workflow(self.workflow.id));
        let tablets = self.state.tablets_of(&moved.to).map(|it| &it.value.alias);
        let report = |alias| match self.health.answer(alias, self.now) {
            Some(report) if report.generation.0 >= since.0 => Ok(report),
            Some(_) => Err(format!("{alias} is cloning {}", moved.from)),
            None => Err(format!(
                "{alias} does not report: start its agent, or remove it with `vtctl tablet delete`"
            )),
        };
        tablets.map(report).collect()
    }

    /// Why the new tablets must go on replicating. One that is behind could lack what another has only in its clone, and
    /// in no binary log.
    pub(super) fn clone_obstacle(&self, moved: &Move) -> Option<String> {
        let obstacle = |report: &&Report| {
            let alias = &report.tablet.alias;
            let has_base = report
                .gtid
                .as_ref()
                .is_some_and(|it| it.executed.contains(&moved.clone_gtids));
            let is_level = report.replication.as_ref().is_some_and(|it| {
                [it.io, it.sql] == [ThreadState::On; 2]
                    && it.lag_ms.is_some_and(|lag| lag < LAG_MS_MAX)
            });
            match &report.blocked {
                Some(why) => Some(format!("{alias}: {why}")),
                None if !has_base || report.awaits_copy => {
                    Some(format!("{alias} is cloning {}", moved.from))
                }
                None => (!is_level || report.amnesiac)
                    .then(|| format!("{alias} is catching up with {}", moved.from)),
            }
        };
        self.clones(moved)
            .map_or_else(Some, |all| all.iter().find_map(obstacle))
    }

    /// A cancelled move waits for this too: tablets with different data could not choose a primary.
    fn end_replication(&self, moved: &Move) -> Option<Decision> {
        let has_tablets = self.state.tablets_of(&moved.to).next().is_some();
        let clone_stage = match (has_tablets, self.workflow.phase) {
            (true, _) if self.clone_obstacle(moved).is_none() => CloneStage::Detaching,
            (false, Phase::Cleaning) => CloneStage::None,
            _ => return None,
        };
        Some(self.in_stage(
            Move {
                clone_stage,
                ..moved.clone()
            },
            "stops replicating to the new tablets",
        ))
    }

    fn end_clone(&self, moved: &Move) -> Option<Decision> {
        let again = Move {
            clone_stage: CloneStage::Replicating,
            ..moved.clone()
        };
        match self.detached_at(moved) {
            Some(clone_gtids) => {
                let done = Move {
                    clone_stage: CloneStage::None,
                    clone_gtids,
                    ..again
                };
                Some(self.in_stage(done, "has cloned the old replica set"))
            }
            None => (self.age_ms() > DETACH_MS_MAX)
                .then(|| self.in_stage(again, "replicates to the new tablets again")),
        }
    }

    /// All that the new tablets have, once they have stopped and the old primary has committed it. They acknowledge
    /// nothing, so they may have received transactions that a failover discards.
    fn detached_at(&self, moved: &Move) -> Option<GtidSet> {
        let mut all = GtidSet::new();
        for report in self.clones(moved).ok()? {
            let (gtid, replication) = (report.gtid.as_ref()?, report.replication.as_ref());
            let has_stopped = replication.is_none_or(|it| it.io == ThreadState::Off);
            let has_applied = gtid
                .executed
                .contains(&gtid.received.union(&moved.clone_gtids));
            if !has_stopped || !has_applied || report.awaits_copy {
                return None;
            }
            all = all.union(&gtid.executed);
        }
        let source = &self.state.replica_sets.get(&moved.from)?.value;
        let primary = self.health.answer(source.primary.as_ref()?, self.now)?;
        let is_open = source.phase == SetPhase::Stable && primary.serving == Some(source.epoch);
        let is_kept = primary.gtid.as_ref()?.executed.contains(&all);
        (is_open && is_kept && !all.is_empty()).then_some(all)
    }
}
