//! What follows from the records of workflows alone: the changes that store one, the orders for primaries, and what
//! routers are told.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    backups::BackupPolicy,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    moves::{Handover, Move},
    topology::{AuditEvent, Phase as SetPhase, ReplicaSet, Shard, VschemaTable},
    wire::{WorkflowOrder, WorkflowOrders, WorkflowRoute},
    workflow::{Phase, Switch, Workflow},
};

use super::tables;
use crate::{
    event::Now,
    log::{
        command::{Change, RecordKey, RecordValue},
        moves,
        state::State,
        vschema,
    },
};

/// Finished schema changes that are kept for people to read. The records of sharded keyspaces stay: restores need them.
const FINISHED_KEPT_MAX: usize = 200;

/// A reader of a keyspace's binary log can be so many switches behind.
const HANDOVERS_ROUTED_MAX: usize = 128;

/// The failure of a switch whose outcome is unknown. It stays in the record until the primary has reported again.
pub(super) const SILENT_PRIMARY: &str = "the primary did not report in time";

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
    if let Some(set) = workflow.as_sharding().and_then(|it| it.replica_set.clone()) {
        return [set].into();
    }
    let shards = state.shards_in(&workflow.keyspace);
    shards.map(|it| it.value.replica_set.clone()).collect()
}

pub fn event(workflow: &Workflow, now: Now, kind: EventKind, what: &str) -> AuditEvent {
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: kind.to_string(),
        subject: RecordKey::Workflow(workflow.id).to_string(),
        message: format!("workflow {} {what}", workflow.name()),
        evidence: Vec::new(),
    }
}

/// Stores a workflow. If a keyspace has switched, its shards and vschema change in the same commit.
pub fn changes(state: &State, workflow: Workflow) -> Vec<Change> {
    let keyspace = &workflow.keyspace.clone();
    let mut records: BTreeMap<RecordKey, Option<RecordValue>> = BTreeMap::new();
    let mut values = Vec::new();
    let was_switched = state
        .workflows
        .get(&workflow.id)
        .is_some_and(|it| it.value.switched);
    let shards = state.shards_in(keyspace).map(|it| it.value.clone());
    let layouts = workflow
        .layout(was_switched)
        .zip(workflow.layout(workflow.switched));
    let home = sets(state, &workflow)
        .pop_first()
        .filter(|_| was_switched != workflow.switched);
    if let Some((((before, _), (ranges, parts)), home)) = layouts.zip(home) {
        records.extend(
            before
                .into_iter()
                .map(|it| (RecordKey::Shard(keyspace.clone(), it), None)),
        );
        let tables = vschema::parts(state, keyspace).map(|(table, _)| table.to_owned());
        records.extend(tables.map(|it| (RecordKey::VschemaTable(keyspace.clone(), it), None)));
        values.extend(ranges.into_iter().map(|range| {
            RecordValue::Shard(Shard {
                keyspace: keyspace.clone(),
                range,
                replica_set: home.clone(),
            })
        }));
        values.extend(parts.iter().cloned().map(|(table, spec_json)| {
            RecordValue::VschemaTable(VschemaTable {
                keyspace: keyspace.clone(),
                table,
                spec_json,
            })
        }));
    } else {
        // A new revision of a shard makes its replica set's desired states and its keyspace's routing newer.
        let mut seen = BTreeSet::new();
        values.extend(
            shards
                .filter(|it| seen.insert(it.replica_set.clone()))
                .map(RecordValue::Shard),
        );
    }
    if let Some(moved) = workflow.as_move() {
        values.extend(of_move(state, &workflow, moved));
    }
    let finished = state.workflows.values().map(|it| &it.value);
    let mut finished = finished.filter(|it| it.is_finished() && it.table().is_some());
    if workflow.is_finished()
        && let Some(old) = finished.nth_back(FINISHED_KEPT_MAX - 1)
    {
        records.insert(RecordKey::Workflow(old.id), None);
    }
    values.push(RecordValue::Workflow(workflow));
    records.extend(values.into_iter().map(|it| (it.key(), Some(it))));
    let change = |(key, value)| Change {
        expected: state.revision_of(&key),
        key,
        value,
    };
    records.into_iter().map(change).collect()
}

/// The records that change together with a move's own.
fn of_move(state: &State, workflow: &Workflow, moved: &Move) -> Vec<RecordValue> {
    let (home, other) = moved.sides(workflow.switched);
    let shard = |range: &KeyRange| {
        RecordValue::Shard(Shard {
            keyspace: workflow.keyspace.clone(),
            range: range.clone(),
            replica_set: home.clone(),
        })
    };
    let shards = state.shards_in(&workflow.keyspace).map(|it| &it.value);
    let arriving = shards.filter(|it| it.replica_set != *home && moved.ranges.contains(&it.range));
    let mut values = Vec::from_iter(
        arriving
            .filter(|_| moved.is_of_shards())
            .map(|it| shard(&it.range)),
    );
    let policy = |set| state.backup_policies.get(set).map(|it| &it.value);
    if let (Some(policy), None, false) = (policy(other), policy(home), values.is_empty())
        && state.stores.contains_key(&policy.store)
    {
        let (set, store) = (home.clone(), policy.store.clone());
        let new = BackupPolicy::new(set, store, policy.rules.clone(), workflow.changed_ms);
        values.push(RecordValue::BackupPolicy(new));
    }
    // Its routing changes too.
    let others = moved.to_keyspace.iter().flat_map(|it| state.shards_in(it));
    values.extend(others.map(|it| RecordValue::Shard(it.value.clone())));
    // New revisions make the desired states of both newer, also of one that has no shard.
    let sets = [home, other].map(|it| state.replica_sets.get(it));
    values.extend(
        sets.into_iter()
            .flatten()
            .map(|it| RecordValue::ReplicaSet(it.value.clone())),
    );
    values
}

