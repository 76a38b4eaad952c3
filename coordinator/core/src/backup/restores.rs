//! The steps of a restore.
//!
//! Tablets restore into a directory next to their data directory. Until all have finished, a failure or a cancellation
//! changes nothing. Then one commit tells them to start on the restored data; for a whole replica set that commit also
//! starts a new lineage.

use std::cmp::Reverse;

use vt_proto::{
    audit::EventKind,
    backups::{Origin, Restore, RestoreFacts, RestoreKind, RestoreState},
    epoch::Epoch,
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
    report::Report,
    task::JobReport,
    topology::{FinishedEpoch, ReplicaSet},
};

use super::{BackupContext, Commit, orders::restore_job, restores_of, retired, workers};
use crate::log::{
    command::{RecordKey, RecordValue},
    state::State,
};

/// The maximum attempts to restore tables, which restart after a change of primary or the loss of the worker.
const ATTEMPTS_MAX: u32 = 3;

/// Why the set must not choose a primary now: some tablets may still have their former data.
pub(crate) fn installing(state: &State, set: &ReplicaSetName) -> Option<String> {
    state.backup_policies.get(set)?;
    let restore = restores_of(state, set)
        .find(|it| it.kind == RestoreKind::ReplicaSet && it.state == RestoreState::Installing)?;
    Some(format!(
        "its tablets are starting on the data of restore {}: see `vtctl restore list`, and delete any tablet that cannot start",
        restore.id
    ))
}

/// Why a host that missed the restore of its replica set is refused. As a replica, a clone would overwrite its data.
pub(crate) fn of_older_lineage(state: &State, report: &Report) -> Option<String> {
    let tablet = &report.tablet;
    if retired::is_deleted(state, &tablet.replica_set) {
        return Some(format!(
            "replica set {} was deleted, and its name belongs to its backups: stop the agent of {}, or empty its data directories and give it another replica set",
            tablet.replica_set, tablet.alias
        ));
    }
    let lineage = state
        .backup_policies
        .get(&tablet.replica_set)?
        .value
        .lineage;
    let is_known = state
        .tablets
        .get(&tablet.alias)
        .is_some_and(|it| it.value.mysql == tablet.mysql);
    (!is_known && (1..lineage).contains(&report.promised.0)).then(|| {
        format!("{} has data from before replica set {} was restored or lost writes: stop its agent and mysqld, save what you need, and empty their data directories", tablet.alias, tablet.replica_set)
    })
}

/// Fails an unfinished restore from a restored topology. It may have ended since, and must not replace data again.
pub(crate) fn interrupted(mut restore: Restore) -> Restore {
    if restore.is_under_way() {
        restore.state = RestoreState::Failed;
        restore.error = Some(
            "interrupted: the coordinators were restored from a copy of the topology".to_owned(),
        );
    }
    restore
}

/// Whether a tablet has transactions, or may have while its mysqld is down.
pub(crate) fn has_data(report: &Report) -> bool {
    match &report.gtid {
        Some(gtid) => !gtid.executed.is_empty() || !gtid.received.is_empty(),
        None => report.incarnation.0 > 0 && !report.amnesiac,
    }
}

/// Checks that this tablet's data may be replaced, because the replica set does not depend on it.
pub(crate) fn may_replace(scene: &BackupContext<'_>, alias: &TabletAlias) -> Result<(), String> {
    let set = scene.set;
    let primary = set.primary.as_ref().and_then(|it| scene.answer(it));
    if !scene.is_stable() || primary.is_none_or(|it| it.serving != Some(set.epoch)) {
        return Err(format!(
            "replica set {} has no open primary: wait for one, or use `vtctl restore replica-set`",
            set.name
        ));
    }
    if scene.is_primary(alias) {
        return Err(format!(
            "{alias} is the primary: run `vtctl replica-set switchover {}` first",
            set.name
        ));
    }
    let others = set
        .ackers
        .iter()
        .filter(|it| *it != alias)
        .filter_map(|it| scene.answer(it));
    let intact = others
        .filter(|it| !it.amnesiac && it.replication.as_ref().is_some_and(|it| it.hears_source()));
    if set.ackers.contains(alias) && intact.count() < set.durability.acks() as usize {
        return Err(format!(
            "writes need the acknowledgements of {alias}: add a replica first"
        ));
    }
    Ok(())
}

