//! Errors of backups, archiving, restores and test restores. No message contains a secret.

use std::{
    io,
    path::{Path, PathBuf},
};

use vt_client::ConnectionError;
use vt_proto::gtid::GtidSet;
use vt_store::StoreError;
use vt_wire::Malformed;

pub type Result<T> = std::result::Result<T, BackupError>;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("mysqld: {0}")]
    Server(#[from] ConnectionError),
    #[error("cannot log in to mysqld at {address}: {reason}")]
    Login {
        address: String,
        reason: ConnectionError,
    },
    #[error("{}: {reason}", path.display())]
    Disk { path: PathBuf, reason: io::Error },
    #[error(
        "a backup would leave these tables empty: {0}. Change them with ALTER TABLE ... ENGINE=InnoDB"
    )]
    Engine(String),
    #[error(
        "{0} is outside the data directory, where a backup cannot restore it: create the table without DATA DIRECTORY"
    )]
    Outside(String),
    #[error(
        "backups do not support data that mysqld encrypts ({0}): turn that encryption off; the store has its own encryption"
    )]
    Encrypted(String),
    #[error("mysqld is already the donor of another CLONE: try again when that has finished")]
    Busy,
    #[error(
        "page {page} of {file} has a wrong checksum on this tablet: take the backup from another tablet, and check this tablet's disk"
    )]
    PageDamaged { file: String, page: u64 },
    #[error(
        "the primary and the archive have different transactions with the GTID {0}: take a backup now, because older backups cannot be rolled forward past that point"
    )]
    Diverged(GtidSet),
    #[error("{} is not empty, and a restore never overwrites data: move its contents elsewhere first", .0.display())]
    NotEmpty(PathBuf),
    #[error(
        "the backup is from MySQL {backup} and this host has {found}: restore it with {backup}, then upgrade"
    )]
    Version { backup: String, found: String },
    #[error("the restore needs {} MiB in {}, but only {} MiB are free: free up disk space, or use another host", needed >> 20, path.display(), free >> 20)]
    Room {
        path: PathBuf,
        needed: u64,
        free: u64,
    },
    #[error("a test restore in {} would leave the tablet too little of the {} MiB of free disk space: free up more, or add an rdonly tablet with a larger disk", path.display(), free >> 20)]
    Reserve { path: PathBuf, free: u64 },
    #[error("mysqld cannot apply the archive: {0}")]
    Apply(String),
    #[error("{0}")]
    Copy(String),
    #[error(
        "a transaction across replica sets, begun at {0}, was still unfinished at that point in time, and could be restored in part: choose a time before it began, or after it ended"
    )]
    PartialCommit(String),
    #[error("mysqld failed on the restored copy: {0}")]
    Start(String),
    #[error("the restore's mysqld {0}: free memory on this host, or give it a smaller buffer pool")]
    Memory(&'static str),
    #[error("the restored copy has the transactions {found}, but should have {expected}")]
    Position { found: GtidSet, expected: String },
    #[error("table {table}: {finding}")]
    Content { table: String, finding: String },
}

impl BackupError {
    /// A stable name for this error, for use in audit events and scripts.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Store(error) => error.code(),
            Self::Server(_) | Self::Login { .. } => "backup.server",
            Self::Disk { .. } => "backup.disk",
            Self::Engine(_) | Self::Outside(_) => "backup.engine",
            Self::Encrypted(_) => "backup.encrypted",
            Self::Busy => "backup.busy",
            Self::PageDamaged { .. } => "backup.page_damaged",
            Self::Diverged(_) => "archive.diverged",
            Self::NotEmpty(_) => "restore.not_empty",
            Self::Version { .. } => "restore.version",
            Self::Room { .. } | Self::Reserve { .. } => "restore.room",
            Self::Apply(_) => "restore.apply",
            Self::Copy(_) => "restore.copy",
            Self::PartialCommit(_) => "restore.partial_commit",
            Self::Memory(_) => "restore.memory",
            Self::Start(_) => "verify.start",
            Self::Position { .. } => "verify.position",
            Self::Content { .. } => "verify.content",
        }
    }
}

impl From<Malformed> for BackupError {
    fn from(error: Malformed) -> Self {
        Self::Server(error.into())
    }
}

/// For `map_err`: names the file that an error is about.
pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |reason| BackupError::Disk {
        path: path.to_owned(),
        reason,
    }
}
