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
    topology::{Keyspace, Shard, TabletKind, VschemaTable},
    workflow::Phase as WorkflowPhase,
};

pub use self::split::split_by_restore;
use super::{backups::LeaderView, known_keyspace, list, missing, refuse, the_set};
use crate::{
    backup::{self, BackupContext, Commit, calendar, retention, retired},
    failover::restored,
    log::{command::RecordValue, moves, refusal::Refusal, state::State},
    workflow::history::{self, Layout, Switched},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    Side(SideCopy),
    Tablet(TabletAlias),
    ReplicaSet(ReplicaSetName),
}

/// An operator's restore request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    pub what: What,
    /// Allows tablets that have data to move it aside.
    pub replace: bool,
    /// Allows tablets that do not answer to be deleted.
    pub accept_loss: bool,
}

/// The restore points and other data that the leader has looked up for a restore request.
#[derive(Clone, Debug, Default)]
pub struct Planned {
    pub points: BTreeMap<ReplicaSetName, RestorePoint>,
    /// The highest epoch in the store; the records may be older.
    pub newest_epoch: Epoch,
    /// The parts of the new keyspace's vschema, by table.
    pub vschema: Vec<(String, String)>,
}

impl Planned {
    /// The keyspace's layout at the restored points.
    pub fn layout<'a>(
        &self,
        state: &'a State,
        keyspace: &KeyspaceName,
    ) -> Result<Layout<'a>, Refusal> {
        let point = |set: &ReplicaSetName| self.points.get(set).map(|it| &it.gtid);
        let all = history::switches(state, keyspace);
        let later = history::later(all, |it| point(it.set).is_some_and(|gtids| it.is_in(gtids)));
        // After a move, the old replica set drops its copy at a time that only the new replica set's log shows. So a
        // restore point after the switch on the old set alone does not tell whether that set still had the rows.
        let is_unclear = |it: &Switched<'_>| {
            let moved = it.workflow.as_move().filter(|it| it.is_of_shards());
            let old = moved.and_then(|moved| point(moved.sides(it.switch.forward).1));
            point(it.set).is_none()
                && old
                    .zip(it.switch.gtid.parse().ok())
                    .is_some_and(|(old, closed)| old.contains(&closed))
        };
        let mut layout = history::layout_before(state, keyspace, &later);
        if let [only] = Vec::from_iter(self.points.keys())[..] {
            recall_deleted_home(state, &mut layout.shards, only);
        }
        let is_planned = layout
            .shards
            .iter()
            .all(|it| point(&it.replica_set).is_some());
        if later.is_empty() || is_planned && !later.iter().any(is_unclear) {
            Ok(layout)
        } else {
            refuse(format!(
                "the shards of {keyspace} were on other replica sets at that point: name a time, and not the very second of a move's switch"
            ))
        }
    }

    /// Refuses to restore a set to a time when its shards were different or elsewhere, unless routing can adapt.
    fn check_layouts(
        state: &State,
        set: &ReplicaSetName,
        executed: &GtidSet,
    ) -> Result<(), Refusal> {
        for keyspace in BTreeSet::from_iter(state.shards_of(set).map(|it| &it.value.keyspace)) {
            let mut own = history::switches(state, keyspace);
            own.retain(|it| it.set == set);
            let later = history::later(own, |it| it.is_in(executed));
            let today = state.shards_in(keyspace).map(|it| &it.value);
            let differs = !history::layout_before(state, keyspace, &later)
                .shards
                .iter()
                .eq(today);
            let what = match () {
                () if later.iter().any(|it| it.workflow.as_move().is_some()) => {
                    "was not on this replica set"
                }
                () if differs
                    && later
                        .iter()
                        .any(|it| it.workflow.phase != WorkflowPhase::Running) =>
                {
                    "had other shards"
                }
                () => continue,
            };
            return refuse(format!(
                "keyspace {keyspace}, or a part of it, {what} at that point: choose a later one, or use `vtctl restore keyspace {keyspace} --as NAME`"
            ));
        }
        Ok(())
    }
}

impl<'a> LeaderView<'a> {
    /// The shards of the keyspace to restore, on the replica sets that had them at `time_ms`, or now if that is None.
    pub fn shards_at(
        &self,
        wish: &Wish,
        time_ms: Option<u64>,
        backup: Option<&str>,
    ) -> Result<Vec<Shard>, Refusal> {
        let What::Side(SideCopy { keyspace, .. }) = &wish.what else {
            return Ok(Vec::new());
        };
        known_keyspace(self.state, keyspace)?;
        let all = history::switches(self.state, keyspace);
        let later = history::later(all, |it| {
            time_ms.is_none_or(|time_ms| it.switch.time_ms <= time_ms)
        });
        let mut shards = history::layout_before(self.state, keyspace, &later).shards;
        if let Some((set, _)) = self
            .state
            .backups
            .keys()
            .find(|it| Some(it.1.as_str()) == backup)
        {
            recall_deleted_home(self.state, &mut shards, set);
        }
        Ok(shards)
    }

