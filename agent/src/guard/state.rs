//! The guard's persistent state: the number of starts, and how to start mysqld again. It is written to disk before the
//! guard acts on it.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};

use super::{
    GuardError,
    protocol::{Exit, StartSpec},
    write_durably,
};

/// The contents of the state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Incremented before each start, so that no two runs of mysqld get the same number.
    pub incarnation: u64,
    /// The mysqld process of the current run, once it has been started.
    pub process: Option<ProcessMark>,
    pub spec: Option<StartSpec>,
    pub last_exit: Option<Exit>,
}

/// Identifies a process, even if its pid is reused later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessMark {
    pub pid: u32,
    /// The process's start time, in clock ticks since boot.
    pub start_ticks: u64,
}

impl State {
    /// Reads the state file. Returns the default state if the file does not exist.
    pub fn load(path: &Path) -> Result<Self, GuardError> {
        let text = match fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(GuardError::io("cannot read", path)(error)),
        };
        serde_json::from_slice(&text).map_err(|error| GuardError::State {
            path: path.to_owned(),
            reason: error.to_string(),
        })
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        let text = serde_json::to_vec(self)?;
        write_durably(path, &text)
    }
}
