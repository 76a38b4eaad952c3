//! Moves shards to another replica set, by a copy of their rows or by a clone. `docs/internals/moves.md` describes both.

use std::collections::BTreeSet;

use vt_proto::{
    atomic_commit::MYSQL_VERSION_MIN,
    backups::BackupPolicy,
    epoch::Epoch,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    moves::{CloneStage, Method, Move},
    report::DONOR_IS_BUSY,
    report::{Report, ThreadState},
    text::{bytes_text, version_text},
    topology::{FinishedEpoch, ReplicaSet, Shard},
    wire::{WorkflowAction as Action, WorkflowCheckResult as Checked, WorkflowRoute},
    workflow::{Kind, Phase, Workflow, WorkflowState},
};

use super::WorkflowKind;
use crate::health::Health;
use crate::log::checks::{a_home, list, refuse};
use crate::log::command::{RecordKey, RecordValue};
use crate::log::{moves, refusal::Refusal, state::State};
use crate::workflow::handover;
use crate::workflow::layouts::{self, Layout, Switched};
use crate::workflow::situation::{Decision, LAG_MS_MAX, Situation, changed, lacks_room};

/// How long to wait for the old primary to report all transactions that the cloned tablets have. After that, a failover
/// is assumed to have discarded some, and the cloned tablets replicate again.
const DETACH_MS_MAX: u64 = 5_000;

pub struct MoveShards<'a>(pub &'a Move);

