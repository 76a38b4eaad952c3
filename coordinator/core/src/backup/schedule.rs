//! Decides when a backup or a test restore is due. Schedules are in UTC; missed runs are replaced by a single one.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupRules, BackupState, DAY_MS, HOUR_MS},
};

use super::{BackupContext, Commit};
use crate::log::moves;

/// The delay before retrying after a backup or test restore was abandoned.
const AGAIN_MS: u64 = HOUR_MS;
/// The maximum interval between test restores of the newest backup.
const PROOF_MS: u64 = 7 * DAY_MS;

/// The first scheduled backup time after `after_ms`. None if there is no schedule.
pub fn next_ms(rules: &BackupRules, after_ms: u64) -> Option<u64> {
    let every = rules.every_ms.filter(|every| *every > 0)?;
    Some(after_ms + every - (after_ms + every - rules.at_ms % every) % every)
}

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    let rules = &context.policy.rules;
    if !context.is_stable() || context.backups().any(Backup::is_under_way) {
        return None;
    }
    let newest = context.backups().filter(|it| it.is_usable()).last();
    let is_due = next_ms(rules, newest.map_or(0, |it| it.asked_ms))
        .is_some_and(|due| newest.is_none() || due <= context.now.unix_ms);
    // If shards have just moved here, a first backup is due even without a schedule: the binlog archive needs one.
    let mut arrived =
        moves::unfinished(context.state).filter(|it| it.0.switched && it.1.is_of_shards());
    let is_due = is_due
        || newest.is_none() && rules.archive && arrived.any(|it| it.1.to == context.set.name);
    let has_just_failed = context.backups().last().is_some_and(|it| {
        it.state != BackupState::Verified
            && it.error.is_some()
            && context.age_ms(it.changed_ms) < AGAIN_MS.min(rules.every_ms.unwrap_or(AGAIN_MS))
    });
    if is_due && !has_just_failed {
        return Some(context.with_backup(
            context.new_backup(),
            EventKind::BackupAsked,
            "was started by the schedule",
        ));
    }
    let newest = newest.filter(|_| rules.archive || rules.every_ms.is_some())?;
    let is_stale = newest
        .verified_ms
        .is_none_or(|at| context.age_ms(at) > PROOF_MS);
    (is_stale && context.age_ms(newest.changed_ms) >= AGAIN_MS).then(|| {
        let again = Backup {
            state: BackupState::Verifying,
            failed_on: Vec::new(),
            ..newest.clone()
        };
        context.with_backup(again, EventKind::BackupChanged, "is due for a test restore")
    })
}
