//! Computes a tablet's backup and restore tasks. Like the rest of a desired state, they depend on records only, never
//! on health.

use vt_proto::{
    backups::{Backup, BackupState, Restore, RestoreKind, RestoreState},
    ids::{ReplicaSetName, TabletAlias},
    task::{BackupSource, Job, JobId, JobKind, OpenEpoch, SchemaPair, Tasks},
    topology::{Phase, ReplicaSet},
};

use super::{context::backups_of, retired};
use crate::log::state::{State, Versioned};

/// A tablet's backup and restore tasks. None if its replica set is not backed up.
pub fn tasks(state: &State, record: &Versioned<ReplicaSet>, alias: &TabletAlias) -> Option<Tasks> {
    let set = &record.value;
    let Versioned {
        revision,
        value: policy,
    } = state.backup_policies.get(&set.name)?;
    let copies = backups_of(state, &set.name)
        .filter(|_| !policy.is_left_by(set.epoch))
        .filter(|it| it.worker.as_ref() == Some(alias) && !is_in_the_way(set, it, alias))
        .map(|it| Job {
            id: backup_job(it),
            lineage: it.lineage,
            epoch: set.epoch,
            point: None,
            schemas: Vec::new(),
            tables: Vec::new(),
            source: None,
        });
    let restores = state
        .restores
        .values()
        .map(|it| &it.value)
        .filter(|it| it.is_under_way() && it.workers.contains(alias))
        .map(|it| Job {
            id: restore_job(it, &set.name),
            lineage: it.point.lineage,
            epoch: it.epoch,
            point: Some(it.point.clone()),
            schemas: schemas(state, it),
            tables: it.side.iter().flat_map(|it| it.tables.clone()).collect(),
            source: source(state, &it.set).filter(|it| it.set != set.name),
        });
    Some(Tasks {
        revision: record.revision.max(*revision).0,
        store: state.stores.get(&policy.store)?.value.clone(),
        lineage: policy.lineage,
        origin: policy.origin.clone(),
        reign: reign(state, set),
        archives: policy.archiver.as_ref() == Some(alias),
        archived: policy.rules.archive.then(|| policy.archived.clone()),
        jobs: copies.chain(restores).collect(),
    })
}

/// Whether the tablet must not work on the backup because it is, or is becoming, the primary.
pub(super) fn is_in_the_way(set: &ReplicaSet, backup: &Backup, alias: &TabletAlias) -> bool {
    let is_primary = set.primary.as_ref() == Some(alias);
    match &set.phase {
        Phase::Stable => is_primary && !backup.allow_primary,
        Phase::Switching { candidate, .. } => is_primary || candidate == alias,
        Phase::Establishing => is_primary,
        Phase::Revoking { previous, .. } => previous == alias,
        Phase::Forming => true,
    }
}

pub(super) fn backup_job(backup: &Backup) -> JobId {
    let kind = match backup.state {
        BackupState::Copying => JobKind::Copy,
        _ => JobKind::Verify,
    };
    JobId {
        kind,
        name: backup.id.clone(),
        attempt: backup.attempt,
    }
}

fn source(state: &State, set: &ReplicaSetName) -> Option<BackupSource> {
    let policy = &state.backup_policies.get(set)?.value;
    let store = state.stores.get(&policy.store)?.value.clone();
    Some(BackupSource {
        set: set.clone(),
        store,
    })
}

/// The job id of a restore. `host` is the worker's replica set, which may run several parts of one restore.
pub(super) fn restore_job(restore: &Restore, host: &ReplicaSetName) -> JobId {
    let kind = match (restore.kind, restore.state) {
        (RestoreKind::Keyspace, _) => JobKind::Beside,
        (_, RestoreState::Installing) => JobKind::Install,
        _ => JobKind::Stage,
    };
    JobId {
        kind,
        name: if restore.set == *host {
            restore.id.clone()
        } else {
            format!("{}.{}", restore.id, restore.set)
        },
        attempt: restore.attempt,
    }
}

/// The current primary and its epoch. None while the set has no writable primary, or its epoch is in no lineage yet.
pub fn reign(state: &State, set: &ReplicaSet) -> Option<OpenEpoch> {
    let is_open = matches!(set.phase, Phase::Stable | Phase::Switching { .. });
    let policy = state.backup_policies.get(&set.name);
    let has_left = policy.is_some_and(|it| it.value.is_left_by(set.epoch));
    let primary = set.primary.as_ref().filter(|_| is_open && !has_left)?;
    Some(OpenEpoch {
        epoch: set.epoch,
        primary: primary.clone(),
        mysql: state.tablets.get(primary)?.value.mysql.clone(),
        start_gtid: set.start_gtid.clone(),
    })
}

fn schemas(state: &State, restore: &Restore) -> Vec<SchemaPair> {
    let Some(side) = &restore.side else {
        return Vec::new();
    };
    retired::shards(state, restore)
        .into_iter()
        .map(|shard| SchemaPair {
            from: shard.range.schema_name(&side.keyspace),
            to: shard.schema_name(),
        })
        .collect()
}
