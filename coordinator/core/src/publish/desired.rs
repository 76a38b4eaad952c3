//! Computes the desired state of a tablet. Nothing else produces one.
//!
//! It depends on replicated records only, never on health, so all coordinators compute the same
//! result at the same log index.

use vt_proto::{
    desired::{Candidacy, Desired, Goal, SchemaTask},
    ids::TabletAlias,
    moves::CloneStage,
    topology::{Phase, ReplicaSet, SchemaChange, Shard, TABLETS_OF_A_SET_MAX, replication_user},
};

use crate::{
    backup, failover,
    log::{
        moves,
        pending_schema::{shards_on, told},
        set_members::SetMembers,
        state::{State, Versioned},
    },
    workflow,
};

/// How long open transactions get to finish before a planned switchover ends them.
pub const DEMOTE_GRACE_MS: u64 = 100;

/// The desired state of a tablet. None if it is not registered, or its replica set's state is not known yet.
pub fn desired(state: &State, members: &SetMembers, alias: &TabletAlias) -> Option<Desired> {
    let tablet = &state.tablets.get(alias)?.value;
    let set = state.replica_sets.get(&tablet.replica_set)?;
    // After a topology restore the record may be older than the agent's current orders, so none are sent.
    if failover::restored::is_unknown(&set.value) {
        return None;
    }
    let clone = moves::cloning_into(state, &tablet.replica_set);
    let clone = clone.filter(|it| it.clone_stage == CloneStage::Replicating);
    let cloners = moves::cloning(state).filter(|it| it.from == tablet.replica_set);
    Some(Desired {
        alias: alias.clone(),
        replica_set: tablet.replica_set.clone(),
        generation: failover::generation(state, members, &tablet.replica_set),
        epoch: set.value.epoch,
        replicas: members
            .of_set(&tablet.replica_set)
            .filter(|other| *other != alias)
            .take(TABLETS_OF_A_SET_MAX)
            .chain(cloners.flat_map(|it| members.of_set(&it.to)))
            .filter_map(|other| account(state, other))
            .collect(),
        goal: match clone.and_then(|it| state.replica_sets.get(&it.from)) {
            // A tablet being cloned replicates from the source set, but is neither an acker nor a candidate there.
            Some(source) => replica(state, &source.value, alias),
            None => goal(state, members, set, alias),
        },
        clone_base: clone.map(|it| it.clone_gtids.clone()).unwrap_or_default(),
        forced_epoch: super::lost_ids::lossy_epoch(state, &set.value),
        follow: state
            .follows
            .get(&tablet.replica_set)
            .map(|it| Box::new(it.value.clone())),
        tasks: backup::tasks(state, set, alias).map(Box::new),
        workflows: workflow::orders(state, &set.value, alias).map(Box::new),
    })
}

fn account(state: &State, alias: &TabletAlias) -> Option<String> {
    let tablet = &state.tablets.get(alias)?.value;
    Some(replication_user(alias, &tablet.mysql))
}

fn goal(
    state: &State,
    members: &SetMembers,
    set: &Versioned<ReplicaSet>,
    alias: &TabletAlias,
) -> Goal {
    let record = &set.value;
    let is_primary = record.primary.as_ref() == Some(alias);
    match &record.phase {
        _ if record.stranded.contains(alias) => Goal::Fence,
        Phase::Forming => Goal::Standby,
        Phase::Revoking { previous, .. } if previous == alias => match record.restart_after {
            Some(restart_after) => Goal::Reveal { restart_after },
            None => Goal::Fence,
        },
        Phase::Revoking { .. } => Goal::Revoke,
        Phase::Switching { holds: true, .. } if is_primary => Goal::Demote {
            grace_ms: DEMOTE_GRACE_MS,
        },
        Phase::Stable | Phase::Establishing | Phase::Switching { .. } if is_primary => {
            primary(state, members, record)
        }
        Phase::Stable | Phase::Establishing | Phase::Switching { .. }
            if is_to_stop(record, alias) =>
        {
            Goal::Revoke
        }
        Phase::Stable | Phase::Establishing | Phase::Switching { .. } => {
            replica(state, record, alias)
        }
    }
}

fn primary(state: &State, members: &SetMembers, record: &ReplicaSet) -> Goal {
    let schemas = members
        .shards_of(state, &record.name)
        .map(|shard| shard.value.schema_name())
        .collect();
    let tasks = |change: &SchemaChange| -> Vec<SchemaTask> {
        let shards = shards_on(state, change, &record.name);
        let task = |shard: &Shard| SchemaTask {
            id: change.id,
            schema: shard.schema_name(),
            statements: change.statements.clone(),
        };
        shards.map(task).collect()
    };
    let schema_tasks = told(state, &record.name).flat_map(tasks).collect();
    let ordered = record.raising.filter(|raising| raising.ordered);
    Goal::Primary {
        start_gtid: record.start_gtid.clone(),
        acks: ordered.map_or(record.durability.acks(), |raising| raising.acks),
        restart_after: record.restart_after,
        schemas,
        schema_tasks,
        confirm: ordered.is_some() || record.leaving.as_ref().is_some_and(|it| it.silent),
        locked_out: record
            .locked_out
            .iter()
            .filter_map(|alias| account(state, alias))
            .collect(),
    }
}

/// Whether this tablet must stop acknowledging and confirm that, because it is leaving or locked out.
fn is_to_stop(record: &ReplicaSet, alias: &TabletAlias) -> bool {
    let leaving = record.leaving.as_ref();
    leaving.is_some_and(|leaving| leaving.acker == *alias) || record.locked_out.contains(alias)
}

/// The order to replicate from the primary. Falls back to standby if the primary has no record, which cannot happen.
fn replica(state: &State, record: &ReplicaSet, alias: &TabletAlias) -> Goal {
    let source = record
        .primary
        .as_ref()
        .and_then(|primary| state.tablets.get(primary));
    let Some(source) = source else {
        return Goal::Standby;
    };
    Goal::Replica {
        source: source.value.mysql.clone(),
        source_alias: source.value.alias.clone(),
        acker: record.ackers.contains(alias),
        history: record.history.clone(),
        candidacy: candidacy(record, alias),
    }
}

fn candidacy(record: &ReplicaSet, alias: &TabletAlias) -> Candidacy {
    match &record.phase {
        Phase::Switching { candidate, holds } if candidate == alias => {
            if *holds {
                Candidacy::Awaited
            } else {
                Candidacy::Prepares
            }
        }
        _ => Candidacy::None,
    }
}