    /// The replica sets that a restore concerns, each with the tablets that get new data; or why it cannot begin.
    /// `shards` are those of [`Self::shards_at`].
    pub fn check_restore(
        &self,
        wish: &Wish,
        shards: &[Shard],
    ) -> Result<Vec<(BackupContext<'a>, Vec<TabletAlias>)>, Refusal> {
        let sets = match &wish.what {
            What::Side(side) => {
                self.check_side(side)?;
                self.placed(side, shards)?;
                Vec::from_iter(BTreeSet::from_iter(
                    shards.iter().map(|it| it.replica_set.clone()),
                ))
            }
            What::ReplicaSet(set) => {
                the_set(self.state, Some(set))?;
                if let Some(way) = self.state.ways_back.get(set) {
                    return refuse(crate::log::checks::ends_way_back(&way.value, "a restore"));
                }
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
            let context = self.context(set)?;
            if let Some(other) = context.restores().find(|it| it.is_under_way()) {
                return refuse(format!(
                    "restore {0} of {set} is under way: wait for it, or run `vtctl restore cancel {0}`",
                    other.id
                ));
            }
            Ok((context, targets(&context, wish).map_err(Refusal::invalid)?))
        };
        sets.iter().map(check).collect()
    }

    /// Refuses a restore into a keyspace that already exists, unless it retries a failed restore into that keyspace.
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
            planned.layout(self.state, &it.keyspace).map(|it| it.shards)
        })?;
        let mut commit = match side {
            Some(side) => self.side_keyspace(side, planned, self.placed(side, &shards)?),
            None => Commit::default(),
        };
        for (context, workers) in self.check_restore(wish, &shards)? {
            let set = &context.policy.set;
            let Some(point) = planned.points.get(set) else {
                return refuse(format!(
                    "there is no restore plan for replica set {set}: try again"
                ));
            };
            if kind == RestoreKind::ReplicaSet {
                Planned::check_layouts(self.state, set, &point.gtid)?;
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
                epoch: context.set.epoch.max(planned.newest_epoch),
                asked_ms: now_ms,
                changed_ms: now_ms,
                facts: None,
                error: None,
            };
            commit.append(context.with_restore(restore, EventKind::RestoreAsked, &what));
            if context.is_deleted() {
                commit.append(retention::forget_restore(&context).unwrap_or_default());
            }
        }
        commit
            .events
            .truncate(crate::log::apply::COMMAND_EVENTS_MAX);
        Ok(commit)
    }

    /// Places each shard of the restored keyspace on the replica set that had it at the restore point. If that set is
    /// gone, its shards go to the set that now holds the start of their first key range.
    fn placed(&self, side: &SideCopy, past: &[Shard]) -> Result<Vec<Shard>, Refusal> {
        let mut placed = past.to_vec();
        for Shard {
            replica_set: set,
            range,
            ..
        } in past
        {
            let answers = self
                .members
                .of_set(set)
                .any(|it| self.health.answer(it, self.now).is_some());
            if answers || self.state.shards_of(set).next().is_some() {
                continue;
            }
            let mut today = self.state.shards_in(&side.keyspace).map(|it| &it.value);
            let home = today.find(|it| it.range.contains(range.bounds().0));
            let home = home.map_or(set, |it| &it.replica_set);
            if self.context(home).is_err() {
                return refuse(format!(
                    "{home} has to run the restore in place of {set}, but it has no backups: run `vtctl backup create {home}` first"
                ));
            }
            for shard in placed.iter_mut().filter(|it| it.replica_set == *set) {
                shard.replica_set = home.clone();
            }
        }
        Ok(placed)
    }

    fn side_keyspace(&self, side: &SideCopy, planned: &Planned, shards: Vec<Shard>) -> Commit {
        let (mut commit, name) = (Commit::default(), &side.into);
        commit.put(
            self.state,
            RecordValue::Keyspace(Keyspace::new(name.clone())),
        );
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
            let host = retired::host(self.state, restore).unwrap_or(&restore.set);
            let context = self.context(host).or_else(|_| self.context(&restore.set))?;
            commit.append(context.with_restore(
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

/// Assigns the shards to a deleted replica set whose backup the operator has named. A deleted keyspace has no history
/// left, so the named backup is the only evidence that its shards were on that replica set.
fn recall_deleted_home(state: &State, shards: &mut [Shard], set: &ReplicaSetName) {
    if retired::is_deleted(state, set) && shards.iter().all(|it| it.replica_set != *set) {
        for shard in shards {
            shard.replica_set = set.clone();
        }
    }
}

/// The tablets whose data are replaced.
fn targets(context: &BackupContext<'_>, wish: &Wish) -> Result<Vec<TabletAlias>, String> {
    let targets = match &wish.what {
        What::Side(_) => Vec::new(),
        What::Tablet(alias) => backup::may_replace(context, alias).map(|()| vec![alias.clone()])?,
        What::ReplicaSet(_) => whole_set(context, wish.accept_loss)?,
    };
    for alias in &targets {
        let Some(report) = context.answer(alias).filter(|it| it.tasks.is_some()) else {
            return Err(format!(
                "the agent of {alias} does not accept restore tasks: start it"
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

fn whole_set(context: &BackupContext<'_>, accept_loss: bool) -> Result<Vec<TabletAlias>, String> {
    let set = &context.policy.set;
    let (present, absent): (Vec<_>, Vec<_>) = context
        .tablets()
        .partition(|it| context.answer(&it.alias).is_some());
    let (count, needed) = (
        present
            .iter()
            .filter(|it| it.kind == TabletKind::Replica)
            .count(),
        context.set.durability.acks() as usize + 1,
    );
    if count < needed {
        return Err(format!(
            "replica set {set} needs {needed} tablets of kind replica, and {count} answer: start their agents"
        ));
    }
    if restored::is_unknown(context.set) {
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