pub(super) fn decide(scene: &BackupContext<'_>) -> Option<Commit> {
    let all = scene.state.restores.values().map(|it| &it.value);
    all.filter(|it| it.is_under_way())
        // If a restore has no replica set to run on, any replica set may record its failure.
        .filter(|it| retired::host(scene.state, it).is_none_or(|host| *host == scene.set.name))
        .find_map(|restore| {
            let step = match (restore.kind, restore.state) {
                (RestoreKind::Keyspace, _) => beside(scene, restore),
                (_, RestoreState::Running) => stage(scene, restore),
                _ => install(scene, restore),
            };
            step.unwrap_or_else(|error| {
                let what = format!("has failed: {error}");
                let failed = Restore {
                    state: RestoreState::Failed,
                    error: Some(error),
                    ..restore.clone()
                };
                Some(scene.with_restore(failed, EventKind::RestoreFailed, &what))
            })
        })
}

/// The progress of this replica set's restores that run on the tablets of another, under the ids of those restores.
pub fn jobs_elsewhere(scene: &BackupContext<'_>) -> Vec<JobReport> {
    let job = |restore: &Restore| {
        let host = retired::host(scene.state, restore).filter(|it| **it != restore.set)?;
        let mut job = scene
            .job(restore.workers.first()?, &restore_job(restore, host))?
            .clone();
        job.id.name.clone_from(&restore.id);
        Some(job)
    };
    scene.restores().filter_map(job).collect()
}

/// The result of one restore step: a commit, None to keep waiting, or the reason why the restore has failed.
type RestoreStep = Result<Option<Commit>, String>;

/// The result of one worker's restore job. None while the job is still running.
fn outcome<'a>(
    scene: &BackupContext<'a>,
    restore: &Restore,
    worker: &TabletAlias,
) -> Result<Option<&'a RestoreFacts>, String> {
    match scene.job(worker, &restore_job(restore, &scene.set.name)) {
        Some(JobReport {
            problem: Some(it), ..
        }) => Err(format!("{worker}: {} ({})", it.message, it.code)),
        _ if scene.is_gone(worker) => Err(format!("{worker} has stopped answering")),
        report => Ok(report.and_then(|it| it.restored.as_ref())),
    }
}

fn done(scene: &BackupContext<'_>, restore: &Restore, facts: &RestoreFacts) -> Commit {
    let done = Restore {
        state: RestoreState::Done,
        facts: Some(facts.clone()),
        ..restore.clone()
    };
    scene.with_restore(
        done,
        EventKind::RestoreDone,
        &format!("has finished, at GTID set {}", facts.gtid),
    )
}

fn beside(scene: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    if retired::shards(scene.state, restore).is_empty() {
        return Err("its keyspace was deleted".to_owned());
    }
    if let Some(worker) = restore.workers.first() {
        let was_disturbed =
            restore.epoch != scene.set.epoch || !scene.is_stable() || scene.is_gone(worker);
        match outcome(scene, restore, worker) {
            Ok(facts) => return Ok(facts.map(|facts| done(scene, restore, facts))),
            Err(_) if was_disturbed && restore.attempt < ATTEMPTS_MAX => {}
            Err(error) => return Err(error),
        }
    }
    let able = scene
        .tablets()
        .filter(|it| scene.is_stable() && workers::takes_tasks(scene, &it.alias));
    let best = able.min_by_key(|it| {
        (
            workers::rank(scene, it),
            scene.jobs(&it.alias).len(),
            Reverse(&it.alias),
        )
    });
    Ok(best.map(|tablet| {
        let begun = Restore {
            workers: vec![tablet.alias.clone()],
            attempt: restore.attempt + 1,
            epoch: scene.set.epoch,
            ..restore.clone()
        };
        scene.with_restore(
            begun,
            EventKind::RestoreBegun,
            &format!("runs on {}", tablet.alias),
        )
    }))
}

