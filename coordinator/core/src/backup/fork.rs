//! Starts a new lineage when a replica set continues after an accepted loss of writes.
//!
//! Within a lineage, a transaction that a failover discards was never acknowledged, and no restore includes it. After
//! an accepted loss the archive may have the only copy of acknowledged writes, so the end of the last epoch must not be
//! recorded in the old lineage.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupPolicy, BackupState, Origin},
    epoch::Epoch,
    topology::ReplicaSet,
};

use super::{BackupContext, Commit};
use crate::log::{
    command::{Change, RecordValue},
    state::State,
};

/// The policy change for the commit that accepts a loss. None if the set has no backups, or a loss is already recorded.
pub(crate) fn loss_accepted(state: &State, set: &ReplicaSet) -> Option<Change> {
    let record = state.backup_policies.get(&set.name)?;
    let policy = BackupPolicy {
        forks_at: set.epoch_of_next_primary(),
        ..record.value.clone()
    };
    (record.value.forks_at == Epoch::ZERO)
        .then(|| Change::put(record.revision, RecordValue::BackupPolicy(policy)))
}

pub(super) fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    let (set, old) = (context.set, context.policy);
    if !old.is_left_by(set.epoch) || !context.is_stable() {
        return None;
    }
    let origin = Origin {
        lineage: old.lineage,
        gtid: set.start_gtid.clone(),
    };
    let policy = old.forked(set.epoch, origin, context.now.unix_ms);
    let message = format!(
        "{} starts lineage {} after an accepted loss of writes: to recover the archived writes, run `vtctl restore --to TIME` with a time before this event",
        set.name, set.epoch
    );
    let policy = RecordValue::BackupPolicy(policy);
    let mut commit = context.commit(policy, EventKind::ArchiveForked, message);
    // A backup that was being taken starts again, as the first one of the new lineage.
    let copying = context
        .backups()
        .find(|it| it.state == BackupState::Copying);
    let first = Backup {
        lineage: set.epoch.0,
        worker: None,
        ..copying.cloned().unwrap_or_else(|| context.new_backup())
    };
    commit.put(context.state, RecordValue::Backup(first));
    Some(commit)
}
