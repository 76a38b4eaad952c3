//! Decides when a tablet's job may start, how fast a backup reads, when data may be replaced, and which binary logs to
//! purge.

use vt_proto::{
    desired::{Desired, Goal},
    epoch::Epoch,
    gtid::GtidSet,
    report::{MysqldState, Report},
    task::JobKind,
    topology::TabletKind,
};

/// The bytes per second that a backup may read from a serving tablet.
const PACE: u64 = 200_000_000;
/// With more replication lag than this, a backup slows to a tenth of its rate.
const LAG_MS_MAX: u64 = 10_000;
/// With more free space than this, a disk never counts as nearly full, however large it is.
const PLENTY_BYTES: u64 = 8 << 30;
/// A binary log younger than this is not purged even on a full disk, because replicas and the archive may need it.
const YOUNG_S: u64 = 600;

/// Whether desired state `new` may replace `old`. A deposed leader may still send older ones.
pub fn is_newer(new: &Desired, old: &Desired) -> bool {
    let revisions = new.tasks.as_ref().zip(old.tasks.as_ref());
    new.generation >= old.generation
        && revisions.is_none_or(|(new, old)| new.revision >= old.revision)
}

/// Whether a job may start. The host may have lost its data since, and an empty server must not be backed up.
pub fn may_start(kind: JobKind, report: &Report) -> bool {
    let is_whole = report.mysqld == MysqldState::Running && !report.amnesiac;
    is_whole || !matches!(kind, JobKind::Copy | JobKind::Verify)
}

/// A backup's rate limit in bytes per second. 0 means no limit.
pub fn pace(report: &Report) -> u64 {
    let lag_ms = report.replication.as_ref().and_then(|it| it.lag_ms);
    match report.tablet.kind {
        _ if lag_ms > Some(LAG_MS_MAX) || report.has_bad_disk() => PACE / 10,
        TabletKind::Replica => PACE,
        TabletKind::Rdonly => 0,
    }
}

/// Whether restored data may replace the tablet's. Not after a change of primary, which may rely on the tablet's data.
pub fn may_install(goal: &Goal, epoch: Epoch, ordered_in: Epoch) -> bool {
    let is_spare = match goal {
        Goal::Replica { candidacy, .. } => *candidacy == Default::default(),
        goal => *goal == Goal::Standby,
    };
    is_spare && epoch == ordered_in
}

pub fn is_short_of_space(free_bytes: u64, total_bytes: u64) -> bool {
    free_bytes < (total_bytes / 10).min(PLENTY_BYTES)
}

/// The oldest file of a binary log.
#[derive(Clone, Debug)]
pub struct OldestLog {
    /// Seconds since the file was last written.
    pub age_s: u64,
    /// The GTIDs of all transactions up to the end of this file.
    pub through: GtidSet,
}

/// Why a binary log file is purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    Expired,
    /// Purged early to free disk space. A tablet that was offline may then need a clone.
    Early,
    /// Purged before it was archived, to free disk space. The archive may get a gap.
    Unarchived,
}

/// Whether and why to purge the oldest binary log. `expire_s` is `binlog_expire_logs_seconds`; 0 means never.
pub fn purge(
    oldest: &OldestLog,
    archived: &GtidSet,
    expire_s: u64,
    is_short: bool,
) -> Option<Purge> {
    match archived.contains(&oldest.through) {
        true if expire_s > 0 && oldest.age_s >= expire_s => Some(Purge::Expired),
        _ if !is_short || oldest.age_s < YOUNG_S => None,
        true => Some(Purge::Early),
        false => Some(Purge::Unarchived),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unarchived_binary_log_is_purged_only_when_the_disk_is_full() {
        let until = |last: u32| {
            format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{last}")
                .parse()
                .unwrap()
        };
        for (age_s, archived, expire_s, is_short, verdict) in [
            (9_000, 10, 5_000, false, Some(Purge::Expired)),
            (9_000, 9, 5_000, false, None),
            (9_000, 10, 0, false, None),
            (4_000, 10, 5_000, false, None),
            (4_000, 10, 5_000, true, Some(Purge::Early)),
            (4_000, 9, 5_000, true, Some(Purge::Unarchived)),
            (60, 9, 5_000, true, None),
        ] {
            let oldest = OldestLog {
                age_s,
                through: until(10),
            };
            assert_eq!(
                purge(&oldest, &until(archived), expire_s, is_short),
                verdict
            );
        }
    }

    #[test]
    fn restored_data_are_not_installed_once_a_failover_has_begun() {
        assert!(may_install(&Goal::Standby, Epoch(4), Epoch(4)));
        assert!(!may_install(&Goal::Standby, Epoch(5), Epoch(4)));
        assert!(!may_install(&Goal::Revoke, Epoch(4), Epoch(4)));
    }
}
