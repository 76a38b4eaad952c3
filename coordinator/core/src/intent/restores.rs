//! Operators' restore requests. A restore never overwrites data: tables go into a new keyspace, and tablets move their
//! data aside.

mod split;

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    backups::{Restore, RestoreKind, RestorePoint, RestoreState, SideCopy},
    epoch::Epoch,
    gtid::GtidSet,
    ids::KeyspaceName,
    ids::{ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    moves::Handover,
    topology::{Keyspace, Shard, TabletKind, VschemaTable},
    workflow::{Phase as WorkflowPhase, VschemaParts, Workflow},
};

pub use self::split::split_by_restore;
use super::{backups::Desk, known_keyspace, list, missing, refuse};
use crate::{
    backup::{self, Commit, Scene, calendar},
    failover::restored,
    log::{command::RecordValue, moves, refusal::Refusal, state::State},
    workflow,
};

/// What is to be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    Side(SideCopy),
    Tablet(TabletAlias),
    ReplicaSet(ReplicaSetName),
}

/// An operator's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    pub what: What,
    /// Tablets that have data may set them aside.
    pub replace: bool,
    /// Tablets that do not answer are deleted.
    pub accept_loss: bool,
}

/// What the leader has looked up for a request.
#[derive(Clone, Debug, Default)]
pub struct Planned {
    pub points: BTreeMap<ReplicaSetName, RestorePoint>,
    /// The highest epoch in the store; the records may be older.
    pub newest_epoch: Epoch,
    /// The parts of the new keyspace's vschema, by table.
    pub vschema: Vec<(String, String)>,
}

impl Planned {
    /// The keyspace's layout at the restored point, if a workflow has changed it since.
    pub fn layout<'a>(
        &self,
        state: &'a State,
        keyspace: &KeyspaceName,
    ) -> Option<(&'a Workflow, Vec<KeyRange>, &'a VschemaParts)> {
        // Only a keyspace on one replica set has had another layout.
        let shards = self.shards(state, keyspace).ok()?;
        let point = self.points.get(&shards.first()?.replica_set)?;
        // A workflow's GTID is unknown to a replica set that got the shards by a copy of their rows.
        let mut executed = point.gtid.clone();
        for handover in moves::handovers(state, keyspace) {
            let arrived = self.points.get(&handover.to);
            if arrived.is_some_and(|it| it.gtid.contains(&handover.opened_at))
                || executed.contains(&handover.opened_at)
            {
                executed = executed.union(&handover.closed_at);
            }
        }
        workflow::layout_at(state, keyspace, &executed)
    }

    /// The keyspace's shards, on the replica sets that had them at the restored points.
    fn shards(&self, state: &State, keyspace: &KeyspaceName) -> Result<Vec<Shard>, Refusal> {
        let has = |set: &ReplicaSetName, wanted: &GtidSet| {
            self.points.get(set).map(|it| it.gtid.contains(wanted))
        };
        let all = moves::handovers(state, keyspace);
        // Without a point at either end, a handover is past if a later one is.
        let is_past = |it: &&Handover| has(&it.to, &it.opened_at).unwrap_or(false);
        let past = all.iter().rfind(is_past).map_or(0, |it| it.number);
        let shards = moves::shards_before(state, keyspace, |it| it.number > past);
        // The old copy is dropped some time after a switch.
        let is_stale = |it: &Handover| {
            it.number > past
                && !self.points.contains_key(&it.to)
                && has(&it.from, &it.closed_at) == Some(true)
        };
        match shards {
            Some(shards) if all.is_empty() => Ok(shards),
            Some(shards)
                if shards
                    .iter()
                    .all(|it| self.points.contains_key(&it.replica_set))
                    && !all.iter().any(is_stale) =>
            {
                Ok(shards)
            }
            _ => refuse(format!(
                "the shards of {keyspace} were on other replica sets at that point: name a time, and not the very second of a move's switch"
            )),
        }
    }

    /// Routing follows restored tables to another layout only while their workflow runs.
    fn check_layouts(&self, state: &State, set: &ReplicaSetName) -> Result<(), Refusal> {
        let Some(point) = self.points.get(set) else {
            return Ok(());
        };
        let keyspaces = BTreeSet::from_iter(state.shards_of(set).map(|it| &it.value.keyspace));
        for keyspace in &keyspaces {
            let arrivals = moves::handovers(state, keyspace);
            if arrivals
                .iter()
                .any(|it| it.to == *set && !point.gtid.contains(&it.opened_at))
            {
                return refuse(format!(
                    "shards of {keyspace} moved to {set} after that point: choose a later one, or use `vtctl restore keyspace {keyspace} --as NAME`"
                ));
            }
        }
        let mut past = keyspaces.iter().filter_map(|keyspace| {
            let arrivals = moves::handovers(state, keyspace).into_iter();
            let executed = arrivals.fold(point.gtid.clone(), |all, it| all.union(&it.closed_at));
            workflow::layout_at(state, keyspace, &executed)
        });
        match past.find(|(workflow, ..)| workflow.phase != WorkflowPhase::Running) {
            Some((Workflow { keyspace, .. }, ..)) => refuse(format!(
                "keyspace {keyspace} had other shards at that point: choose a later one, or use `vtctl restore keyspace {keyspace} --as NAME`"
            )),
            None => Ok(()),
        }
    }
}

