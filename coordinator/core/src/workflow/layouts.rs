//! Code shared by the workflows that change a keyspace's shards: selecting shards, and updating their records.

use std::collections::BTreeSet;

use vt_proto::{
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, SCHEMA_LENGTH_MAX},
    keyrange::KeyRange,
    topology::{Shard, VschemaTable},
    wire::WorkflowRoute,
    workflow::{Phase, Switch, VschemaParts, Workflow},
};

use super::situation::{is_in_doubt, sets};
use crate::log::{
    checks::refuse,
    command::{RecordKey, RecordValue},
    refusal::Refusal,
    state::State,
    vschema,
};

/// The maximum number of shards. Each has every table, and reverting a sharding renames them all while writes wait.
pub(super) const SHARDS_MAX: u16 = 256;

/// A workflow's switch that has changed a keyspace's shards, their replica sets, or its set of tables.
pub struct Switched<'a> {
    pub workflow: &'a Workflow,
    pub switch: &'a Switch,
    /// The replica set that holds the data after the workflow's switch.
    pub set: &'a ReplicaSetName,
    /// A server of the replica set `set` has applied the workflow's switch if it has these GTIDs.
    pub mark: GtidSet,
}

pub struct Layout<'a> {
    /// The keyspace's shards in this layout, sorted by key range.
    pub shards: Vec<Shard>,
    /// The keyspace's vschema at the time of this layout. None if no workflow has replaced it since.
    pub vschema: Option<&'a VschemaParts>,
}

pub(super) fn names_fit(keyspace: &KeyspaceName, ranges: &[KeyRange]) -> bool {
    let mut names = ranges.iter().map(|it| it.schema_name(keyspace));
    names.all(|it| it.len() <= SCHEMA_LENGTH_MAX)
}

/// The keyspace's shards within these ranges, in their order.
pub(super) fn shards_within<'a>(
    state: &'a State,
    keyspace: &'a KeyspaceName,
    ranges: &[KeyRange],
) -> Result<Vec<&'a Shard>, Refusal> {
    let all = Vec::from_iter(state.shards_in(keyspace).map(|it| &it.value));
    let mut chosen = BTreeSet::new();
    for range in ranges {
        let (from, to) = range.short_bounds();
        let first = all.iter().position(|it| it.range.short_bounds().0 == from);
        let last = all.iter().position(|it| it.range.short_bounds().1 == to);
        let Some((first, last)) = first.zip(last) else {
            return refuse(format!(
                "the range {range} does not begin and end with a shard of {keyspace}: see `vtctl shard list {keyspace}`"
            ));
        };
        chosen.extend(first..=last);
    }
    Ok(chosen.into_iter().map(|it| all[it]).collect())
}

pub(super) fn present_vschema(state: &State, keyspace: &KeyspaceName) -> VschemaParts {
    let parts = vschema::parts(state, keyspace);
    Vec::from_iter(parts.map(|(table, spec)| (table.to_owned(), spec.to_owned())))
}

/// The shard ranges before and after each workflow that has changed the keyspace's shards, oldest first.
pub(super) fn past_shards(state: &State, keyspace: &KeyspaceName) -> Vec<Vec<KeyRange>> {
    let all = state.workflows.values().map(|it| &it.value);
    let own = all.filter(|it| it.keyspace == *keyspace && !it.switches.is_empty());
    let layouts = own.flat_map(|it| [it.layout(false), it.layout(true)]);
    layouts.flatten().map(|(ranges, _)| ranges).collect()
}

/// The schemas of the shards that a workflow has before or after its switch.
pub(super) fn schemas(workflow: &Workflow, switched: bool) -> Vec<String> {
    let ranges = workflow.layout(switched).into_iter().flat_map(|it| it.0);
    Vec::from_iter(ranges.map(|it| it.schema_name(&workflow.keyspace)))
}

/// The vschema of a sharding workflow before or after its switch. Empty if there is none.
pub(super) fn vschema_of(workflow: &Workflow, switched: bool) -> String {
    let document = workflow.layout(switched).and_then(|(_, parts)| {
        let parts = parts.iter().map(|it| (it.0.as_str(), it.1.as_str()));
        vschema::sharded_document(parts.collect())
    });
    document.unwrap_or_default()
}

fn shards(workflow: &Workflow, ranges: Vec<KeyRange>, set: &ReplicaSetName) -> Vec<Shard> {
    let shard = |range| Shard {
        keyspace: workflow.keyspace.clone(),
        range,
        replica_set: set.clone(),
    };
    ranges.into_iter().map(shard).collect()
}

/// If storing `workflow` switches the keyspace's shards: the shard and vschema records to delete, and those to write.
pub(super) fn switch(
    state: &State,
    workflow: &Workflow,
) -> Option<(Vec<RecordKey>, Vec<RecordValue>)> {
    let (keyspace, stored) = (&workflow.keyspace, state.workflows.get(&workflow.id));
    if stored.is_some_and(|it| it.value.switched) == workflow.switched {
        return None;
    }
    let (before, _) = workflow.layout(!workflow.switched)?;
    let (ranges, parts) = workflow.layout(workflow.switched)?;
    let old_shards = before
        .into_iter()
        .map(|it| RecordKey::Shard(keyspace.clone(), it));
    let old_tables = vschema::parts(state, keyspace)
        .map(|(table, _)| RecordKey::VschemaTable(keyspace.clone(), table.to_owned()));
    let new_shards = shards(workflow, ranges, sets(state, workflow).first()?).into_iter();
    let new_tables = parts.iter().cloned().map(|(table, spec_json)| {
        RecordValue::VschemaTable(VschemaTable {
            keyspace: keyspace.clone(),
            table,
            spec_json,
        })
    });
    let written = Vec::from_iter(new_shards.map(RecordValue::Shard).chain(new_tables));
    Some((old_shards.chain(old_tables).collect(), written))
}

/// Replaces in `all` the shards that a workflow's switch created by those that existed before it.
pub(super) fn undo(it: &Switched<'_>, all: &mut Vec<Shard>) {
    let layouts = [it.switch.forward, !it.switch.forward].map(|side| it.workflow.layout(side));
    if let [Some((after, _)), Some((before, _))] = layouts {
        all.retain(|it| !after.contains(&it.range));
        all.extend(shards(it.workflow, before, it.set));
    }
}

/// A route that makes routers refuse DDL in the whole keyspace, and hold its statements while the workflow switches.
pub(super) fn route(workflow: &Workflow) -> WorkflowRoute {
    WorkflowRoute {
        name: workflow.name(),
        holds: workflow.phase == Phase::Switching,
        in_doubt: is_in_doubt(workflow),
        other_schemas: schemas(workflow, !workflow.switched),
        other_vschema: vschema_of(workflow, !workflow.switched),
        ..WorkflowRoute::default()
    }
}
