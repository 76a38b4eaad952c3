//! The status of a replica set's backups and of its binary log archive.

use indicatif::BinaryBytes;
use serde::Serialize;
use vt_proto::wire::{self, JobKind};

use super::Policy;
use crate::{
    output::{duration_text, list, or_dash},
    views::unless_empty,
    when,
};

/// One line with a replica set's restorable time range and how long a restore takes. `now_ms` is the leader's clock.
pub fn line(set: &wire::SetBackups, now_ms: u64) -> String {
    let ago = |ms: u64| duration_text(now_ms.saturating_sub(ms));
    let reach = match set.from_ms.zip(set.until_ms) {
        _ if set.policy.is_none() => return "not backed up".to_owned(),
        Some((from, until)) if until > from => format!(
            "can be restored to any time from {} until {} ago",
            when::text(from.next_multiple_of(1_000)),
            ago(until)
        ),
        Some((from, _)) => format!("can be restored to the backup of {}", when::text(from)),
        None if set.verified_ms.is_some() => "the store has not been read yet".to_owned(),
        None => return "has no restorable backup yet".to_owned(),
    };
    match set.verified_ms.zip(set.restore_ms) {
        _ if set.deleted => format!("{reach}; the replica set was deleted"),
        Some((at, took)) => format!(
            "{reach}; a test restore {} ago took {}",
            ago(at),
            duration_text(took)
        ),
        None => format!("{reach}; no test restore has passed yet"),
    }
}

/// Describes the current step of a backup job.
pub fn job_text(job: &wire::JobReport) -> Option<String> {
    let id = job
        .id
        .as_ref()
        .filter(|_| job.copy.is_none() && job.restored.is_none() && !job.step.is_empty())?;
    let what = match id.kind() {
        JobKind::Verify => "test restore: ",
        JobKind::Install => "replacing the data: ",
        _ => "",
    };
    let percent = (job.done.min(job.total).saturating_mul(100))
        .checked_div(job.total)
        .filter(|it| (1..100).contains(it));
    let step = job.problem.as_ref().map_or(&job.step, |it| &it.message);
    Some(format!(
        "{}: {what}{step}{}",
        id.name,
        percent.map_or(String::new(), |it| format!(", {it} %"))
    ))
}

#[derive(Debug, Serialize)]
pub struct Status {
    replica_set: String,
    summary: String,
    from: Option<String>,
    until: Option<String>,
    verified_at: Option<String>,
    restore_ms: Option<u64>,
    next_backup: Option<String>,
    policy: Option<Policy>,
    under_way: Vec<String>,
    pub alarms: Vec<wire::TaskProblem>,
}

impl Status {
    pub fn of(set: wire::SetBackups, now_ms: u64) -> Self {
        let waiting = set
            .waits_for
            .iter()
            .map(|why| format!("a backup is waiting: {why}"));
        Self {
            summary: line(&set, now_ms),
            from: set.from_ms.map(|ms| when::text(ms.next_multiple_of(1_000))),
            until: set.until_ms.map(when::text),
            verified_at: set.verified_ms.map(when::text),
            restore_ms: set.restore_ms,
            next_backup: set.next_backup_ms.map(when::text),
            under_way: set
                .jobs
                .iter()
                .filter_map(job_text)
                .chain(waiting)
                .collect(),
            alarms: set.alarms,
            policy: set.policy.map(Into::into),
            replica_set: set.replica_set,
        }
    }

    pub fn text(&self) -> String {
        let mut lines = vec![format!(
            "{}: {}",
            self.replica_set,
            self.summary.replace("; ", "\n  ")
        )];
        lines.extend(self.policy.iter().map(Policy::text));
        lines.extend(
            self.next_backup
                .iter()
                .map(|at| format!("next backup at {at}")),
        );
        lines.extend(self.under_way.iter().cloned());
        lines.extend(
            self.alarms
                .iter()
                .map(|it| format!("ALARM {}: {}", it.code, it.message)),
        );
        lines.join("\n  ")
    }
}

#[derive(Debug, Serialize)]
pub struct Archive {
    replica_set: String,
    archiver: Option<String>,
    epoch: Option<u64>,
    lag_ms: Option<u64>,
    archived: String,
    spool_bytes: u64,
    gap: Option<String>,
    problem: Option<String>,
}

impl Archive {
    pub fn of(set: wire::SetBackups, now_ms: u64) -> Self {
        let epoch = set.archive.as_ref().map(|it| it.epoch);
        let report = set.archive.unwrap_or_default();
        Self {
            replica_set: set.replica_set,
            archiver: set.policy.and_then(|it| it.archiver),
            epoch,
            lag_ms: (report.fresh_ms > 0).then(|| now_ms.saturating_sub(report.fresh_ms)),
            archived: report.archived,
            spool_bytes: report.spool_bytes,
            gap: unless_empty(report.gap),
            problem: report.problem,
        }
    }

    pub fn text(&self) -> String {
        let Some(archiver) = &self.archiver else {
            return format!(
                "no tablet archives the binary log of replica set {}",
                self.replica_set
            );
        };
        let mut items = vec![
            ("replica set", self.replica_set.clone()),
            ("archiver", archiver.clone()),
            ("epoch", or_dash(self.epoch)),
            ("behind", or_dash(self.lag_ms.map(duration_text))),
            ("spooled", BinaryBytes(self.spool_bytes).to_string()),
            ("position", or_dash(Some(&self.archived))),
        ];
        items.extend(self.gap.clone().map(|it| ("gap", it)));
        items.extend(self.problem.clone().map(|it| ("problem", it)));
        list(&items)
    }
}
