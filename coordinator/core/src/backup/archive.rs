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

pub(super) fn decide(scene: &BackupContext<'_>) -> Option<Commit> {
    if !scene.policy.rules.archive || !scene.is_stable() {
        return None;
    }
    if let Some(alias) = better_archiver(scene) {
        let policy = BackupPolicy {
            archiver: Some(alias.clone()),
            ..scene.policy.clone()
        };
        let message = format!("{alias} archives the binary log of {}", scene.set.name);
        return Some(scene.commit(
            RecordValue::BackupPolicy(policy),
            EventKind::ArchiveMoved,
            message,
        ));
    }
    let report = scene.archive()?;
    let is_copying = scene.backups().any(|it| it.state == BackupState::Copying);
    let break_ms = report
        .fresh_ms
        .max(scene.now.unix_ms.saturating_sub(CHECKPOINT_MS));
    if report.diverged && !is_copying && scene.backups().all(|it| it.asked_ms <= break_ms) {
        let what = "was started because the archive has diverged from the primary";
        return Some(scene.with_backup(scene.new_backup(), EventKind::ArchiveGap, what));
    }
    if !scene.policy.gap.contains(&report.gap) && !is_copying {
        let what = format!(
            "was started because transactions {} were purged before they were archived",
            report.gap
        );
        let mut commit = scene.with_backup(scene.new_backup(), EventKind::ArchiveGap, &what);
        let policy = BackupPolicy {
            gap: report.gap.clone(),
            ..scene.policy.clone()
        };
        commit.put(scene.state, RecordValue::BackupPolicy(policy));
        return Some(commit);
    }
    (report.fresh_ms >= scene.policy.archived_ms + CHECKPOINT_MS).then(|| {
        scene.with_policy(|policy| {
            policy.archived = report.archived.clone();
            policy.archived_ms = report.fresh_ms;
        })
    })
}

/// The archiver stays unless it is silent or locked out, or is primary or drained while another tablet is neither.
fn better_archiver<'a>(scene: &BackupContext<'a>) -> Option<&'a TabletAlias> {
    let may_connect =
        |alias| scene.state.tablets.contains_key(alias) && !scene.set.locked_out.contains(alias);
    let able = scene
        .tablets()
        .filter(|it| workers::takes_tasks(scene, &it.alias) && may_connect(&it.alias));
    let best = &able
        .min_by_key(|it| (workers::rank(scene, it), Reverse(&it.alias)))?
        .alias;
    let Some(current) = &scene.policy.archiver else {
        return Some(best);
    };
    let flaws = |alias| {
        (
            scene.is_primary(alias),
            scene.state.drains.contains_key(alias),
        )
    };
    let is_lost = !may_connect(current) || scene.health.silent_ms(current, scene.now) > SILENCE_MS;
    (is_lost || flaws(best) < flaws(current)).then_some(best)
}
