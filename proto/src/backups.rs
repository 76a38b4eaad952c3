//! The topology records for data backups: stores, policies, backups and restores. Times are Unix milliseconds.

use crate::{
    epoch::Epoch,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, StoreName, TabletAlias},
};

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
pub const DAY_MS: u64 = 24 * HOUR_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupState {
    /// The backup is waiting for a tablet, or a tablet is copying the data.
    Copying,
    /// The backup is stored, and its test restore is pending or running.
    Verifying,
    /// The backup is stored, but no test restore could be run.
    Stored,
    Verified,
    /// The backup is stored, but cannot be restored.
    Damaged,
    /// Copying the data failed, so there is no backup.
    Failed,
    Deleting,
}

/// The kind of target that a restore writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreKind {
    /// A new keyspace beside the live one.
    Keyspace,
    Tablet,
    ReplicaSet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreState {
    /// The restore is running, and has not changed any live data yet.
    Running,
    /// Tablets are starting on the restored data.
    Installing,
    Done,
    Failed,
}

/// Where backups are kept. Secrets stay in files, which have the same path on every host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub name: StoreName,
    pub url: String,
    pub credentials_file: Option<String>,
    /// The file with the encryption key. Without one, the store is not encrypted.
    pub key_file: Option<String>,
    pub key_id: Option<String>,
}

/// The operator's backup settings for one replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRules {
    /// The interval between scheduled backups. `None` means that backups are made only on request.
    pub every_ms: Option<u64>,
    /// The offset of the backup schedule from midnight UTC.
    pub at_ms: u64,
    pub archive: bool,
    pub keep_ms: u64,
    pub keep_weekly: u32,
    pub keep_monthly: u32,
    /// The point-in-time recovery window: any moment within this period can be restored.
    pub log_ms: u64,
    /// The restore time above which an alarm is raised.
    pub restore_ms_max: Option<u64>,
}

/// Where a backup history (lineage) branched off: its parent lineage, and the GTID set at that point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub lineage: u64,
    pub gtid: GtidSet,
}

/// The backup settings and state of one replica set. Any change to its backups and restores also rewrites this record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPolicy {
    pub set: ReplicaSetName,
    pub store: StoreName,
    pub rules: BackupRules,
    /// When the rules were changed last.
    pub since_ms: u64,
    /// The current backup history: 0, or the epoch in which the set resumed after a restore or an accepted data loss.
    pub lineage: u64,
    pub origin: Option<Origin>,
    pub archiver: Option<TabletAlias>,
    /// The transactions that the store had at `archived_ms`. Tablets may purge them from their binary logs.
    pub archived: GtidSet,
    pub archived_ms: u64,
    /// The newest GTIDs missing from the binary log archive for which a new backup has been started.
    pub gap: GtidSet,
    /// Until this time the leader is deleting unused objects, and no backup may start.
    pub collecting_until_ms: u64,
    /// After an accepted data loss, the first writable epoch from this one on starts a new backup history. Else zero.
    pub forks_at: Epoch,
}

/// The contents of a base backup, and the cost of making it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyFacts {
    pub tablet: String,
    pub server_version: String,
    /// The base backup contains at least these transactions.
    pub gtid: GtidSet,
    pub begin_ms: u64,
    pub end_ms: u64,
    pub bytes_data: u64,
    pub bytes_stored: u64,
}

/// The GTID set, table count and row count that a mysqld found in restored data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreFacts {
    pub gtid: GtidSet,
    pub tables: u64,
    pub rows: u64,
    /// The time until the restored data was usable, excluding the checks.
    pub took_ms: u64,
    /// The checksums of the tables were compared with a live tablet's.
    pub compared: bool,
}

/// One base backup of a replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub set: ReplicaSetName,
    pub id: String,
    pub lineage: u64,
    pub state: BackupState,
    pub asked_ms: u64,
    pub changed_ms: u64,
    pub asked_tablet: Option<TabletAlias>,
    pub allow_primary: bool,
    /// The tablet that is currently copying or verifying this backup.
    pub worker: Option<TabletAlias>,
    /// Incremented whenever a tablet is assigned to the backup, so that reports from an earlier one are ignored.
    pub attempt: u32,
    pub failed_on: Vec<TabletAlias>,
    pub copy: Option<CopyFacts>,
    pub proof: Option<RestoreFacts>,
    pub verified_ms: Option<u64>,
    pub pinned: bool,
    pub error: Option<String>,
}

