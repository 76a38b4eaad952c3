//! Checks a request to move shards, and chooses how they move.

use std::collections::BTreeSet;

use vt_proto::{
    atomic_commit::MYSQL_VERSION_MIN,
    epoch::Epoch,
    ids::{KeyspaceName, ReplicaSetName},
    moves::{CloneStage, Method, Move},
    report::Report,
    text::{bytes_text, version_text},
    topology::{FinishedEpoch, Phase as SetPhase, ReplicaSet},
    wire::{WorkflowAction as Action, WorkflowCheckResult as Checked},
    workflow::{Kind, Workflow},
};

use crate::{
    backup::restores_of,
    event::Now,
    health::Health,
    intent::{a_home, list, refuse},
    log::{moves, refusal::Refusal, state::State},
    workflow,
};

/// Replaces the ranges of a request by the shards that they cover, and finds their replica set.
pub(super) fn resolve(
    state: &State,
    keyspace: &KeyspaceName,
    moved: &mut Move,
) -> Result<(), Refusal> {
    let to = &a_home(state, Some(&moved.to))?.value.name;
    let mut shards = super::shards_within(state, keyspace, &moved.ranges)?;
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
    check_restores(state, moved)
}

pub(super) fn check_restores(state: &State, moved: &Move) -> Result<(), Refusal> {
    for set in [&moved.from, &moved.to] {
        if let Some(restore) = restores_of(state, set).find(|it| it.is_under_way()) {
            return refuse(format!(
                "restore {} of {set} is under way: wait for it",
                restore.id
            ));
        }
    }
    Ok(())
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

/// Why the tablets of the new replica set cannot be replaced by clones.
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

/// Joins what the old and the new primary have found, and chooses the method.
pub fn judge(
    state: &State,
    health: &Health,
    new: &Workflow,
    [old, target]: [Checked; 2],
) -> Checked {
    let mut checked = old;
    let Some(moved) = new.as_move() else {
        return checked;
    };
    let to = &moved.to;
    checked.problems.extend(target.problems);
    checked
        .problems
        .extend(super::tables::lacking_rights(state, &new.keyspace, moved));
    let obstacle = against_clone(state, health, moved)
        .or_else(|| {
            (!target.is_server_empty)
                .then(|| format!("{to} has schemas that a clone would replace"))
        })
        .or_else(|| {
            let size = bytes_text(checked.server_bytes);
            // A clone does not pass through the binary log.
            workflow::lacks_room(state, health, to, checked.server_bytes / 2).map(|_| {
                format!(
                    "the tablets of {to} have no room for all {size} of {}",
                    moved.from
                )
            })
        });
    let method = match (moved.method, obstacle) {
        (Method::Copy, _) => Method::Copy,
        (_, None) => Method::Clone,
        (Method::Clone, Some(why)) => {
            checked
                .problems
                .push(format!("no clone is possible, because {why}"));
            Method::Clone
        }
        (Method::Automatic, Some(why)) => {
            checked.warnings.push(format!(
                "the rows are copied, which is slower than a clone, because {why}"
            ));
            Method::Copy
        }
    };
    checked.set_move_method(method);
    if method == Method::Copy {
        checked.problems.append(&mut checked.copy_problems);
        checked
            .problems
            .extend(workflow::lacks_room(state, health, to, checked.bytes));
    }
    checked
        .warnings
        .extend(warnings(state, health, &new.keyspace, moved));
    checked
}

/// What applications lose when their tables are no longer on one server.
fn warnings(state: &State, health: &Health, keyspace: &KeyspaceName, moved: &Move) -> Vec<String> {
    let mut found = Vec::new();
    if !moved.is_of_shards() {
        let is_backed_up = |set| state.backup_policies.contains_key(set);
        found.extend((is_backed_up(&moved.from) && !is_backed_up(&moved.to)).then(|| {
            format!("{} has no backups, so the tables will have none: see `vtctl backup schedule --help`", moved.to)
        }));
        return found;
    }
    let count = state.shards_in(keyspace).count();
    let others = state.shards_of(&moved.from).map(|it| &it.value.keyspace);
    let others = BTreeSet::from_iter(others.filter(|it| *it != keyspace));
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

/// Completes the record of a new move. For a clone, returns the new replica set without its primary.
pub(super) fn begin(
    state: &State,
    health: &Health,
    new: &mut Workflow,
    now: Now,
) -> Result<Option<ReplicaSet>, Refusal> {
    let Kind::MoveShards(moved) = &mut new.kind else {
        return Ok(None);
    };
    if !moved.is_of_shards() && moved.tables.is_empty() {
        return refuse("name the tables that are to move".to_owned());
    }
    if moved.method != Method::Clone {
        moved.method = Method::Copy;
        return Ok(None);
    }
    if let Some(why) = against_clone(state, health, moved) {
        return refuse(format!("no clone is possible, because {why}"));
    }
    let open = |name: &ReplicaSetName| {
        let set = &state.replica_sets.get(name)?.value;
        let primary = set
            .primary
            .as_ref()
            .filter(|_| set.phase == SetPhase::Stable)?;
        let report = health
            .answer(primary, now)
            .filter(|it| it.serving == Some(set.epoch))?;
        Some((set, primary, &report.gtid.as_ref()?.executed))
    };
    let Some(((_, _, base), (set, primary, _))) = open(&moved.from).zip(open(&moved.to)) else {
        return refuse(format!(
            "{} or {} is changing its primary: try again",
            moved.from, moved.to
        ));
    };
    (moved.clone_stage, moved.clone_gtids) = (CloneStage::Replicating, base.clone());
    // A clone has the files themselves, so it is compared only on request.
    new.diff = 0;
    let promised = reports(state, health, &set.name).map(|it| it.promised);
    Ok(Some(ReplicaSet {
        epoch: promised.fold(set.epoch, Epoch::max).next(),
        history: vec![FinishedEpoch {
            epoch: set.epoch,
            primary: primary.clone(),
            kept: base.clone(),
        }],
        ..ReplicaSet::forming(set.name.clone(), set.durability)
    }))
}

/// Refuses what only a move cannot do now.
pub(super) fn check_action(
    state: &State,
    workflow: &Workflow,
    action: Action,
) -> Result<(), String> {
    if workflow.as_move().is_none() {
        return Ok(());
    }
    match action {
        Action::Diff if !workflow.switches.is_empty() => Err(
            "has switched, and the copy that it has left behind no longer changes, so there is nothing to compare".to_owned(),
        ),
        Action::Complete if let Some(why) = workflow::awaited_backup(state, workflow) => {
            Err(format!("cannot drop the old copy, because {why}"))
        }
        _ => Ok(()),
    }
}
