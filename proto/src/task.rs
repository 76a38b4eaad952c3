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

/// What an agent does beside its goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tasks {
    /// Only grows. It is apart from the generation, so that a task never disturbs a failover.
    pub revision: u64,
    pub store: Store,
    pub lineage: u64,
    pub origin: Option<Origin>,
    /// Absent while the replica set has no open primary.
    pub reign: Option<OpenEpoch>,
    pub archives: bool,
    /// Set while the replica set has an archive: the agent purges binary logs, and only these transactions.
    pub archived: Option<GtidSet>,
    pub jobs: Vec<Job>,
}

/// An epoch whose primary is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenEpoch {
    pub epoch: Epoch,
    pub primary: TabletAlias,
    pub mysql: Endpoint,
    pub start_gtid: GtidSet,
}

/// Names one attempt at a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct JobId {
    pub kind: JobKind,
    /// The id of the backup or restore.
    pub name: String,
    pub attempt: u32,
}

/// A task that ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub id: JobId,
    pub lineage: u64,
    pub epoch: Epoch,
    pub point: Option<RestorePoint>,
    pub schemas: Vec<SchemaPair>,
    pub tables: Vec<String>,
    /// None: the backups of the tablet's own replica set.
    pub source: Option<BackupSource>,
}

/// Where the backups of another replica set are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSource {
    pub set: ReplicaSetName,
    pub store: Store,
}

/// How far a job is. It has ended once it has `copy`, `restored` or `problem`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReport {
    pub id: JobId,
    pub step: String,
    pub done: u64,
    /// 0 where it is not known.
    pub total: u64,
    pub copy: Option<CopyFacts>,
    pub restored: Option<RestoreFacts>,
    pub problem: Option<TaskProblem>,
}

/// How far the archive is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveReport {
    pub epoch: Epoch,
    pub archived: GtidSet,
    /// The store has everything that was committed until then; 0 where it is not known.
    pub fresh_ms: u64,
    pub spool_bytes: u64,
    /// Purged at the primary before they were archived.
    pub gap: GtidSet,
    pub diverged: bool,
    pub problem: Option<String>,
}

/// What an agent says of its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskReports {
    pub revision: u64,
    pub archive: Option<ArchiveReport>,
    pub jobs: Vec<JobReport>,
    /// The agent purges binary logs before their time.
    pub short_of_space: bool,
}

impl OpenEpoch {
    /// The epoch before this one, and what was kept of it. A set that began again without data must not void the archive of its past.
    pub fn ended(&self) -> Option<(u64, GtidSet)> {
        let before = self.epoch.0.saturating_sub(1);
        (!self.start_gtid.is_empty()).then(|| (before, self.start_gtid.clone()))
    }
}

impl JobReport {
    /// Of a job that has just begun.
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
