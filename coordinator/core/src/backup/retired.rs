//! Handles the backups of deleted replica sets, and the restores that other replica sets run from them.
//!
//! A restore's record belongs to the replica set whose backups it reads. It runs on the replica set that has those
//! shards of the new keyspace. That is derived from the records, so they look the same as for any other restore.

use std::sync::LazyLock;

use vt_proto::{
    backups::{BackupPolicy, Restore},
    epoch::Epoch,
    ids::ReplicaSetName,
    topology::{ReplicaSet, Shard},
};

use crate::{failover::membership::forming_set, log::state::State, workflow::history};

/// A placeholder for a deleted replica set's record. It has no primary, so no decision is made for it.
pub(super) static NO_SET: LazyLock<ReplicaSet> =
    LazyLock::new(|| forming_set("deleted".parse().expect("a valid name")));

/// The policy of a replica set that is being deleted. If it ever had a primary, its lineage ends here.
pub(crate) fn closed(mut policy: BackupPolicy, set: &ReplicaSet) -> BackupPolicy {
    (policy.rules.every_ms, policy.rules.archive, policy.archiver) = (None, false, None);
    if set.epoch != Epoch::ZERO {
        policy.forks_at = set.epoch.next();
    }
    policy
}

/// Whether a deleted replica set has left backups in a store. A new set with the same name would write into them.
pub fn is_deleted(state: &State, set: &ReplicaSetName) -> bool {
    let policy = state.backup_policies.get(set);
    !state.replica_sets.contains_key(set)
        && policy.is_some_and(|it| it.value.forks_at != Epoch::ZERO)
}

/// Whether the tables go to another replica set than the one whose backups are read.
pub(super) fn runs_elsewhere(state: &State, restore: &Restore) -> bool {
    restore.side.as_ref().is_some_and(|side| {
        state
            .shards_in(&side.into)
            .all(|it| it.value.replica_set != restore.set)
    })
}

/// The shards of the new keyspace that this restore fills. None if a keyspace that it needs was deleted.
pub(super) fn shards<'a>(state: &'a State, restore: &'a Restore) -> Vec<&'a Shard> {
    let Some(side) = &restore.side else {
        return Vec::new();
    };
    let mut shards = Vec::from_iter(state.shards_in(&side.into).map(|it| &it.value));
    let all = state.restores.values().map(|it| &it.value);
    let parts = Vec::from_iter(all.filter(|it| it.id == restore.id));
    if !parts.iter().any(|it| runs_elsewhere(state, it)) {
        shards.retain(|it| it.replica_set == restore.set);
    } else if parts.len() > 1 {
        let later = history::later(history::switches(state, &side.keyspace), |switch| {
            parts
                .iter()
                .any(|it| it.set == *switch.set && switch.is_in(&it.point.gtid))
        });
        let past = history::layout_before(state, &side.keyspace, &later).shards;
        shards.retain(|new| {
            past.iter()
                .any(|it| it.range == new.range && it.replica_set == restore.set)
        });
    }
    shards
}

/// The replica set whose tablets run a restore. None: it has no shards to fill.
pub(crate) fn host<'a>(state: &'a State, restore: &'a Restore) -> Option<&'a ReplicaSetName> {
    if !runs_elsewhere(state, restore) {
        return Some(&restore.set);
    }
    match restore.workers.first().and_then(|it| state.tablets.get(it)) {
        Some(worker) => Some(&worker.value.replica_set),
        None => shards(state, restore)
            .into_iter()
            .next()
            .map(|it| &it.replica_set),
    }
}
