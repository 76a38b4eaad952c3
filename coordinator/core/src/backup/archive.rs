//! Chooses the tablet that archives the binary log, and updates the records from its reports.

use std::cmp::Reverse;

use vt_proto::{
    audit::EventKind,
    backups::{BackupPolicy, BackupState, MINUTE_MS},
    ids::TabletAlias,
};

use super::{BackupContext, Commit, workers};
use crate::log::command::RecordValue;

/// An archiver that has not reported for this long is replaced.
const SILENCE_MS: u64 = 10_000;
/// The interval for committing the archive's position, which tells tablets which binary logs they may purge.
const CHECKPOINT_MS: u64 = 5 * MINUTE_MS;

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    if !context.policy.rules.archive || !context.is_stable() {
        return None;
    }
    if let Some(alias) = better_archiver(context) {
        let policy = BackupPolicy {
            archiver: Some(alias.clone()),
            ..context.policy.clone()
        };
        let message = format!("{alias} archives the binary log of {}", context.set.name);
        return Some(context.commit(
            RecordValue::BackupPolicy(policy),
            EventKind::ArchiveMoved,
            message,
        ));
    }
    let report = context.archive()?;
    let is_copying = context.backups().any(|it| it.state == BackupState::Copying);
    let break_ms = report
        .fresh_ms
        .max(context.now.unix_ms.saturating_sub(CHECKPOINT_MS));
    if report.diverged && !is_copying && context.backups().all(|it| it.asked_ms <= break_ms) {
        let what = "was started because the archive has diverged from the primary";
        return Some(context.with_backup(context.new_backup(), EventKind::ArchiveGap, what));
    }
    if !context.policy.gap.contains(&report.gap) && !is_copying {
        let what = format!(
            "was started because transactions {} were purged before they were archived",
            report.gap
        );
        let mut commit = context.with_backup(context.new_backup(), EventKind::ArchiveGap, &what);
        let policy = BackupPolicy {
            gap: report.gap.clone(),
            ..context.policy.clone()
        };
        commit.put(context.state, RecordValue::BackupPolicy(policy));
        return Some(commit);
    }
    (report.fresh_ms >= context.policy.archived_ms + CHECKPOINT_MS).then(|| {
        context.with_policy(|policy| {
            policy.archived = report.archived.clone();
            policy.archived_ms = report.fresh_ms;
        })
    })
}

/// A better tablet to archive the binary log. There is one if the current archiver is silent or locked out, or if it is
/// the primary or drained while another tablet is not.
fn better_archiver<'a>(context: &BackupContext<'a>) -> Option<&'a TabletAlias> {
    let may_connect = |alias| {
        context.state.tablets.contains_key(alias) && !context.set.locked_out.contains(alias)
    };
    let able = context
        .tablets()
        .filter(|it| workers::takes_tasks(context, &it.alias) && may_connect(&it.alias));
    let best = &able
        .min_by_key(|it| (workers::rank(context, it), Reverse(&it.alias)))?
        .alias;
    let Some(current) = &context.policy.archiver else {
        return Some(best);
    };
    let flaws = |alias| {
        (
            context.is_primary(alias),
            context.state.drains.contains_key(alias),
        )
    };
    let is_lost =
        !may_connect(current) || context.health.silent_ms(current, context.now) > SILENCE_MS;
    (is_lost || flaws(best) < flaws(current)).then_some(best)
}
