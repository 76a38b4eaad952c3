//! A keyspace's shards at a point in its past, which restores need.

use vt_proto::{
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName},
    topology::Shard,
    workflow::{Switch, VschemaParts, Workflow},
};

use crate::log::state::State;

/// A switch that has changed a keyspace's shards, their places, or its set of tables.
pub struct Switched<'a> {
    pub workflow: &'a Workflow,
    pub switch: &'a Switch,
    /// The replica set that has the data afterwards.
    pub set: &'a ReplicaSetName,
    /// A point of that replica set is after the switch if it has these transactions.
    pub mark: GtidSet,
}

/// Oldest first. Each of these workflows began after the one before had finished.
pub fn switches<'a>(state: &'a State, keyspace: &KeyspaceName) -> Vec<Switched<'a>> {
    let all = state
        .workflows
        .values()
        .map(|it| &it.value)
        .filter(|it| it.involves(keyspace));
    let each = all.flat_map(|workflow| {
        workflow
            .switches
            .iter()
            .map(move |switch| (workflow, switch))
    });
    // Early records do not name their replica set.
    let first_move = state
        .workflows
        .values()
        .filter(|it| it.value.keyspace == *keyspace)
        .find_map(|it| it.value.as_move());
    let mut shards = state
        .shards
        .values()
        .filter(|it| it.value.keyspace == *keyspace);
    let first_home = first_move
        .map(|it| &it.from)
        .or_else(|| Some(&shards.next()?.value.replica_set));
    let switched = |(workflow, switch): (&'a Workflow, &'a Switch)| {
        let (set, mark) = match workflow.as_move() {
            Some(moved) => (moved.sides(switch.forward).0, &switch.opened_at),
            None => (
                workflow
                    .as_sharding()?
                    .replica_set
                    .as_ref()
                    .or(first_home)?,
                &switch.gtid,
            ),
        };
        Some(Switched {
            workflow,
            switch,
            set,
            mark: mark.parse().unwrap_or_default(),
        })
    };
    each.filter_map(switched).collect()
}

/// Those behind the last one that `is_past` accepts.
pub fn later<'a>(
    mut all: Vec<Switched<'a>>,
    is_past: impl Fn(&Switched<'a>) -> bool,
) -> Vec<Switched<'a>> {
    all.split_off(all.iter().rposition(is_past).map_or(0, |at| at + 1))
}

impl Switched<'_> {
    pub fn is_in(&self, executed: &GtidSet) -> bool {
        !self.mark.is_empty() && executed.contains(&self.mark)
    }
}

pub struct Layout<'a> {
    /// In the order of their ranges.
    pub shards: Vec<Shard>,
    /// None: no workflow has replaced it since.
    pub vschema: Option<&'a VschemaParts>,
}

/// Today's layout with these switches undone.
pub fn layout_before<'a>(
    state: &State,
    keyspace: &KeyspaceName,
    later: &[Switched<'a>],
) -> Layout<'a> {
    let mut shards = Vec::from_iter(state.shards_in(keyspace).map(|it| it.value.clone()));
    let mut vschema = None;
    for Switched {
        workflow,
        switch,
        set,
        ..
    } in later.iter().rev()
    {
        if let Some(moved) = workflow.as_move().filter(|it| it.is_of_shards()) {
            for shard in shards
                .iter_mut()
                .filter(|it| moved.ranges.contains(&it.range))
            {
                shard.replica_set = moved.sides(switch.forward).1.clone();
            }
        }
        if let Some(((after, _), (before, parts))) = workflow
            .layout(switch.forward)
            .zip(workflow.layout(!switch.forward))
        {
            shards.retain(|it| !after.contains(&it.range));
            let shard = |range| Shard {
                keyspace: keyspace.clone(),
                range,
                replica_set: (*set).clone(),
            };
            shards.extend(before.into_iter().map(shard));
            vschema = if workflow.is_split() {
                vschema
            } else {
                Some(parts)
            };
        }
    }
    shards.sort_by(|one, other| one.range.cmp(&other.range));
    Layout { shards, vschema }
}