impl<'a> Desk<'a> {
    /// The shards of a keyspace that is to be restored, on the replica sets that had them at this time. Without one: now.
    pub fn shards_at(&self, wish: &Wish, time_ms: Option<u64>) -> Result<Vec<Shard>, Refusal> {
        let What::Side(SideCopy { keyspace, .. }) = &wish.what else {
            return Ok(Vec::new());
        };
        known_keyspace(self.state, keyspace)?;
        let is_later = |it: &Handover| time_ms.is_some_and(|time_ms| it.time_ms > time_ms);
        moves::shards_before(self.state, keyspace, is_later).ok_or_else(|| {
            Refusal::invalid(format!(
                "keyspace {keyspace} was on several replica sets at that time, and has been resharded since: choose a later time"
            ))
        })
    }

    /// The replica sets that a restore concerns, each with the tablets that get new data; or why it cannot begin.
    /// `shards` are those of [`Self::shards_at`].
    pub fn check_restore(
        &self,
        wish: &Wish,
        shards: &[Shard],
    ) -> Result<Vec<(Scene<'a>, Vec<TabletAlias>)>, Refusal> {
        let sets = match &wish.what {
            What::Side(side) => {
                self.check_side(side)?;
                Vec::from_iter(BTreeSet::from_iter(
                    shards.iter().map(|it| it.replica_set.clone()),
                ))
            }
            What::ReplicaSet(set) => {
                let mut all = moves::unfinished(self.state);
                if let Some((workflow, _)) = all.find(|(_, it)| it.from == *set || it.to == *set) {
                    return refuse(format!(
                        "workflow {} moves shards to or from {set}: complete or cancel it first, or use `vtctl restore keyspace`",
                        workflow.name()
                    ));
                }
                vec![set.clone()]
            }
            What::Tablet(alias) => match self.state.tablets.get(alias) {
                Some(tablet) => vec![tablet.value.replica_set.clone()],
                None => return missing(format!("there is no tablet {alias}")),
            },
        };
        let check = |set| {
            let scene = self.scene(set)?;
            if let Some(other) = scene.restores().find(|it| it.is_under_way()) {
                return refuse(format!(
                    "restore {0} of {set} is under way: wait for it, or run `vtctl restore cancel {0}`",
                    other.id
                ));
            }
            Ok((scene, targets(&scene, wish).map_err(Refusal::invalid)?))
        };
        sets.iter().map(check).collect()
    }

    /// The new keyspace must not exist, unless the last restore into it has failed.
    fn check_side(&self, side: &SideCopy) -> Result<(), Refusal> {
        let restores = self.state.restores.values().map(|it| &it.value);
        let into: Vec<&Restore> = restores
            .filter(|it| it.side.as_ref().is_some_and(|it| it.into == side.into))
            .collect();
        let is_retry = !into.is_empty()
            && into.iter().all(|it| {
                it.state == RestoreState::Failed
                    && it
                        .side
                        .as_ref()
                        .is_some_and(|it| it.keyspace == side.keyspace)
            });
        if self.state.keyspaces.contains_key(&side.into) && !is_retry {
            let reason = format!(
                "keyspace {} exists already, and a restore never writes over data: give --as a new name",
                side.into
            );
            return Err(Refusal::Exists { reason });
        }
        Ok(())
    }

    pub fn start_restore(&self, wish: &Wish, planned: &Planned) -> Result<Commit, Refusal> {
        let now_ms = self.now.unix_ms;
        let id = calendar::free_id("restore", now_ms, |id| {
            self.state.restores.keys().any(|it| it.1 == id)
        });
        let (kind, side, what) = match &wish.what {
            What::Side(it) => (
                RestoreKind::Keyspace,
                Some(it),
                format!("keyspace {} as {}", it.keyspace, it.into),
            ),
            What::Tablet(alias) => (RestoreKind::Tablet, None, format!("tablet {alias}")),
            What::ReplicaSet(set) => (RestoreKind::ReplicaSet, None, format!("replica set {set}")),
        };
        let shards = side.map_or(Ok(Vec::new()), |it| {
            planned.shards(self.state, &it.keyspace)
        })?;
        let mut commit = side
            .map(|side| self.side_keyspace(side, planned, shards.clone()))
            .unwrap_or_default();
        for (scene, workers) in self.check_restore(wish, &shards)? {
            let set = &scene.set.name;
            let Some(point) = planned.points.get(set) else {
                return refuse(format!(
                    "there is no restore plan for replica set {set}: try again"
                ));
            };
            if kind == RestoreKind::ReplicaSet {
                planned.check_layouts(self.state, set)?;
            }
            let what = format!(
                "restores {what} from backup {} to {}",
                point.backup, point.gtid
            );
            let restore = Restore {
                set: set.clone(),
                id: id.clone(),
                kind,
                state: RestoreState::Running,
                point: point.clone(),
                side: side.cloned(),
                replace: wish.replace,
                workers,
                attempt: 0,
                epoch: scene.set.epoch.max(planned.newest_epoch),
                asked_ms: now_ms,
                changed_ms: now_ms,
                facts: None,
                error: None,
            };
            commit.append(scene.with_restore(restore, EventKind::RestoreAsked, &what));
        }
        commit
            .events
            .truncate(crate::log::apply::COMMAND_EVENTS_MAX);
        Ok(commit)
    }

