//! Lists the problems with a replica set's backups, and how to fix each. `vtctl` and the metrics show the same list.

use vt_proto::{
    backups::{Backup, BackupState, HOUR_MS},
    task::TaskProblem,
};

use super::BackupContext;

/// A scheduled backup, including its test restore, counts as late after this time.
const LATE_MS: u64 = 2 * HOUR_MS;
/// A running backup gets extra time by size, at 20 MB/s: the test restore reads all tables with a small buffer pool.
const BYTES_PER_MS_MIN: u64 = 20_000;
/// The archive's lag above which an alarm is raised.
const LAG_MS_MAX: u64 = 30_000;

/// The result of the leader's last scan of the backup store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreScan {
    /// Point-in-time recovery is possible to any time from `from_ms` to `until_ms`.
    pub from_ms: Option<u64>,
    pub until_ms: Option<u64>,
    /// The number of transactions after the newest backup that the archive lacks.
    pub gap_transactions: u64,
    /// Why the leader cannot use the store.
    pub problem: Option<String>,
    /// The first damage that the last check of the backup store found.
    pub damage: Option<String>,
}

type Check = fn(&BackupContext<'_>, &StoreScan) -> Option<String>;

/// All backup alarms, each as its code and the function that checks for it.
pub const ALARMS: [(&str, Check); 9] = [
    ("store.unusable", |_, scan| scan.problem.clone()),
    ("store.damaged", |_, scan| scan.damage.clone()),
    ("archive.diverged", diverged),
    ("archive.gap", gap),
    ("archive.behind", behind),
    ("archive.space", space),
    ("backup.failed", failed),
    ("backup.overdue", overdue),
    ("restore.slow", slow),
];

/// The backup alarms that are currently raised for the replica set.
pub fn alarms(context: &BackupContext<'_>, scan: &StoreScan) -> Vec<TaskProblem> {
    // A deleted replica set cannot be backed up again, so only the alarms about the store apply.
    let relevant = ALARMS
        .iter()
        .filter(|it| !context.is_deleted() || it.0.starts_with("store."));
    let raised = relevant.filter_map(|(code, check)| {
        Some(TaskProblem {
            code: (*code).to_owned(),
            message: check(context, scan)?,
        })
    });
    raised.collect()
}

fn diverged(context: &BackupContext<'_>, _: &StoreScan) -> Option<String> {
    context.archive().filter(|it| it.diverged)?.problem.clone()
}

fn gap(context: &BackupContext<'_>, scan: &StoreScan) -> Option<String> {
    let (count, set) = (scan.gap_transactions, &context.set.name);
    (count > 0).then(|| format!("the archive lacks {count} transactions after the newest backup: run `vtctl backup create {set}`"))
}

impl BackupContext<'_> {
    /// An upper bound for the archive's lag. None if the replica set has no archive.
    pub fn archive_lag_ms(&self, scan: &StoreScan) -> Option<u64> {
        let reported = self.archive().map(|it| it.fresh_ms).filter(|at| *at > 0);
        let known = self
            .policy
            .archived_ms
            .max(self.policy.since_ms)
            .max(scan.until_ms.unwrap_or(0));
        self.policy
            .rules
            .archive
            .then(|| self.age_ms(reported.unwrap_or(known)))
    }
}

fn behind(context: &BackupContext<'_>, scan: &StoreScan) -> Option<String> {
    let seconds = context
        .archive_lag_ms(scan)
        .filter(|lag| *lag > LAG_MS_MAX)?
        / 1_000;
    let why = match context.archive() {
        Some(report) => report.problem.as_deref().unwrap_or("it is catching up"),
        None => "no tablet is archiving the binary log; see `vtctl tablet list`",
    };
    Some(format!("the archive is {seconds} s behind: {why}"))
}

fn space(context: &BackupContext<'_>, _: &StoreScan) -> Option<String> {
    let mut reports = context.tablets().filter_map(|it| context.answer(&it.alias));
    let short = reports.find(|it| it.tasks.as_ref().is_some_and(|it| it.short_of_space))?;
    Some(format!(
        "{} is short of disk space and purges binary logs early, even unarchived ones: free disk space",
        short.tablet.alias
    ))
}

fn failed(context: &BackupContext<'_>, _: &StoreScan) -> Option<String> {
    let last = context
        .backups()
        .filter(|it| !it.is_under_way() && it.state != BackupState::Deleting)
        .last()?;
    Some(format!("backup {}: {}", last.id, last.error.as_ref()?))
}

fn overdue(context: &BackupContext<'_>, _: &StoreScan) -> Option<String> {
    let rules = &context.policy.rules;
    let (since_ms, allowed_ms) = match context.newest_proven().map(Backup::time_ms) {
        Some(time_ms) => (time_ms, rules.every_ms? + LATE_MS),
        None if rules.archive || rules.every_ms.is_some() => (context.policy.since_ms, LATE_MS),
        None => return None,
    };
    let (age_ms, set) = (context.age_ms(since_ms), &context.set.name);
    let sizes = context
        .backups()
        .filter_map(|it| Some(it.copy.as_ref()?.bytes_data));
    let bytes = sizes
        .last()
        .filter(|_| context.backups().any(Backup::is_under_way));
    (age_ms > allowed_ms + bytes.unwrap_or(0) / BYTES_PER_MS_MIN).then(|| {
        format!(
            "no verified backup for {} h: run `vtctl backup create {set}`",
            age_ms / HOUR_MS
        )
    })
}

fn slow(context: &BackupContext<'_>, _: &StoreScan) -> Option<String> {
    let (took_ms, wanted_ms) = (
        context.newest_proven()?.proof.as_ref()?.took_ms,
        context.policy.rules.restore_ms_max?,
    );
    (took_ms > wanted_ms).then(|| {
        format!(
            "the last test restore took {} s, and --rto is {} s",
            took_ms / 1_000,
            wanted_ms / 1_000
        )
    })
}
