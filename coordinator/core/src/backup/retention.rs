//! Decides which backups expire. Only verified backups count, and ages are measured from the newest verified one, so
//! nothing expires when backups stop or fail.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupRules, BackupState},
};

use super::{BackupContext, Commit, calendar};
use crate::log::command::RecordKey;

/// This many of the newest verified backups are kept, however old they are.
const PROVEN_MIN: usize = 2;
/// How many records of failed backups, and of finished restores, are kept for operators to read.
const ENDED_MAX: usize = 10;

/// The backups that have expired and may be deleted. `backups` must be sorted oldest first.
pub fn expired<'a>(rules: &BackupRules, backups: &[&'a Backup]) -> Vec<&'a Backup> {
    let all = || backups.iter().copied().filter(|it| !it.pinned);
    let failed = all().rev().filter(|it| it.state == BackupState::Failed);
    let mut expired: Vec<&Backup> = failed.skip(ENDED_MAX).collect();
    let proven: Vec<&Backup> = backups
        .iter()
        .copied()
        .filter(|it| it.is_proven())
        .collect();
    let (Some(newest), Some(floor)) = (proven.last(), proven.iter().nth_back(PROVEN_MIN - 1))
    else {
        return expired;
    };
    let now_ms = newest.time_ms();
    let mut kept = BTreeSet::new();
    if rules.archive {
        // Restoring to the start of the retention period needs a backup from before that time.
        let start = proven
            .iter()
            .rfind(|it| it.time_ms() + rules.log_ms <= now_ms);
        kept.extend(start.or(proven.first()).map(|it| &it.id));
        // Later backups are kept too. Otherwise the start of the binary log archive could never be deleted.
        kept.extend(
            proven
                .iter()
                .filter(|it| it.time_ms() + rules.log_ms > now_ms)
                .map(|it| &it.id),
        );
    }
    let periods = [
        (calendar::week as fn(u64) -> u64, rules.keep_weekly),
        (calendar::month, rules.keep_monthly),
    ];
    for (period, count) in periods.into_iter().filter(|(_, count)| *count > 0) {
        let last: BTreeMap<u64, &String> = proven
            .iter()
            .map(|it| (period(it.time_ms()), &it.id))
            .collect();
        kept.extend(last.into_values().rev().take(count as usize));
    }
    let before_ms = now_ms.saturating_sub(rules.keep_ms).min(floor.time_ms());
    expired.extend(all().filter(|it| {
        it.time_ms() < before_ms
            && !it.is_under_way()
            && it.state != BackupState::Deleting
            && !kept.contains(&it.id)
    }));
    expired
}

/// The earliest time for which the binary log archive is kept.
pub fn log_from_ms(context: &BackupContext<'_>) -> u64 {
    let newest_ms = context.newest_proven().map_or(0, Backup::time_ms);
    newest_ms.saturating_sub(context.policy.rules.log_ms)
}

/// Deletes the record of the oldest restore that has ended, if there are too many.
pub(crate) fn forget_restore(context: &BackupContext<'_>) -> Option<Commit> {
    let ended = || context.restores().filter(|it| !it.is_under_way());
    let oldest = ended().next().filter(|_| ended().count() > ENDED_MAX)?;
    let mut commit = context.with_policy(|_| ());
    commit.delete(
        context.state,
        RecordKey::Restore(oldest.set.clone(), oldest.id.clone()),
    );
    Some(commit)
}

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    if let Some(commit) = forget_restore(context) {
        return Some(commit);
    }
    let backups: Vec<&Backup> = context.backups().collect();
    let backup = expired(&context.policy.rules, &backups)
        .into_iter()
        .find(|it| !context.is_read(it))?;
    let deleting = Backup {
        state: BackupState::Deleting,
        ..backup.clone()
    };
    Some(context.with_backup(deleting, EventKind::BackupExpired, "has expired"))
}
