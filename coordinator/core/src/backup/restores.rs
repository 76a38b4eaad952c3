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

/// The reason to refuse a host that missed the restore of its replica set: joining would overwrite its data by a clone.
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

/// Marks an unfinished restore in a restored topology as failed: it may have ended since, and must not run twice.
pub(crate) fn interrupted(mut restore: Restore) -> Restore {
    if restore.is_under_way() {
        restore.state = RestoreState::Failed;
        restore.error = Some(
            "interrupted: the coordinators were restored from a copy of the topology".to_owned(),
        );
    }
    restore
}

/// Whether a tablet has any transactions. If its mysqld is down, whether it may have some.
pub(crate) fn has_data(report: &Report) -> bool {
    match &report.gtid {
        Some(gtid) => !gtid.executed.is_empty() || !gtid.received.is_empty(),
        None => report.incarnation.0 > 0 && !report.amnesiac,
    }
}

/// Checks that this tablet's data may be replaced, because the replica set does not depend on it.
pub(crate) fn may_replace(context: &BackupContext<'_>, alias: &TabletAlias) -> Result<(), String> {
    let set = context.set;
    let primary = set.primary.as_ref().and_then(|it| context.answer(it));
    if !context.is_stable() || primary.is_none_or(|it| it.serving != Some(set.epoch)) {
        return Err(format!(
            "replica set {} has no open primary: wait for one, or use `vtctl restore replica-set`",
            set.name
        ));
    }
    if context.is_primary(alias) {
        return Err(format!(
            "{alias} is the primary: run `vtctl replica-set switchover {}` first",
            set.name
        ));
    }
    let others = set
        .ackers
        .iter()
        .filter(|it| *it != alias)
        .filter_map(|it| context.answer(it));
    let intact = others
        .filter(|it| !it.amnesiac && it.replication.as_ref().is_some_and(|it| it.hears_source()));
    if set.ackers.contains(alias) && intact.count() < set.durability.acks() as usize {
        return Err(format!(
            "writes need the acknowledgements of {alias}: add a replica first"
        ));
    }
    Ok(())
}

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    let all = context.state.restores.values().map(|it| &it.value);
    all.filter(|it| it.is_under_way())
        // If a restore has no replica set to run on, any replica set may record its failure.
        .filter(|it| retired::host(context.state, it).is_none_or(|host| *host == context.set.name))
        .find_map(|restore| {
            let step = match (restore.kind, restore.state) {
                (RestoreKind::Keyspace, _) => beside(context, restore),
                (_, RestoreState::Running) => stage(context, restore),
                _ => install(context, restore),
            };
            step.unwrap_or_else(|error| {
                let what = format!("has failed: {error}");
                let failed = Restore {
                    state: RestoreState::Failed,
                    error: Some(error),
                    ..restore.clone()
                };
                Some(context.with_restore(failed, EventKind::RestoreFailed, &what))
            })
        })
}

/// The progress of this replica set's restores that run on the tablets of another, under the ids of those restores.
pub fn jobs_elsewhere(context: &BackupContext<'_>) -> Vec<JobReport> {
    let job = |restore: &Restore| {
        let host = retired::host(context.state, restore).filter(|it| **it != restore.set)?;
        let mut job = context
            .job(restore.workers.first()?, &restore_job(restore, host))?
            .clone();
        job.id.name.clone_from(&restore.id);
        Some(job)
    };
    context.restores().filter_map(job).collect()
}

/// The result of one restore step: a commit, None to keep waiting, or the reason why the restore has failed.
type RestoreStep = Result<Option<Commit>, String>;

/// The result of one worker's restore job. None while the job is still running.
fn outcome<'a>(
    context: &BackupContext<'a>,
    restore: &Restore,
    worker: &TabletAlias,
) -> Result<Option<&'a RestoreFacts>, String> {
    match context.job(worker, &restore_job(restore, &context.set.name)) {
        Some(JobReport {
            problem: Some(it), ..
        }) => Err(format!("{worker}: {} ({})", it.message, it.code)),
        _ if context.is_gone(worker) => Err(format!("{worker} has stopped answering")),
        report => Ok(report.and_then(|it| it.restored.as_ref())),
    }
}

fn done(context: &BackupContext<'_>, restore: &Restore, facts: &RestoreFacts) -> Commit {
    let done = Restore {
        state: RestoreState::Done,
        facts: Some(facts.clone()),
        ..restore.clone()
    };
    context.with_restore(
        done,
        EventKind::RestoreDone,
        &format!("has finished, at GTID set {}", facts.gtid),
    )
}

