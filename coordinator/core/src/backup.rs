//! Decisions about backups: which tablet archives the binary log, when and where a backup is taken and verified, which
//! backups expire, and the steps of a restore.
//!
//! Unlike failover decisions, these read the wall clock, because schedules and retention are in UTC. Only the restore
//! of a whole replica set changes that set's record.

mod alarms;
mod archive;
pub mod calendar;
mod context;
mod copies;
mod fork;
mod orders;
mod restores;
pub mod retention;
pub mod retired;
mod schedule;
mod store_scans;
pub mod torn_commits;
pub mod whole_commits;
mod workers;

pub use alarms::{ALARMS, StoreScan, alarms};
pub use context::{BackupContext, Commit, backups_of, restores_of};
pub use copies::waits_for;
pub(crate) use fork::loss_accepted;
pub use orders::{reign, tasks};
pub use restores::jobs_elsewhere;
pub(crate) use restores::{has_data, installing, interrupted, may_replace, of_older_lineage};
pub use schedule::next_ms;
pub use store_scans::{COLLECT_MS_MAX, Finding, note};
pub(crate) use workers::unfit;

/// The next step for one replica set, if there is one.
pub fn decide(context: &BackupContext<'_>) -> Option<Commit> {
    if context.is_deleted() {
        return None;
    }
    fork::decide(context)
        .or_else(|| restores::decide(context))
        .or_else(|| archive::decide(context))
        .or_else(|| copies::decide(context))
        .or_else(|| schedule::decide(context))
        .or_else(|| retention::decide(context))
}
