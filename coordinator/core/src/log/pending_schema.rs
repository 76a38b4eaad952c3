//! Finds the schema changes that the primary of a replica set has not run yet.

use vt_proto::{
    ids::ReplicaSetName,
    report::Report,
    topology::{SchemaChange, SchemaChangeStatus, Shard},
};

use crate::log::state::State;

/// The most DDL text sent to a primary at once, as that message also carries failover orders. The rest comes later.
const TOLD_BYTES_MAX: usize = 1 << 20;

/// Whether the set's primary still has a schema change to carry out, according to its report.
pub fn is_under_way(state: &State, set: &ReplicaSetName, primary: &Report) -> bool {
    let has_ended = |id: u64| primary.schema_results.iter().any(|result| result.id == id);
    told(state, set).any(|change| !has_ended(change.id))
}

/// The pending schema changes sent to a set's primary, in order and up to the size limit. A change is never split.
pub fn told<'a>(
    state: &'a State,
    set: &'a ReplicaSetName,
) -> impl Iterator<Item = &'a SchemaChange> {
    let changes = state.schema_changes.values().map(|change| &change.value);
    let pending = changes.filter(|change| change.status == SchemaChangeStatus::Pending);
    let mut bytes = 0;
    let concerned = pending.filter_map(move |change| {
        let shards = shards_on(state, change, set).count();
        let text: usize = change.statements.iter().map(String::len).sum();
        (shards > 0).then_some((change, shards * text))
    });
    concerned
        .take_while(move |(_, length)| {
            let is_first = bytes == 0;
            bytes += length;
            is_first || bytes <= TOLD_BYTES_MAX
        })
        .map(|(change, _)| change)
}

/// The shards of a change's keyspace that a replica set holds.
pub fn shards_on<'a>(
    state: &'a State,
    change: &'a SchemaChange,
    set: &'a ReplicaSetName,
) -> impl Iterator<Item = &'a Shard> + use<'a> {
    let shards = state.shards_in(&change.keyspace).map(|shard| &shard.value);
    shards.filter(move |shard| shard.replica_set == *set)
}