impl WorkflowKind for MoveShards<'_> {
    /// Replaces the ranges of a request by the shards that they cover, and finds their replica set.
    fn accept(&self, state: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal> {
        let mut moved = self.0.clone();
        let to = &a_home(state, Some(&moved.to))?.value.name;
        let mut shards = layouts::shards_within(state, keyspace, &moved.ranges)?;
        shards.retain(|it| it.replica_set != *to);
        let homes = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
        moved.from = match (homes.first(), homes.len()) {
            (Some(home), 1) => a_home(state, Some(home))?.value.name.clone(),
            (None, _) => return refuse(format!("these shards are on {to} already")),
            _ => {
                return refuse(format!(
                    "these shards are on {}: move those of one replica set at a time",
                    list(homes.iter())
                ));
            }
        };
        moved.ranges = shards.iter().map(|it| it.range.clone()).collect();
        (moved.clone_stage, moved.clone_gtids, moved.tables) = Default::default();
        handover::check_restores(state, &moved)?;
        Ok(Kind::MoveShards(moved))
    }

    fn judge(
        &self,
        state: &State,
        health: &Health,
        keyspace: &KeyspaceName,
        checked: &mut Checked,
        target: &Checked,
    ) {
        let (moved, to) = (self.0, &self.0.to);
        let (from, bytes) = (&moved.from, checked.server_bytes);
        let obstacle = against_clone(state, health, moved).or_else(|| {
            if !target.is_server_empty {
                return Some(format!("{to} has schemas that a clone would replace"));
            }
            // A clone is not written to the binary log, so it needs half the room of a copy.
            lacks_room(state, health, to, bytes / 2)?;
            let size = bytes_text(bytes);
            Some(format!(
                "the tablets of {to} have no room for all {size} of {from}"
            ))
        });
        let (problems, notes) = (&mut checked.problems, &mut checked.warnings);
        let method = match (moved.method, obstacle) {
            (Method::Copy, _) => Method::Copy,
            (_, None) => Method::Clone,
            (Method::Clone, Some(why)) => {
                problems.push(format!("no clone is possible, because {why}"));
                Method::Clone
            }
            (Method::Automatic, Some(why)) => {
                notes.push(format!(
                    "the rows are copied, which is slower than a clone, because {why}"
                ));
                Method::Copy
            }
        };
        notes.extend(warnings(state, health, keyspace, moved));
        checked.set_move_method(method);
    }

    /// Completes the record of a new move. For a clone, returns the target replica set's record without a primary.
    fn begin(&self, situation: Situation<'_>) -> Result<(Workflow, Option<ReplicaSet>), Refusal> {
        let (moved, state, health) = (self.0, situation.state, situation.health);
        if moved.method != Method::Clone {
            let mut new = situation.workflow.clone();
            new.kind = Kind::MoveShards(Move {
                method: Method::Copy,
                ..moved.clone()
            });
            return Ok((new, None));
        }
        if let Some(why) = against_clone(state, health, moved) {
            return refuse(format!("no clone is possible, because {why}"));
        }
        let open = |name: &ReplicaSetName| {
            let set = &state.replica_sets.get(name)?.value;
            let position = situation.open_primary(name)?.gtid.as_ref()?;
            Some((set, set.primary.as_ref()?, &position.executed))
        };
        let Some(((_, _, base), (set, primary, _))) = open(&moved.from).zip(open(&moved.to)) else {
            return refuse(format!(
                "{} or {} is changing its primary: try again",
                moved.from, moved.to
            ));
        };
        let mut new = situation.in_stage(moved, CloneStage::Replicating, base);
        // A clone copies the data files themselves, so its rows are compared only on request.
        new.diff = 0;
        let promised = reports(state, health, &set.name).map(|it| it.promised);
        let closed = ReplicaSet {
            epoch: promised.fold(set.epoch, Epoch::max).next(),
            history: vec![FinishedEpoch {
                epoch: set.epoch,
                primary: primary.clone(),
                kept: base.clone(),
            }],
            ..ReplicaSet::forming(set.name.clone(), set.durability)
        };
        Ok((new, Some(closed)))
    }

    fn check_action(&self, situation: Situation<'_>, action: Action) -> Result<(), String> {
        match awaited_backup(situation.state, situation.workflow) {
            Some(why) if action == Action::Complete => {
                Err(format!("cannot drop the old copy, because {why}"))
            }
            _ => handover::check_action(situation.workflow, action),
        }
    }

    fn decide(&self, situation: Situation<'_>) -> Option<Decision> {
        match self.0.clone_stage {
            CloneStage::Replicating => situation.end_replication(self.0),
            CloneStage::Detaching => situation.end_clone(self.0),
            CloneStage::None => situation.decide_handover(self.0),
        }
    }

    fn status(&self, situation: Situation<'_>) -> Option<(WorkflowState, String)> {
        let (state, waits_for) = match self.0.clone_stage {
            CloneStage::Replicating => (WorkflowState::Cloning, situation.clone_obstacle(self.0)),
            CloneStage::Detaching => (WorkflowState::Cloning, None),
            CloneStage::None => (
                handover::resting_state(situation.workflow)?,
                awaited_backup(situation.state, situation.workflow),
            ),
        };
        Some((state, waits_for.unwrap_or_default()))
    }

    fn schemas(&self, workflow: &Workflow) -> Option<Vec<String>> {
        Some(self.0.schemas(&workflow.keyspace))
    }

    /// Assigns the moved shards to the set now serving them. If it has no backup policy, it inherits the other's.
    fn records(&self, state: &State, next: &Workflow) -> Vec<RecordValue> {
        let (home, other) = self.0.sides(next.switched);
        let shards = state.shards_in(&next.keyspace).map(|it| &it.value);
        let arriving =
            shards.filter(|it| it.replica_set != *home && self.0.ranges.contains(&it.range));
        let mut written = Vec::from_iter(arriving.map(|it| {
            RecordValue::Shard(Shard {
                replica_set: home.clone(),
                ..it.clone()
            })
        }));
        let policy = |set| state.backup_policies.get(set).map(|it| &it.value);
        if let (Some(policy), None, false) = (policy(other), policy(home), written.is_empty())
            && state.stores.contains_key(&policy.store)
        {
            let (set, store) = (home.clone(), policy.store.clone());
            let new = BackupPolicy::new(set, store, policy.rules.clone(), next.changed_ms);
            written.push(RecordValue::BackupPolicy(new));
        }
        written.extend(handover::both_sets(state, self.0));
        written
    }

    fn undo<'a>(&self, it: &Switched<'a>, layout: &mut Layout<'a>) {
        let shards = layout.shards.iter_mut();
        for shard in shards.filter(|it| self.0.ranges.contains(&it.range)) {
            shard.replica_set = self.0.sides(it.switch.forward).1.clone();
        }
    }

    fn routes(&self, state: &State, workflow: &Workflow) -> Vec<WorkflowRoute> {
        let moves_all = self.0.ranges.len() == state.shards_in(&workflow.keyspace).count();
        let route = layouts::route(workflow);
        vec![WorkflowRoute {
            holds: route.holds && moves_all,
            holds_moving: route.holds && !moves_all,
            moving_schemas: self.0.schemas(&workflow.keyspace),
            ..route
        }]
    }
}

fn reports<'a>(
    state: &'a State,
    health: &'a Health,
    set: &'a ReplicaSetName,
) -> impl Iterator<Item = &'a Report> {
    state
        .tablets_of(set)
        .filter_map(|it| Some(&health.get(&it.value.alias)?.report))
}

