//! Turns the results of the leader's scans and deletions in a store into changes of records.

use vt_proto::{
    audit::EventKind,
    backups::{Backup, BackupState, CopyFacts, HOUR_MS},
};

use super::{BackupContext, Commit};
use crate::log::command::RecordKey;

/// The longest that backups wait while unused objects are deleted. A new backup might reuse one of those objects.
pub const COLLECT_MS_MAX: u64 = HOUR_MS;

/// A result of the leader's work in the backup store of one replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A backup is in the store. Its record is missing after a topology restore, or if the store was added again.
    Present {
        id: String,
        lineage: u64,
        copy: CopyFacts,
    },
    Damaged {
        id: String,
        why: String,
    },
    Deleted {
        id: String,
    },
    /// The leader is about to delete unused objects from the store. It starts only once this has been committed.
    CollectionBegins,
    CollectionEnds,
}

/// The commit that records a finding. None if the records already reflect it, or do not allow it.
pub fn note(context: &BackupContext<'_>, finding: Finding) -> Option<Commit> {
    let known = |id: &str| context.backups().find(|it| it.id == id).cloned();
    match finding {
        Finding::Present { id, .. } if known(&id).is_some() => None,
        Finding::Present { id, lineage, copy } => {
            let mut backup = Backup::asked(context.policy.set.clone(), id, lineage, copy.begin_ms);
            (backup.state, backup.copy) = (BackupState::Stored, Some(copy));
            // The backup may have been pinned or a monthly one, so it is pinned until an operator decides.
            backup.pinned = true;
            Some(context.with_backup(
                backup,
                EventKind::BackupFound,
                "was found in the store, and is pinned",
            ))
        }
        Finding::Damaged { id, why } => {
            let backup = known(&id).filter(Backup::is_usable)?;
            let what = format!("cannot be restored: {why}");
            let backup = Backup {
                state: BackupState::Damaged,
                worker: None,
                error: Some(why),
                ..backup
            };
            Some(context.with_backup(backup, EventKind::BackupDamaged, &what))
        }
        Finding::Deleted { id } => {
            known(&id).filter(|it| it.state == BackupState::Deleting)?;
            let mut commit = context.with_policy(|_| ());
            commit.delete(
                context.state,
                RecordKey::Backup(context.policy.set.clone(), id),
            );
            Some(commit)
        }
        Finding::CollectionBegins => {
            let is_used = context.backups().any(Backup::is_under_way)
                || context.restores().any(|it| it.is_under_way());
            let is_free = !is_used && context.policy.collecting_until_ms <= context.now.unix_ms;
            is_free.then(|| {
                context
                    .with_policy(|it| it.collecting_until_ms = context.now.unix_ms + COLLECT_MS_MAX)
            })
        }
        Finding::CollectionEnds => Some(context.with_policy(|it| it.collecting_until_ms = 0)),
    }
}