fn stage(scene: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    let outcomes = restore.workers.iter().map(|it| outcome(scene, restore, it));
    let staged: Vec<_> = outcomes.collect::<Result<_, _>>()?;
    let reports: Option<Vec<&Report>> = restore.workers.iter().map(|it| scene.answer(it)).collect();
    let (Some(Some(facts)), Some(reports), false) =
        (staged.first(), reports, staged.contains(&None))
    else {
        return Ok(None);
    };
    if staged.iter().flatten().any(|it| it.gtid != facts.gtid) {
        return Err("the tablets were restored to different GTID positions".to_owned());
    }
    if let Some(report) = reports.iter().find(|it| !restore.replace && has_data(it)) {
        return Err(format!(
            "{} has received data since the restore began: use --replace to move that data aside",
            report.tablet.alias
        ));
    }
    let mut next = Restore {
        state: RestoreState::Installing,
        facts: Some((*facts).clone()),
        ..restore.clone()
    };
    if restore.kind == RestoreKind::ReplicaSet {
        let promised = reports.iter().map(|it| it.promised);
        next.epoch = promised
            .fold(scene.set.epoch.max(restore.epoch), Epoch::max)
            .next();
        return begin_lineage(scene, next, &facts.gtid).map(Some);
    }
    may_replace(scene, &restore.workers[0])?;
    let primary = scene
        .set
        .primary
        .as_ref()
        .and_then(|it| scene.answer(it)?.gtid.as_ref());
    if primary.is_none_or(|it| !it.executed.contains(&facts.gtid)) {
        return Err("the primary lacks transactions of the restored data: try again".to_owned());
    }
    next.epoch = scene.set.epoch;
    Ok(Some(scene.with_restore(
        next,
        EventKind::RestoreInstalling,
        "replaces the data of its tablet",
    )))
}

/// Starts a new lineage: the replica set is formed again from the tablets with restored data. The others are deleted.
fn begin_lineage(
    scene: &BackupContext<'_>,
    restore: Restore,
    gtid: &GtidSet,
) -> Result<Commit, String> {
    let (state, epoch) = (scene.state, restore.epoch);
    let what = format!(
        "starts lineage {epoch} of {} at GTID set {gtid}",
        scene.set.name
    );
    let mut commit = scene.with_restore(restore.clone(), EventKind::RestoreInstalling, &what);
    for alias in scene
        .tablets()
        .map(|it| &it.alias)
        .filter(|it| !restore.workers.contains(it))
    {
        if scene.answer(alias).is_some() {
            return Err(format!(
                "{alias} appeared during the restore and may have newer data: check its data, then restore again"
            ));
        }
        commit.delete(state, RecordKey::Tablet(alias.clone()));
        if state.drains.contains_key(alias) {
            commit.delete(state, RecordKey::Drain(alias.clone()));
        }
    }
    let set = ReplicaSet {
        epoch,
        start_gtid: gtid.clone(),
        // If a tablet returns with its old disk, this history tells it which of its transactions were discarded.
        history: vec![FinishedEpoch {
            epoch: Epoch(epoch.0 - 1),
            primary: restore.workers[0].clone(),
            kept: gtid.clone(),
        }],
        ..ReplicaSet::forming(scene.set.name.clone(), scene.set.durability)
    };
    let origin = Origin {
        lineage: restore.point.lineage,
        gtid: gtid.clone(),
    };
    let policy = scene.policy.forked(epoch, origin, scene.now.unix_ms);
    commit.put(state, RecordValue::ReplicaSet(set));
    commit.put(state, RecordValue::BackupPolicy(policy));
    Ok(commit)
}

fn install(scene: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    let facts = restore
        .facts
        .as_ref()
        .ok_or("no restored data is ready to install")?;
    let is_whole_set = restore.kind == RestoreKind::ReplicaSet;
    let left = || {
        restore
            .workers
            .iter()
            .filter(|it| scene.state.tablets.contains_key(it))
    };
    left().next().ok_or("its tablets were deleted")?;
    for worker in left() {
        let is_installed = match outcome(scene, restore, worker) {
            // Keeps waiting: giving up would let the replica set form from a mix of old and restored data.
            Err(_) if is_whole_set => false,
            outcome => outcome?.is_some(),
        };
        let position = scene.answer(worker).and_then(|it| it.gtid.as_ref());
        let runs = position.is_some_and(|it| {
            it.executed == facts.gtid || !is_whole_set && it.executed.contains(&facts.gtid)
        });
        if !is_installed || !runs {
            return Ok(None);
        }
    }
    let mut commit = done(scene, restore, facts);
    if is_whole_set {
        // The new lineage gets its own backup, so that the old lineage can expire.
        commit.put(scene.state, RecordValue::Backup(scene.new_backup()));
    }
    Ok(Some(commit))
}
