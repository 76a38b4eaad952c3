//! The topology records for data backups: stores, policies, backups and restores. Times are Unix milliseconds.

use crate::{
    epoch::Epoch,
    gtid::GtidSet,
    ids::{KeyspaceName, ReplicaSetName, StoreName, TabletAlias},
};

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// How far a backup is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupState {
    /// It waits for a tablet, or one copies.
    Copying,
    /// It is stored, and waits for a test restore or is in one.
    Verifying,
    /// It is stored, and no test restore could be made.
    Stored,
    Verified,
    /// It is stored and cannot be restored.
    Damaged,
    /// No copy was made.
    Failed,
    Deleting,
}

/// What a restore makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreKind {
    /// A new keyspace beside the live one.
    Keyspace,
    Tablet,
    ReplicaSet,
}

/// How far a restore is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreState {
    /// Nothing that serves has been touched yet.
    Running,
    /// Tablets start on the restored data.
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
    /// Without one nothing is encrypted.
    pub key_file: Option<String>,
    pub key_id: Option<String>,
}

/// What an operator wants for the backups of one replica set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRules {
    /// Between two scheduled backups; without it backups are made on request only.
    pub every_ms: Option<u64>,
    /// Shifts the schedule from midnight UTC.
    pub at_ms: u64,
    pub archive: bool,
    pub keep_ms: u64,
    pub keep_weekly: u32,
    pub keep_monthly: u32,
    /// Every moment of so long a past stays reachable.
    pub log_ms: u64,
    /// A slower restore raises an alarm.
    pub restore_ms_max: Option<u64>,
}

/// Where a lineage left the one before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub lineage: u64,
    pub gtid: GtidSet,
}

/// The backups of one replica set. Every change of the set's backups and restores writes this record too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPolicy {
    pub set: ReplicaSetName,
    pub store: StoreName,
    pub rules: BackupRules,
    /// When the rules were changed last.
    pub since_ms: u64,
    /// 0, or the epoch with which the set went on after a restore or an accepted loss.
    pub lineage: u64,
    pub origin: Option<Origin>,
    pub archiver: Option<TabletAlias>,
    /// What the store had at `archived_ms`: tablets may purge these transactions.
    pub archived: GtidSet,
    pub archived_ms: u64,
    /// The newest gap of the archive for which a backup was started.
    pub gap: GtidSet,
    /// The leader deletes unused objects until then, and no copy may begin.
    pub collecting_until_ms: u64,
    /// An operator has accepted a loss: the first open epoch from this one on begins a lineage. Zero: none is due.
    pub forks_at: Epoch,
}

/// What a base copy holds, and what it cost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyFacts {
    pub tablet: String,
    pub server_version: String,
    /// The copy has at least these transactions.
    pub gtid: GtidSet,
    pub begin_ms: u64,
    pub end_ms: u64,
    pub bytes_data: u64,
    pub bytes_stored: u64,
}

/// What a mysqld found in restored data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreFacts {
    pub gtid: GtidSet,
    pub tables: u64,
    pub rows: u64,
    /// Until the data could be used; without the checks.
    pub took_ms: u64,
    /// The checksums of the tables were compared with a live tablet's.
    pub compared: bool,
}

/// One base copy of a replica set.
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
    /// The tablet that copies or verifies now.
    pub worker: Option<TabletAlias>,
    /// Grows with each worker, so that the report of an earlier one does not count.
    pub attempt: u32,
    pub failed_on: Vec<TabletAlias>,
    pub copy: Option<CopyFacts>,
    pub proof: Option<RestoreFacts>,
    pub verified_ms: Option<u64>,
    pub pinned: bool,
    pub error: Option<String>,
}

/// An exact position, and the base copy from which it is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub lineage: u64,
    pub backup: String,
    pub gtid: GtidSet,
    /// False: the copy alone, which has at least `gtid`.
    pub with_log: bool,
}

/// Tables that are restored into a new keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SideCopy {
    pub keyspace: KeyspaceName,
    pub into: KeyspaceName,
    /// Empty: all.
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
    /// Tablets that have data may set them aside.
    pub replace: bool,
    pub workers: Vec<TabletAlias>,
    pub attempt: u32,
    /// Of the replica set, when the workers were told.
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
    /// For a replica set that has never been backed up.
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

    /// Whether a set in this epoch may lack acknowledged writes of the lineage, so that nothing of it belongs there.
    pub fn is_left_by(&self, epoch: Epoch) -> bool {
        self.forks_at != Epoch::ZERO && epoch >= self.forks_at
    }

    /// The same rules for a new lineage, which has no archive yet.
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
    /// A backup that waits for a tablet.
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

    /// Whether a tablet works on it, or is to.
    pub fn is_under_way(&self) -> bool {
        matches!(self.state, BackupState::Copying | BackupState::Verifying)
    }

    /// Whether a restore may begin with it.
    pub fn is_usable(&self) -> bool {
        matches!(
            self.state,
            BackupState::Verifying | BackupState::Stored | BackupState::Verified
        )
    }

    /// Whether it is usable and has passed a test restore.
    pub fn is_proven(&self) -> bool {
        self.is_usable() && self.verified_ms.is_some()
    }

    /// The moment whose data it holds.
    pub fn time_ms(&self) -> u64 {
        self.copy.as_ref().map_or(self.asked_ms, |copy| copy.end_ms)
    }
}

impl Restore {
    pub fn is_under_way(&self) -> bool {
        matches!(self.state, RestoreState::Running | RestoreState::Installing)
    }
}