/// Those that routers are told of.
pub fn newest_handovers(state: &State, keyspace: &KeyspaceName) -> Vec<Handover> {
    let mut all = moves::handovers(state, keyspace);
    all.split_off(all.len().saturating_sub(HANDOVERS_ROUTED_MAX))
}

/// The vschema that a sharding has before or after its switch. Empty: it has none.
fn vschema_of(workflow: &Workflow, switched: bool) -> String {
    let document = workflow.layout(switched).and_then(|(_, parts)| {
        let parts = parts.iter().map(|it| (it.0.as_str(), it.1.as_str()));
        vschema::sharded_document(parts.collect())
    });
    document.unwrap_or_default()
}

/// A workflow as the primary of a replica set gets it.
pub fn order(state: &State, workflow: &Workflow, set: &ReplicaSetName) -> WorkflowOrder {
    let keyspace = &workflow.keyspace;
    let schemas = match workflow.layout(false) {
        Some((ranges, _)) => ranges.iter().map(|it| it.schema_name(keyspace)).collect(),
        None if let Some(moved) = workflow.as_move() => moved.schemas(keyspace),
        None => state
            .shards_in(keyspace)
            .filter(|it| it.value.replica_set == *set)
            .map(|it| it.value.schema_name())
            .collect(),
    };
    WorkflowOrder {
        workflow: Some(workflow.clone().into()),
        schemas,
        replica_set: set.to_string(),
        vschema: vschema_of(workflow, true),
        vschema_before: vschema_of(workflow, false),
    }
}

/// Only a stable primary runs workflows, so that they never delay a change of primary.
pub fn orders(state: &State, set: &ReplicaSet, alias: &TabletAlias) -> Option<WorkflowOrders> {
    if set.phase != SetPhase::Stable || set.primary.as_ref() != Some(alias) {
        return None;
    }
    let all = state.workflows.values().map(|it| &it.value);
    let own = all.filter(|it| !it.is_finished() && sets(state, it).contains(&set.name));
    let orders = Vec::from_iter(own.map(|it| order(state, it, &set.name)));
    (!orders.is_empty()).then_some(WorkflowOrders { orders })
}

/// The workflows whose tables must not get DDL. After the switch of a schema change DDL is allowed, and completes it.
pub fn routes(state: &State, keyspace: &KeyspaceName) -> Vec<WorkflowRoute> {
    let guards = |it: &&Workflow| {
        it.table().is_none()
            || it.phase == Phase::Switching
            || !it.switched && it.phase != Phase::Cleaning
    };
    let route = |workflow: &Workflow| {
        let other = workflow
            .layout(!workflow.switched)
            .map(|(ranges, _)| ranges);
        let moved = workflow.as_move().filter(|it| it.is_of_shards());
        let moving_schemas = moved.map_or(Vec::new(), |it| it.schemas(keyspace));
        let (moves, switches) = (
            !moving_schemas.is_empty(),
            workflow.phase == Phase::Switching,
        );
        let moves_all = moving_schemas.len() == state.shards_in(keyspace).count();
        WorkflowRoute {
            name: workflow.name(),
            table: workflow.table().unwrap_or_default().to_owned(),
            holds: switches && (other.is_some() || moves_all || workflow.table().is_some()),
            holds_moving: switches && moves && !moves_all,
            moving_schemas,
            table_switches: None,
            other_vschema: vschema_of(workflow, !workflow.switched),
            in_doubt: (other.is_some() || moves) && is_in_doubt(workflow),
            other_schemas: other
                .iter()
                .flatten()
                .map(|it| it.schema_name(keyspace))
                .collect(),
        }
    };
    let routes =
        |workflow: &Workflow| tables::routes(workflow).unwrap_or_else(|| vec![route(workflow)]);
    unfinished(state, keyspace)
        .filter(guards)
        .flat_map(routes)
        .collect()
}

/// The newest switch of a schema change or a sharding. It stays after its workflow has finished.
pub fn last_switch(state: &State, keyspace: &KeyspaceName) -> Option<Switch> {
    let all = state.workflows.values().map(|it| &it.value);
    let own = all.filter(|it| it.keyspace == *keyspace && it.as_move().is_none());
    own.filter_map(|it| it.switches.last())
        .max_by_key(|it| it.time_ms)
        .cloned()
}

/// The workflows that have ever changed a keyspace's layout, the oldest first. Each began after the one before had finished.
pub fn shardings<'a>(
    state: &'a State,
    keyspace: &KeyspaceName,
) -> impl Iterator<Item = &'a Workflow> {
    let all = state.workflows.values().map(|it| &it.value);
    all.filter(move |it| {
        it.keyspace == *keyspace && it.layout(false).is_some() && !it.switches.is_empty()
    })
}
