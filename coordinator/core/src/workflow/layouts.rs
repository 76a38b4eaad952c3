//! What the kinds that change a keyspace's shards share: choosing them, and what a switch between two layouts changes.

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

/// The maximum number of shards. Each gets every table, and a switch back renames them all while writes wait.
pub(super) const SHARDS_MAX: u16 = 256;

/// A switch that has changed a keyspace's shards, their places, or its set of tables.
pub struct Switched<'a> {
    pub workflow: &'a Workflow,
    pub switch: &'a Switch,
    /// The replica set that has the data afterwards.
    pub set: &'a ReplicaSetName,
    /// A GTID set of that replica set is after the switch if it contains these transactions.
    pub mark: GtidSet,
}

pub struct Layout<'a> {
    /// Sorted by key range.
    pub shards: Vec<Shard>,
    /// The vschema at that time. None if no workflow has replaced it since.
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

/// The shards on both sides of each workflow that has ever changed a keyspace's layout, the oldest first.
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

/// If this commit switches between layouts: the shards and vschema that it deletes, and then those that it writes.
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

/// Takes the shards of a switch back.
pub(super) fn undo(it: &Switched<'_>, all: &mut Vec<Shard>) {
    let layouts = [it.switch.forward, !it.switch.forward].map(|side| it.workflow.layout(side));
    if let [Some((after, _)), Some((before, _))] = layouts {
        all.retain(|it| !after.contains(&it.range));
        all.extend(shards(it.workflow, before, it.set));
    }
}

/// Keeps DDL away from the whole keyspace, and holds its statements during a switch.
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