/// The reason, if any, why the target replica set's tablets cannot be replaced by clones.
fn against_clone(state: &State, health: &Health, moved: &Move) -> Option<String> {
    let Move { from, to, .. } = moved;
    let is_in_move = moves::unfinished(state).any(|(_, it)| it.from == *to || it.to == *to);
    if state.shards_of(to).next().is_some() || is_in_move {
        return Some(format!("{to} has shards already"));
    }
    if state.backup_policies.contains_key(to) {
        return Some(format!("{to} has backups of its own"));
    }
    let both = || reports(state, health, from).chain(reports(state, health, to));
    let versions = BTreeSet::from_iter(both().filter_map(|it| it.mysql_version));
    if versions.len() > 1 {
        let versions = list(versions.into_iter().map(version_text));
        return Some(format!(
            "the tablets run different versions of MySQL ({versions})"
        ));
    }
    let table = both().find_map(|it| it.not_copied.first())?;
    Some(format!("a clone would leave {table} empty"))
}

/// Warnings about what applications lose when their tables are no longer on one server.
fn warnings(state: &State, health: &Health, keyspace: &KeyspaceName, moved: &Move) -> Vec<String> {
    let mut found = Vec::new();
    let count = state.shards_in(keyspace).count();
    let others = state.shards_of(&moved.from).map(|it| &it.value.keyspace);
    let others = BTreeSet::from_iter(
        others.filter(|it| *it != keyspace && state.shards_in(it).count() == 1),
    );
    if count == 1 && !others.is_empty() {
        found.push(format!(
            "a statement or transaction that uses both {keyspace} and an unsharded keyspace on {} will fail with error 9010; these keyspaces stay there: {}",
            moved.from,
            list(others.iter().take(10))
        ));
    }
    let mut both = reports(state, health, &moved.from).chain(reports(state, health, &moved.to));
    if count > moved.ranges.len()
        && both.any(|it| it.mysql_version.is_some_and(|it| it < MYSQL_VERSION_MIN))
    {
        found.push(format!(
            "a transaction that writes to both {} and {} will not commit atomically, because that needs MySQL 8.4 or newer",
            moved.from, moved.to
        ));
    }
    found
}

/// Why the old copy of moved shards must stay: the old replica set has a verified backup, and the new one has none yet.
fn awaited_backup(state: &State, workflow: &Workflow) -> Option<String> {
    let moved = workflow.as_move().filter(|_| workflow.switched)?;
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

/// The steps of a move by clone, which run before the steps that all moves share.
impl<'a> Situation<'a> {
    fn in_stage(&self, moved: &Move, clone_stage: CloneStage, gtids: &GtidSet) -> Workflow {
        let mut next = self.workflow.clone();
        next.kind = Kind::MoveShards(Move {
            clone_stage,
            clone_gtids: gtids.clone(),
            ..moved.clone()
        });
        next
    }

    /// The target tablets' reports for their current desired states, or the reason why a report is missing.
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

    /// The reason, if any, why the new tablets must keep replicating. A lagging one could lack transactions that
    /// another has only from its clone, and in no binary log.
    fn clone_obstacle(&self, moved: &Move) -> Option<String> {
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
                Some(why) if why.contains(DONOR_IS_BUSY) => Some(format!(
                    "{alias} waits for its turn to clone {}",
                    moved.from
                )),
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

    /// Detaches the new tablets once they have caught up. A cancelled move waits too: tablets with different data could
    /// not choose a primary.
    fn end_replication(&self, moved: &Move) -> Option<Decision> {
        let has_tablets = self.state.tablets_of(&moved.to).next().is_some();
        let clone_stage = match (has_tablets, self.workflow.phase) {
            (true, _) if self.clone_obstacle(moved).is_none() => CloneStage::Detaching,
            (false, Phase::Cleaning) => CloneStage::None,
            _ => return None,
        };
        let next = self.in_stage(moved, clone_stage, &moved.clone_gtids);
        Some(changed(next, "stops replicating to the new tablets"))
    }

    fn end_clone(&self, moved: &Move) -> Option<Decision> {
        if let Some(gtids) = self.detached_at(moved) {
            let done = self.in_stage(moved, CloneStage::None, &gtids);
            return Some(changed(done, "has cloned the old replica set"));
        }
        (self.age_ms() > DETACH_MS_MAX).then(|| {
            let again = self.in_stage(moved, CloneStage::Replicating, &moved.clone_gtids);
            changed(again, "replicates to the new tablets again")
        })
    }

    /// The combined GTID set of the new tablets, once they have stopped and the old primary has committed all of it.
    /// They are not ackers, so they may have received transactions that a failover discards.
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
        let kept = &self.open_primary(&moved.from)?.gtid.as_ref()?.executed;
        (kept.contains(&all) && !all.is_empty()).then_some(all)
    }
}
