//! Operations on the supervised mysqld: find its binaries, render its configuration, initialise its data directory,
//! start and stop it through the guard, query it over its unix socket, probe it, truncate unacknowledged transactions,
//! and clone it.
//!
//! This module makes no decisions: `agent/core` decides, through the supervisor, when each operation runs.

use std::{
    io,
    path::{Path, PathBuf},
};

pub mod admin_conn;
pub mod adopt;
pub mod binaries;
pub mod certificates;
pub mod clone;
pub mod contended;
pub mod error_log;
pub mod incomplete_binlogs;
pub mod init;
pub mod lock_waits;
pub mod lost;
pub mod my_cnf;
pub mod orphans;
pub mod passwords;
pub mod prepared;
pub mod probe;
pub mod rewind;
pub mod safe_settings;
pub mod server_metrics;
pub mod service;
pub mod staged;
pub mod table_sizes;
pub mod uncopied;
pub mod users;
pub mod version;

mod accounts;
mod template;

pub(crate) use accounts::{
    REPLICATION_RIGHTS, after_restore, app_account, app_commit_grants, clone_account,
    stream_account,
};

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

/// The internal accounts of every mysqld.
pub const ADMIN_USER: &str = "vt_admin";
/// Being copied; each tablet replicates with an account of its own.
pub const CLONE_USER: &str = "vt_clone";
pub const APP_USER: &str = "vt_app";
/// The schema of Vitrail's own tables on every tablet; the router's account cannot see it.
pub const INTERNAL_SCHEMA: &str = "vitrail";
/// In mysqld's data directory: whose it is.
pub const OWNER_FILE: &str = "vitrail-tablet";
/// What no application may see, by partial revokes.
const INTERNAL_SCHEMAS: [&str; 3] = ["mysql", "sys", INTERNAL_SCHEMA];
/// Which rows of `performance_schema.threads` are sessions of applications: all but the agents', the host's root user's and the server's own.
/// A user of the routers may be named root too, and comes over TCP.
pub const IS_CLIENT: &str = "processlist_user NOT IN ('vt_admin', 'vt_clone', 'event_scheduler', 'system user') \
     AND (processlist_user <> 'root' OR COALESCE(processlist_host, 'localhost') <> 'localhost') \
     AND processlist_user NOT LIKE 'vtr\\_%'";

/// A text inside single quotes of a statement.
pub(crate) fn quoted(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\'', "\\'")
}

/// Where the files of one tablet lie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The agent's data directory: sockets, my.cnf, logs, markers.
    pub data_dir: PathBuf,
    /// mysqld's data directory; nothing but mysqld's files lie in it.
    pub mysql_dir: PathBuf,
}

impl Layout {
    /// `mysql_dir` defaults to `mysql` in the agent's data directory.
    pub fn new(data_dir: &Path, mysql_dir: Option<&Path>) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            mysql_dir: mysql_dir.map_or_else(|| data_dir.join("mysql"), Path::to_owned),
        }
    }

    /// mysqld's directory is there, and was made by an agent, whole.
    pub fn is_prepared(&self) -> io::Result<bool> {
        self.mysql_dir.join(OWNER_FILE).try_exists()
    }

    /// Where an operator says that the data of this tablet are lost for good. It holds for one directory that is made in their place.
    pub fn given_up(&self) -> PathBuf {
        self.data_dir.join("data-given-up")
    }

    /// mysqld's unix socket.
    pub fn socket(&self) -> PathBuf {
        self.data_dir.join("mysqld.sock")
    }

    pub fn my_cnf(&self) -> PathBuf {
        self.data_dir.join("my.cnf")
    }

    /// mysqld's error log.
    pub fn error_log(&self) -> PathBuf {
        self.data_dir.join("mysqld.log")
    }

    pub fn pid_file(&self) -> PathBuf {
        self.data_dir.join("mysqld.pid")
    }

    /// Where backups are verified and tables restored. It needs room for a copy of the data.
    pub fn jobs_dir(&self) -> PathBuf {
        self.data_dir.join("backup/jobs")
    }

    /// Where the archive waits while the store is away.
    pub fn spool_dir(&self) -> PathBuf {
        self.data_dir.join("backup/spool")
    }

    /// Where transactions that were cut off are kept.
    pub fn lost_dir(&self) -> PathBuf {
        self.data_dir.join("lost")
    }
}
