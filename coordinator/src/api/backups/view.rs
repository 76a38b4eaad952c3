//! Builds the API's view of a replica set's backups from records, reports and the leader's scan of the store.

use vt_coordinator_core::{
    backup::{self, BackupContext, Stocktaking, backups_of, retired::is_deleted},
    intent::backups::LeaderView,
    log::refusal::Refusal,
};
use vt_proto::{ids::ReplicaSetName, wire};

use crate::stores::Stores;

pub(super) fn all(
    desk: LeaderView<'_>,
    stores: &Stores,
    set: &str,
) -> Result<wire::GetBackupsResponse, Refusal> {
    let state = desk.state;
    let mut deleted = state
        .backup_policies
        .keys()
        .filter(|it| is_deleted(state, it) && backups_of(state, it).next().is_some());
    let names = match set {
        "" => state.replica_sets.keys().chain(deleted).cloned().collect(),
        _ => match deleted.find(|it| it.as_str() == set) {
            Some(name) => vec![name.clone()],
            None => vec![desk.target(set)?.0],
        },
    };
    let view = |name: &ReplicaSetName| match desk.scene(name) {
        Ok(scene) => of_set(&scene, &stores.stock(name)),
        Err(_) => wire::SetBackups {
            replica_set: name.to_string(),
            ..Default::default()
        },
    };
    Ok(wire::GetBackupsResponse {
        stores: desk
            .state
            .stores
            .values()
            .map(|it| it.value.clone().into())
            .collect(),
        sets: names.iter().map(view).collect(),
        now_ms: desk.now.unix_ms,
    })
}

/// The API's view of the backups of one replica set.
pub fn of_set(scene: &BackupContext<'_>, stock: &Stocktaking) -> wire::SetBackups {
    // The store may still hold older copies that are damaged or about to be deleted.
    let usable = scene
        .backups()
        .filter(|it| it.is_usable())
        .map(|it| it.time_ms());
    let from_ms = usable
        .filter(|at| stock.from_ms.is_some_and(|from| from <= *at))
        .min();
    let is_unbroken = stock.gap_transactions == 0 && stock.problem.is_none();
    let fresh_ms = scene
        .archive()
        .filter(|_| is_unbroken)
        .map(|it| it.fresh_ms);
    let proven = scene.newest_proven();
    let jobs = scene.tablets().flat_map(|it| scene.jobs(&it.alias));
    let mut jobs = Vec::from_iter(jobs.cloned());
    jobs.extend(backup::jobs_elsewhere(scene));
    wire::SetBackups {
        replica_set: scene.policy.set.to_string(),
        policy: Some(scene.policy.clone().into()),
        backups: scene.backups().cloned().map(Into::into).collect(),
        restores: scene.restores().cloned().map(Into::into).collect(),
        archive: scene.archive().cloned().map(Into::into),
        jobs: jobs.into_iter().map(Into::into).collect(),
        from_ms,
        deleted: scene.is_deleted(),
        until_ms: from_ms.and(stock.until_ms.max(fresh_ms)),
        verified_ms: proven.and_then(|it| it.verified_ms),
        restore_ms: proven.and_then(|it| Some(it.proof.as_ref()?.took_ms)),
        alarms: backup::alarms(scene, stock),
        waits_for: backup::waits_for(scene),
        next_backup_ms: backup::next_ms(&scene.policy.rules, scene.now.unix_ms),
    }
}
