//! The storage of a member's Raft log: load it at start, and persist one batch at a time. Everything else is in memory.
//!
//! `directory` builds the on-disk storage from `log` (segment files) and `sled` (the member's identity, snapshots).

use std::path::PathBuf;

use vt_coordinator_core::consensus::peer::{Batch, Stored};

mod directory;
mod files;
mod log;
pub mod memory;
mod sled;
mod space;

#[cfg(test)]
mod conformance;
#[cfg(test)]
mod damage;

pub use directory::DiskStorage;
pub use space::{Free, RESERVE_BYTES, Space};

/// The owner of a data directory. A member never uses the directory of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub member_id: u64,
    /// A random id set when the directory is created, so that an emptied directory is not taken for the one that voted.
    pub directory_id: String,
    /// None: the member belongs to no cluster yet.
    pub cluster_id: Option<String>,
}

/// Stores batches in order. Once `persist` has returned, the batch survives a crash of the process or the host.
///
/// The exception is a local snapshot (one without `reset`) and its new log start, which may be written later. Until
/// then the disk has the older snapshot and all entries since, which is the same state.
pub trait Storage: Send {
    /// Finishes all deferred work, and returns everything that was persisted.
    fn load(&mut self) -> Result<Stored, StorageError>;

    /// Writes a batch atomically, even across a crash. After [`StorageError::Full`] nothing has changed.
    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError>;

    /// Tests that the disk accepts a durable write, without changing anything.
    fn probe(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Does a small part of the deferred work. `idle` is true if no write is waiting.
    fn work(&mut self, idle: bool) -> Result<(), StorageError> {
        let _ = idle;
        Ok(())
    }

    /// Verifies that the disk has what was persisted. Called after [`StorageError::Full`], before the retry.
    fn recover(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// The free space. None if it is unlimited or unknown.
    fn free(&self) -> Option<Free> {
        None
    }
}

/// Why the stored data cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("{} cannot be used", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "{} is in use by another vt-coordinator: stop that one, or give this one a data_dir of its own",
        path.display()
    )]
    Locked { path: PathBuf },
    #[error(
        "{} belongs to {found}, and this is {here}: correct the configuration, or give this member an empty data_dir",
        path.display()
    )]
    Foreign {
        path: PathBuf,
        found: String,
        here: String,
    },
    #[error("{} cannot be written, the disk is full: free space there", path.display())]
    Full {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error(
        "{} is damaged: {what}. Move {} aside, and replace this member with `vtctl coordinator replace {member_id}`",
        path.display(), data_dir.display()
    )]
    Damaged {
        path: PathBuf,
        what: String,
        data_dir: PathBuf,
        member_id: u64,
    },
    #[error(
        "{} was written by a newer vt-coordinator (format {found}, this one understands up to {understood}): install the newer version",
        path.display()
    )]
    Newer {
        path: PathBuf,
        found: u32,
        understood: u32,
    },
}
