//! Builds the commits that store a workflow's record, and the instructions that its primaries receive.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    ids::{ReplicaSetName, TabletAlias},
    topology::{AuditEvent, Phase as SetPhase, ReplicaSet},
    wire::{WorkflowOrder, WorkflowOrders},
    workflow::{Phase, Workflow},
};

use super::kinds;
use super::layouts::{self, vschema_of};
use super::situation::{Situation, sets};
use crate::event::Now;
use crate::log::command::{Change, RecordKey, RecordValue};
use crate::log::state::State;

/// How many finished schema changes are kept for operators to read. Sharding records always stay: restores need them.
const FINISHED_KEPT_MAX: usize = 200;

/// The next commit for a workflow, if one is due.
pub fn decide(situation: Situation<'_>) -> Option<(Vec<Change>, AuditEvent)> {
    let (mut next, kind, message) = kinds::of(&situation.workflow.kind).decide(situation)?;
    next.order += 1;
    next.changed_ms = situation.now.unix_ms;
    let event = event(&next, situation.now, kind, &message);
    Some((changes(situation.state, next), event))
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
    let (deleted, mut values) = layouts::switch(state, &workflow).unwrap_or_else(|| {
        // Rewriting a shard raises the versions of its replica set's desired states and of its keyspace's routing.
        let mut seen = BTreeSet::new();
        let shards = state.shards_in(&workflow.keyspace).map(|it| &it.value);
        let firsts = shards.filter(|it| seen.insert(&it.replica_set)).cloned();
        (Vec::new(), firsts.map(RecordValue::Shard).collect())
    });
    values.extend(kinds::of(&workflow.kind).records(state, &workflow));
    let mut records = BTreeMap::from_iter(deleted.into_iter().map(|key| (key, None)));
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

/// The order that the primary of a replica set gets for a workflow.
pub fn order(state: &State, workflow: &Workflow, set: &ReplicaSetName) -> WorkflowOrder {
    let schemas = kinds::of(&workflow.kind)
        .schemas(workflow)
        .unwrap_or_else(|| {
            let shards = state.shards_in(&workflow.keyspace).map(|it| &it.value);
            let own = shards.filter(|it| it.replica_set == *set);
            own.map(|it| it.schema_name()).collect()
        });
    WorkflowOrder {
        workflow: Some(workflow.clone().into()),
        schemas,
        replica_set: set.to_string(),
        vschema: vschema_of(workflow, true),
        vschema_before: vschema_of(workflow, false),
        attempt: match workflow.phase {
            Phase::Switching => state.revision_of(&RecordKey::Workflow(workflow.id)).0,
            _ => 0,
        },
        cluster_id: state.cluster_id.clone(),
    }
}

/// A tablet's workflow orders. Only a stable set's primary gets any, so workflows never delay a change of primary.
pub fn orders(state: &State, set: &ReplicaSet, alias: &TabletAlias) -> Option<WorkflowOrders> {
    if set.phase != SetPhase::Stable || set.primary.as_ref() != Some(alias) {
        return None;
    }
    let all = state.workflows.values().map(|it| &it.value);
    let own = all.filter(|it| !it.is_finished() && sets(state, it).contains(&set.name));
    let orders = Vec::from_iter(own.map(|it| order(state, it, &set.name)));
    (!orders.is_empty()).then_some(WorkflowOrders { orders })
}