/// The GTID position to restore to, and the base backup to start from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub lineage: u64,
    pub backup: String,
    pub gtid: GtidSet,
    /// Whether the binary log archive is applied. If not, only the base backup is restored; it has at least `gtid`.
    pub with_log: bool,
}

/// Tables that are restored into a new keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SideCopy {
    pub keyspace: KeyspaceName,
    pub into: KeyspaceName,
    /// The tables to restore. Empty means all.
    pub tables: Vec<String>,
}

/// One restore at one replica set. A keyspace on several sets has one record for each, with the same id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    pub set: ReplicaSetName,
    pub id: String,
    pub kind: RestoreKind,
    pub state: RestoreState,
    pub point: RestorePoint,
    pub side: Option<SideCopy>,
    /// Whether tablets that already have data may move it aside.
    pub replace: bool,
    pub workers: Vec<TabletAlias>,
    pub attempt: u32,
    /// The replica set's epoch when tablets were assigned to the restore.
    pub epoch: Epoch,
    pub asked_ms: u64,
    pub changed_ms: u64,
    pub facts: Option<RestoreFacts>,
    pub error: Option<String>,
}

impl Default for BackupRules {
    fn default() -> Self {
        Self {
            every_ms: None,
            at_ms: 3 * HOUR_MS,
            archive: true,
            keep_ms: 7 * DAY_MS,
            keep_weekly: 0,
            keep_monthly: 0,
            log_ms: 7 * DAY_MS,
            restore_ms_max: None,
        }
    }
}

impl BackupPolicy {
    /// Creates the policy of a replica set that has never been backed up.
    pub fn new(set: ReplicaSetName, store: StoreName, rules: BackupRules, now_ms: u64) -> Self {
        Self {
            set,
            store,
            rules,
            since_ms: now_ms,
            lineage: 0,
            origin: None,
            archiver: None,
            archived: GtidSet::new(),
            archived_ms: 0,
            gap: GtidSet::new(),
            collecting_until_ms: 0,
            forks_at: Epoch::ZERO,
        }
    }

    /// Whether `epoch` comes at or after an accepted data loss. The replica set may then lack acknowledged writes, so
    /// its backups belong to a new history (lineage).
    pub fn is_left_by(&self, epoch: Epoch) -> bool {
        self.forks_at != Epoch::ZERO && epoch >= self.forks_at
    }

    /// Returns a policy with the same rules for a new backup history (lineage), which has no binary log archive yet.
    #[must_use]
    pub fn forked(&self, epoch: Epoch, origin: Origin, now_ms: u64) -> Self {
        Self {
            lineage: epoch.0,
            origin: Some(origin),
            archiver: None,
            archived: GtidSet::new(),
            archived_ms: 0,
            since_ms: now_ms,
            gap: GtidSet::new(),
            forks_at: Epoch::ZERO,
            ..self.clone()
        }
    }
}

impl Backup {
    /// Creates a backup that has been requested and is waiting for a tablet.
    pub fn asked(set: ReplicaSetName, id: String, lineage: u64, now_ms: u64) -> Self {
        Self {
            set,
            id,
            lineage,
            state: BackupState::Copying,
            asked_ms: now_ms,
            changed_ms: now_ms,
            asked_tablet: None,
            allow_primary: false,
            worker: None,
            attempt: 0,
            failed_on: Vec::new(),
            copy: None,
            proof: None,
            verified_ms: None,
            pinned: false,
            error: None,
        }
    }

    /// Whether the backup is being copied or verified, or is waiting for that.
    pub fn is_under_way(&self) -> bool {
        matches!(self.state, BackupState::Copying | BackupState::Verifying)
    }

    /// Whether a restore may start from this backup.
    pub fn is_usable(&self) -> bool {
        matches!(
            self.state,
            BackupState::Verifying | BackupState::Stored | BackupState::Verified
        )
    }

    /// Whether the backup is usable and has passed a test restore.
    pub fn is_proven(&self) -> bool {
        self.is_usable() && self.verified_ms.is_some()
    }

    /// The point in time of the backup's data.
    pub fn time_ms(&self) -> u64 {
        self.copy.as_ref().map_or(self.asked_ms, |copy| copy.end_ms)
    }
}

impl Restore {
    pub fn is_under_way(&self) -> bool {
        matches!(self.state, RestoreState::Running | RestoreState::Installing)
    }
}
