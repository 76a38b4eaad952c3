//! The steps of a backup: choose a tablet, copy its data, choose a tablet again, and verify the backup by a test
//! restore.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupState},
    ids::TabletAlias,
    task::TaskProblem,
};

use super::{BackupContext, Commit, orders, workers};

/// A backup or its test restore is abandoned after this many failures.
const FAILURES_MAX: usize = 3;
/// The delay between a failure and the next attempt.
const RETRY_MS: u64 = 2_000;
/// How long a backup waits for binary log archiving to begin. A backup without an archive is better than none.
const ARCHIVE_PATIENCE_MS: u64 = 30_000;
/// Error codes that are not retried, because any other tablet would fail in the same way.
const LASTING: [&str; 2] = ["backup.engine", "backup.encrypted"];
/// Error codes that indicate a damaged backup, not a problem of the host that verifies it.
const DAMAGE: [&str; 5] = [
    "store.damaged",
    "store.missing",
    "verify.start",
    "verify.position",
    "verify.content",
];

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    let mut under_way = context.backups().filter(|it| it.is_under_way());
    under_way.find_map(|backup| match &backup.worker {
        Some(worker) => follow(context, backup, worker),
        None => {
            let worker = next_worker(context, backup).ok()?;
            let mut begun = Backup {
                worker: Some(worker.clone()),
                attempt: backup.attempt + 1,
                ..backup.clone()
            };
            let mut what = format!("is being verified by a test restore on {worker}");
            if backup.state == BackupState::Copying {
                begun.lineage = context.policy.lineage;
                what = format!("is being copied from {worker}");
            }
            Some(context.with_backup(begun, EventKind::BackupBegun, &what))
        }
    })
}

/// Why a pending backup of the replica set has not been assigned to a tablet yet.
pub fn waits_for(context: &BackupContext<'_>) -> Option<String> {
    let mut waiting = context
        .backups()
        .filter(|it| it.is_under_way() && it.worker.is_none());
    waiting.find_map(|backup| next_worker(context, backup).err())
}

fn next_worker<'a>(
    context: &BackupContext<'a>,
    backup: &Backup,
) -> Result<&'a TabletAlias, String> {
    let is_archived = context
        .archive()
        .is_some_and(|it| it.fresh_ms > 0 || it.problem.is_some());
    let why = if !context.is_stable() {
        "the replica set has no stable primary"
    } else if context.policy.collecting_until_ms > context.now.unix_ms {
        "unused objects are being deleted from the store"
    } else if !backup.failed_on.is_empty() && context.age_ms(backup.changed_ms) < RETRY_MS {
        "the last attempt has just failed"
    } else if context.policy.rules.archive
        && !is_archived
        && context.age_ms(backup.asked_ms) < ARCHIVE_PATIENCE_MS
    {
        "the archive is starting"
    } else {
        return workers::choose(context, backup);
    };
    Err(why.to_owned())
}

fn follow(context: &BackupContext<'_>, backup: &Backup, worker: &TabletAlias) -> Option<Commit> {
    let mut next = Backup {
        worker: None,
        ..backup.clone()
    };
    let report = context.job(worker, &orders::backup_job(backup));
    if let Some(report) = report.filter(|it| it.has_ended()) {
        if let Some(problem) = &report.problem {
            return Some(failed(context, next, worker, problem));
        }
        (next.error, next.failed_on) = (None, Vec::new());
        if backup.state == BackupState::Copying {
            (next.state, next.copy) = (BackupState::Verifying, report.copy.clone());
            return Some(context.with_backup(next, EventKind::BackupStored, "is stored"));
        }
        (next.state, next.proof) = (BackupState::Verified, report.restored.clone());
        next.verified_ms = Some(context.now.unix_ms);
        return Some(context.with_backup(
            next,
            EventKind::BackupVerified,
            "has passed its test restore",
        ));
    }
    if context.is_gone(worker) {
        let problem = TaskProblem {
            code: "task.silent".to_owned(),
            message: "the agent has stopped answering".to_owned(),
        };
        return Some(failed(context, next, worker, &problem));
    }
    let promoted = orders::is_in_the_way(context.set, backup, worker)
        .then_some("takes part in a change of primary");
    let why = promoted.or_else(|| workers::is_needed(context, worker))?;
    // Any tablet may take over, because the requested one may never be available again.
    next.asked_tablet = None;
    Some(context.with_backup(
        next,
        EventKind::BackupYielded,
        &format!("starts again, because {worker} {why}"),
    ))
}

fn failed(
    context: &BackupContext<'_>,
    mut backup: Backup,
    worker: &TabletAlias,
    problem: &TaskProblem,
) -> Commit {
    let error = format!("{worker}: {} ({})", problem.message, problem.code);
    let code = problem.code.as_str();
    backup.failed_on.push(worker.clone());
    let has_nobody = backup.state == BackupState::Copying && backup.asked_tablet.is_some();
    if backup.failed_on.len() >= FAILURES_MAX || LASTING.contains(&code) || has_nobody {
        backup.state = match backup.state {
            BackupState::Copying => BackupState::Failed,
            _ if DAMAGE.contains(&code) => BackupState::Damaged,
            _ if backup.verified_ms.is_some() => BackupState::Verified,
            _ => BackupState::Stored,
        };
    }
    let (kind, what) = match backup.state {
        BackupState::Damaged => (EventKind::BackupDamaged, "cannot be restored"),
        BackupState::Failed => (EventKind::BackupFailed, "has failed"),
        _ if backup.is_under_way() => (EventKind::BackupYielded, "will be retried"),
        _ => (EventKind::BackupFailed, "could not be verified"),
    };
    let what = format!("{what}: {error}");
    backup.error = Some(error);
    context.with_backup(backup, kind, &what)
}