    /// A keyspace whose shards lie where those of the live one were.
    fn side_keyspace(&self, side: &SideCopy, planned: &Planned, mut shards: Vec<Shard>) -> Commit {
        let (mut commit, name) = (Commit::default(), &side.into);
        commit.put(
            self.state,
            RecordValue::Keyspace(Keyspace::new(name.clone())),
        );
        if let Some(((_, ranges, _), home)) = planned
            .layout(self.state, &side.keyspace)
            .zip(shards.first().cloned())
        {
            shards = Vec::from_iter(ranges.into_iter().map(|range| Shard {
                range,
                ..home.clone()
            }));
        }
        for shard in shards {
            let keyspace = name.clone();
            commit.put(self.state, RecordValue::Shard(Shard { keyspace, ..shard }));
        }
        for (table, spec_json) in planned.vschema.iter().cloned() {
            commit.put(
                self.state,
                RecordValue::VschemaTable(VschemaTable {
                    keyspace: name.clone(),
                    table,
                    spec_json,
                }),
            );
        }
        commit
    }

    pub fn cancel_restore(&self, id: &str) -> Result<Commit, Refusal> {
        let mut commit = Commit::default();
        let restores = self.state.restores.values().map(|it| &it.value);
        for restore in restores.filter(|it| it.id == id && it.is_under_way()) {
            if restore.state == RestoreState::Installing && restore.kind == RestoreKind::ReplicaSet
            {
                return refuse(format!(
                    "the tablets of restore {id} are already starting on the restored data: wait for them, or delete any tablet that cannot start"
                ));
            }
            let cancelled = Restore {
                state: RestoreState::Failed,
                error: Some("it was cancelled".to_owned()),
                ..restore.clone()
            };
            commit.append(self.scene(&restore.set)?.with_restore(
                cancelled,
                EventKind::RestoreFailed,
                "is cancelled",
            ));
        }
        if commit.changes.is_empty() {
            return missing(format!(
                "no restore {id} is under way: see `vtctl restore list`"
            ));
        }
        commit.events.truncate(1);
        Ok(commit)
    }
}

/// The tablets whose data are replaced.
fn targets(scene: &Scene<'_>, wish: &Wish) -> Result<Vec<TabletAlias>, String> {
    let targets = match &wish.what {
        What::Side(_) => Vec::new(),
        What::Tablet(alias) => backup::may_replace(scene, alias).map(|()| vec![alias.clone()])?,
        What::ReplicaSet(_) => whole_set(scene, wish.accept_loss)?,
    };
    for alias in &targets {
        let Some(report) = scene.answer(alias).filter(|it| it.tasks.is_some()) else {
            return Err(format!(
                "the agent of {alias} does not accept restore tasks: start or upgrade it"
            ));
        };
        if backup::has_data(report) && !wish.replace {
            return Err(format!(
                "{alias} has data: use --replace to move it aside on its host, or restore into a new keyspace with `vtctl restore keyspace`"
            ));
        }
    }
    Ok(targets)
}

fn whole_set(scene: &Scene<'_>, accept_loss: bool) -> Result<Vec<TabletAlias>, String> {
    let set = &scene.set.name;
    let (present, absent): (Vec<_>, Vec<_>) = scene
        .tablets()
        .partition(|it| scene.answer(&it.alias).is_some());
    let (count, needed) = (
        present
            .iter()
            .filter(|it| it.kind == TabletKind::Replica)
            .count(),
        scene.set.durability.acks() as usize + 1,
    );
    if count < needed {
        return Err(format!(
            "replica set {set} needs {needed} tablets of kind replica, and {count} answer: start their agents"
        ));
    }
    if restored::is_unknown(scene.set) {
        return Err(format!(
            "the coordinators still wait for the tablets of {set}: start them, or delete lost ones with `vtctl tablet delete --accept-loss`"
        ));
    }
    if !absent.is_empty() && !accept_loss {
        let absent = list(absent.iter().map(|it| &it.alias));
        return Err(format!(
            "these tablets do not answer and may have writes that the archive lacks: {absent}; start them, or switch their hosts off and use --accept-loss"
        ));
    }
    Ok(present.into_iter().map(|it| it.alias.clone()).collect())
}