fn beside(context: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    if retired::shards(context.state, restore).is_empty() {
        return Err("its keyspace was deleted".to_owned());
    }
    if let Some(worker) = restore.workers.first() {
        let was_disturbed =
            restore.epoch != context.set.epoch || !context.is_stable() || context.is_gone(worker);
        match outcome(context, restore, worker) {
            Ok(facts) => return Ok(facts.map(|facts| done(context, restore, facts))),
            Err(_) if was_disturbed && restore.attempt < ATTEMPTS_MAX => {}
            Err(error) => return Err(error),
        }
    }
    let able = context
        .tablets()
        .filter(|it| context.is_stable() && workers::takes_tasks(context, &it.alias));
    let best = able.min_by_key(|it| {
        (
            workers::rank(context, it),
            context.jobs(&it.alias).len(),
            Reverse(&it.alias),
        )
    });
    Ok(best.map(|tablet| {
        let begun = Restore {
            workers: vec![tablet.alias.clone()],
            attempt: restore.attempt + 1,
            epoch: context.set.epoch,
            ..restore.clone()
        };
        context.with_restore(
            begun,
            EventKind::RestoreBegun,
            &format!("runs on {}", tablet.alias),
        )
    }))
}

fn stage(context: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    let outcomes = restore
        .workers
        .iter()
        .map(|it| outcome(context, restore, it));
    let staged: Vec<_> = outcomes.collect::<Result<_, _>>()?;
    let reports: Option<Vec<&Report>> = restore
        .workers
        .iter()
        .map(|it| context.answer(it))
        .collect();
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
            .fold(context.set.epoch.max(restore.epoch), Epoch::max)
            .next();
        return begin_lineage(context, next, &facts.gtid).map(Some);
    }
    may_replace(context, &restore.workers[0])?;
    let primary = context
        .set
        .primary
        .as_ref()
        .and_then(|it| context.answer(it)?.gtid.as_ref());
    if primary.is_none_or(|it| !it.executed.contains(&facts.gtid)) {
        return Err("the primary lacks transactions of the restored data: try again".to_owned());
    }
    next.epoch = context.set.epoch;
    Ok(Some(context.with_restore(
        next,
        EventKind::RestoreInstalling,
        "replaces the data of its tablet",
    )))
}

/// Starts a new lineage: the replica set is formed again from the tablets with restored data. The others are deleted.
fn begin_lineage(
    context: &BackupContext<'_>,
    restore: Restore,
    gtid: &GtidSet,
) -> Result<Commit, String> {
    let (state, epoch) = (context.state, restore.epoch);
    let what = format!(
        "starts lineage {epoch} of {} at GTID set {gtid}",
        context.set.name
    );
    let mut commit = context.with_restore(restore.clone(), EventKind::RestoreInstalling, &what);
    for alias in context
        .tablets()
        .map(|it| &it.alias)
        .filter(|it| !restore.workers.contains(it))
    {
        if context.answer(alias).is_some() {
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
        ..ReplicaSet::forming(context.set.name.clone(), context.set.durability)
    };
    let origin = Origin {
        lineage: restore.point.lineage,
        gtid: gtid.clone(),
    };
    let policy = context.policy.forked(epoch, origin, context.now.unix_ms);
    commit.put(state, RecordValue::ReplicaSet(set));
    commit.put(state, RecordValue::BackupPolicy(policy));
    Ok(commit)
}

fn install(context: &BackupContext<'_>, restore: &Restore) -> RestoreStep {
    let facts = restore
        .facts
        .as_ref()
        .ok_or("no restored data is ready to install")?;
    let is_whole_set = restore.kind == RestoreKind::ReplicaSet;
    let left = || {
        restore
            .workers
            .iter()
            .filter(|it| context.state.tablets.contains_key(it))
    };
    left().next().ok_or("its tablets were deleted")?;
    for worker in left() {
        let is_installed = match outcome(context, restore, worker) {
            // Keeps waiting: giving up would let the replica set form from a mix of old and restored data.
            Err(_) if is_whole_set => false,
            outcome => outcome?.is_some(),
        };
        let position = context.answer(worker).and_then(|it| it.gtid.as_ref());
        let runs = position.is_some_and(|it| {
            it.executed == facts.gtid || !is_whole_set && it.executed.contains(&facts.gtid)
        });
        if !is_installed || !runs {
            return Ok(None);
        }
    }
    let mut commit = done(context, restore, facts);
    if is_whole_set {
        // The new lineage gets its own backup, so that the old lineage can expire.
        commit.put(context.state, RecordValue::Backup(context.new_backup()));
    }
    Ok(Some(commit))
}
