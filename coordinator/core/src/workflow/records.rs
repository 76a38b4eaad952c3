//! What follows from the records of workflows alone: the changes that store one, the orders for primaries, what routers
//! are told, and a keyspace's layout at a point in its past.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    topology::{AuditEvent, Phase as SetPhase, ReplicaSet, Shard, VschemaTable},
    wire::{WorkflowOrder, WorkflowOrders, WorkflowRoute},
    workflow::{Phase, VschemaParts, Workflow},
};

use crate::{
    event::Now,
    log::{
        command::{Change, RecordKey, RecordValue},
        state::State,
        vschema,
    },
};

/// Finished schema changes that are kept for people to read. The records of sharded keyspaces stay: restores need them.
const FINISHED_KEPT_MAX: usize = 200;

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
    all.filter(move |it| it.keyspace == *keyspace && !it.is_finished())
}

pub fn sets(state: &State, workflow: &Workflow) -> BTreeSet<ReplicaSetName> {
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
    let keyspace = &workflow.keyspace;
    let mut records: BTreeMap<RecordKey, Option<RecordValue>> = BTreeMap::new();
    let mut values = Vec::new();
    let was_switched = state
        .workflows
        .get(&workflow.id)
        .is_some_and(|it| it.value.switched);
    let mut shards = state
        .shards_in(keyspace)
        .map(|it| it.value.clone())
        .peekable();
    let layout = workflow
        .layout(workflow.switched)
        .filter(|_| was_switched != workflow.switched);
    if let Some(((ranges, parts), home)) = layout.zip(shards.peek().cloned()) {
        records.extend(shards.map(|it| (RecordKey::Shard(keyspace.clone(), it.range), None)));
        let tables = vschema::parts(state, keyspace).map(|(table, _)| table.to_owned());
        records.extend(tables.map(|it| (RecordKey::VschemaTable(keyspace.clone(), it), None)));
        values.extend(ranges.into_iter().map(|range| {
            RecordValue::Shard(Shard {
                range,
                ..home.clone()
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

/// A workflow as the primary of a replica set gets it.
pub fn order(state: &State, workflow: &Workflow, set: &ReplicaSetName) -> WorkflowOrder {
    let shards = state.shards_in(&workflow.keyspace).map(|it| &it.value);
    let (schemas, vschema) = match workflow.layout(true) {
        Some((_, parts)) => (
            vec![KeyRange::full().schema_name(&workflow.keyspace)],
            vschema::join(
                parts
                    .iter()
                    .map(|(table, spec)| (table.as_str(), spec.as_str())),
            ),
        ),
        None => (
            shards
                .filter(|it| it.replica_set == *set)
                .map(Shard::schema_name)
                .collect(),
            String::new(),
        ),
    };
    WorkflowOrder {
        workflow: Some(workflow.clone().into()),
        schemas,
        vschema,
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
    let guards =
        |it: &&Workflow| it.table().is_none() || !it.switched && it.phase != Phase::Cleaning;
    let route = |workflow: &Workflow| {
        let other = workflow
            .layout(!workflow.switched)
            .map(|(ranges, _)| ranges);
        WorkflowRoute {
            name: workflow.name(),
            table: workflow.table().unwrap_or_default().to_owned(),
            holds: other.is_some() && workflow.phase == Phase::Switching,
            in_doubt: other.is_some() && is_in_doubt(workflow),
            other_schemas: other
                .iter()
                .flatten()
                .map(|it| it.schema_name(keyspace))
                .collect(),
        }
    };
    unfinished(state, keyspace)
        .filter(guards)
        .map(route)
        .collect()
}

/// The shards and vschema that a keyspace had after these transactions, if they differ from today's, with the workflow
/// that has changed them since.
pub fn layout_at<'a>(
    state: &'a State,
    keyspace: &KeyspaceName,
    executed: &GtidSet,
) -> Option<(&'a Workflow, Vec<KeyRange>, &'a VschemaParts)> {
    let all = state.workflows.values().map(|it| &it.value);
    let all = all.filter(|it| it.keyspace == *keyspace && it.table().is_none());
    let switches = Vec::from_iter(
        all.flat_map(|workflow| workflow.switches.iter().map(move |it| (workflow, it))),
    );
    let is_past = |gtid: &str| {
        gtid.parse()
            .is_ok_and(|it: GtidSet| !it.is_empty() && executed.contains(&it))
    };
    let last = switches.iter().rfind(|(_, switch)| is_past(&switch.gtid));
    let (newest, _) = *switches.last()?;
    let (workflow, was_switched) = match last {
        Some((workflow, switch)) => (*workflow, switch.forward),
        None => (switches[0].0, false),
    };
    let is_today = was_switched == newest.switched && (!was_switched || workflow.id == newest.id);
    let (ranges, parts) = workflow.layout(was_switched).filter(|_| !is_today)?;
    Some((newest, ranges, parts))
}
