//! An agent's backup, archive and restore tasks, and its reports on them. A replica set without backups has no tasks.

pub use crate::wire::{SchemaPair, TaskProblem};
use crate::{
    backups::{CopyFacts, Origin, RestoreFacts, RestorePoint, Store},
    epoch::Epoch,
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
    topology::Endpoint,
};

/// What a job does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKind {
    Copy,
    Verify,
    /// Restore tables into other schemas of the primary.
    Beside,
    /// Restore a data directory next to the tablet's own.
    Stage,
    /// Set the tablet's data directory aside, and put the staged one in its place.
    Install,
}

/// An agent's backup, archive and restore work, which is separate from its replication role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tasks {
    /// The tasks' version, which only grows. The desired state has its own, so task changes never disturb a failover.
    pub revision: u64,
    pub store: Store,
    pub lineage: u64,
    pub origin: Option<Origin>,
    /// The current epoch and its primary. `None` while no primary of the replica set accepts writes.
    pub reign: Option<OpenEpoch>,
    pub archives: bool,
    /// The archived transactions, if the replica set has an archive. The agent then purges binary logs of these only.
    pub archived: Option<GtidSet>,
    pub jobs: Vec<Job>,
}

/// An epoch (the term of one primary) in which the primary has started to accept writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenEpoch {
    pub epoch: Epoch,
    pub primary: TabletAlias,
    pub mysql: Endpoint,
    pub start_gtid: GtidSet,
}

/// Identifies one attempt at a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId {
    pub kind: JobKind,
    /// The id of the backup or restore.
    pub name: String,
    pub attempt: u32,
}

/// A one-off task, such as a backup or a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    pub lineage: u64,
    pub epoch: Epoch,
    pub point: Option<RestorePoint>,
    pub schemas: Vec<SchemaPair>,
    pub tables: Vec<String>,
    /// The backups to restore from. `None` means those of the tablet's own replica set.
    pub source: Option<BackupSource>,
}

/// Where the backups of another replica set are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSource {
    pub set: ReplicaSetName,
    pub store: Store,
}

/// The progress of a job. The job has ended once `copy`, `restored` or `problem` is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReport {
    pub id: JobId,
    pub step: String,
    pub done: u64,
    /// The total amount of work, or 0 if it is unknown.
    pub total: u64,
    pub copy: Option<CopyFacts>,
    pub restored: Option<RestoreFacts>,
    pub problem: Option<TaskProblem>,
}

/// The progress of the binary log archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveReport {
    pub epoch: Epoch,
    pub archived: GtidSet,
    /// The store has every transaction committed up to this time; 0 if unknown.
    pub fresh_ms: u64,
    pub spool_bytes: u64,
    /// Transactions that the primary purged before they were archived.
    pub gap: GtidSet,
    pub diverged: bool,
    pub problem: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskReports {
    pub revision: u64,
    pub archive: Option<ArchiveReport>,
    pub jobs: Vec<JobReport>,
    /// The agent is purging binary logs early, because disk space is low.
    pub short_of_space: bool,
}

impl OpenEpoch {
    /// The previous epoch, and its transactions that survived the change of primary. `None` if the replica set
    /// restarted without data, which must not invalidate its binary log archive.
    pub fn ended(&self) -> Option<(u64, GtidSet)> {
        let before = self.epoch.0.saturating_sub(1);
        (!self.start_gtid.is_empty()).then(|| (before, self.start_gtid.clone()))
    }
}

impl JobReport {
    /// The report of a job that has just started.
    pub fn begun(id: JobId) -> Self {
        Self {
            id,
            step: "starting".to_owned(),
            done: 0,
            total: 0,
            copy: None,
            restored: None,
            problem: None,
        }
    }

    pub fn has_ended(&self) -> bool {
        self.copy.is_some() || self.restored.is_some() || self.problem.is_some()
    }
}
