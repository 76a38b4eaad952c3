//! Marker files in the agent's data directory, which the guard obeys even when no agent is running. Each contains an
//! explanation for operators.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{remove_durably, write_durably};

/// A marker file that the guard obeys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// mysqld must not start, because its replica set may have failed over.
    Fence,
    /// This mysqld may be a primary that accepts writes. A clean shutdown would acknowledge writes that no replica has.
    PrimaryOpen,
}

impl Marker {
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(match self {
            Self::Fence => "fence",
            Self::PrimaryOpen => "primary-open",
        })
    }

    /// Whether the marker file exists. To be safe, an unreadable directory counts as yes.
    pub fn is_set(self, data_dir: &Path) -> bool {
        self.path(data_dir).try_exists().unwrap_or(true)
    }

    /// Creates the marker file, and syncs it to disk.
    pub fn set(self, data_dir: &Path, text: &str) -> io::Result<()> {
        write_durably(&self.path(data_dir), text.as_bytes())
    }

    /// The marker file's text; `None` if it does not exist.
    pub fn text(self, data_dir: &Path) -> io::Result<Option<String>> {
        match fs::read_to_string(self.path(data_dir)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes the marker file, and syncs the removal to disk.
    pub fn clear(self, data_dir: &Path) -> io::Result<()> {
        remove_durably(&self.path(data_dir))
    }
}
