//! Builds the API's view of a replica set's backups from records, reports and the leader's scan of the store.

use vt_coordinator_core::{
    backup::{self, BackupContext, StoreScan, backups_of, retired::is_deleted},
    intent::backups::LeaderView,
    log::refusal::Refusal,
};
use vt_proto::{ids::ReplicaSetName, wire};

use crate::stores::Stores;

pub(super) fn all(
    leader: LeaderView<'_>,
    stores: &Stores,
    set: &str,
) -> Result<wire::GetBackupsResponse, Refusal> {
    let state = leader.state;
    let mut deleted = state
        .backup_policies
        .keys()
        .filter(|it| is_deleted(state, it) && backups_of(state, it).next().is_some());
    let names = match set {
        "" => state.replica_sets.keys().chain(deleted).cloned().collect(),
        _ => match deleted.find(|it| it.as_str() == set) {
            Some(name) => vec![name.clone()],
            None => vec![leader.target(set)?.0],
        },
    };
    let view = |name: &ReplicaSetName| match leader.context(name) {
        Ok(context) => of_set(&context, &stores.scan(name)),
        Err(_) => wire::SetBackups {
            replica_set: name.to_string(),
            ..Default::default()
        },
    };
    Ok(wire::GetBackupsResponse {
        stores: leader
            .state
            .stores
            .values()
            .map(|it| it.value.clone().into())
            .collect(),
        sets: names.iter().map(view).collect(),
        now_ms: leader.now.unix_ms,
    })
}

/// The API's view of the backups of one replica set.
pub fn of_set(context: &BackupContext<'_>, scan: &StoreScan) -> wire::SetBackups {
    // Only usable backups count for the earliest restorable time; the store may also hold damaged or expiring ones.
    let usable = context
        .backups()
        .filter(|it| it.is_usable())
        .map(|it| it.time_ms());
    let from_ms = usable
        .filter(|at| scan.from_ms.is_some_and(|from| from <= *at))
        .min();
    let is_unbroken = scan.gap_transactions == 0 && scan.problem.is_none();
    let fresh_ms = context
        .archive()
        .filter(|_| is_unbroken)
        .map(|it| it.fresh_ms);
    let proven = context.newest_proven();
    let jobs = context.tablets().flat_map(|it| context.jobs(&it.alias));
    let mut jobs = Vec::from_iter(jobs.cloned());
    jobs.extend(backup::jobs_elsewhere(context));
    wire::SetBackups {
        replica_set: context.policy.set.to_string(),
        policy: Some(context.policy.clone().into()),
        backups: context.backups().cloned().map(Into::into).collect(),
        restores: context.restores().cloned().map(Into::into).collect(),
        archive: context.archive().cloned().map(Into::into),
        jobs: jobs.into_iter().map(Into::into).collect(),
        from_ms,
        deleted: context.is_deleted(),
        until_ms: from_ms.and(scan.until_ms.max(fresh_ms)),
        verified_ms: proven.and_then(|it| it.verified_ms),
        restore_ms: proven.and_then(|it| Some(it.proof.as_ref()?.took_ms)),
        alarms: backup::alarms(context, scan),
        waits_for: backup::waits_for(context),
        next_backup_ms: backup::next_ms(&context.policy.rules, context.now.unix_ms),
    }
}
