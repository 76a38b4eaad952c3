//! Operations on the supervised mysqld: find its binaries, render its configuration, initialise its data directory,
//! start and stop it through the guard, query it over its unix socket, probe it, truncate unacknowledged transactions,
//! and clone it.
//!
//! This module makes no decisions: `agent/core` decides, through the supervisor, when each operation runs.

use std::{
    io,
    path::{Path, PathBuf},
};

use vt_backup::Server;
use vt_client::{Account, Address};

use crate::config::Config;

pub mod admin_conn;
pub mod adopt;
pub mod binaries;
pub mod certificates;
pub mod clone;
pub mod contended;
pub mod error_log;
pub mod incomplete_binlogs;
pub mod init;
pub mod load;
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
pub mod table_caches;
pub mod table_sizes;
pub mod uncopied;
pub mod undone_renames;
pub mod users;
pub mod version;

mod accounts;
mod template;
mod time_zones;

pub(crate) use accounts::{
    APP_TABLES, REPLICATION_RIGHTS, after_restore, app_account, app_commit_grants, clone_account,
    stream_account,
};

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

/// Selects the definers of views, routines, triggers and events, each as `user@host`.
pub(crate) const DEFINERS: &str = "SELECT CAST(definer AS BINARY) FROM information_schema.views \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.routines \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.triggers \
    UNION SELECT CAST(definer AS BINARY) FROM information_schema.events";

/// The internal accounts of every mysqld.
pub const ADMIN_USER: &str = "vt_admin";
/// The account that CLONE uses on the donor. For replication, each tablet has its own account.
pub const CLONE_USER: &str = "vt_clone";
pub const APP_USER: &str = "vt_app";
/// The schema of Vitrail's own tables on every tablet; the router's account cannot see it.
pub const INTERNAL_SCHEMA: &str = "vitrail";
/// The file in mysqld's data directory that names the tablet that owns it.
pub const OWNER_FILE: &str = "vitrail-tablet";
/// The schemas that partial revokes hide from applications.
const INTERNAL_SCHEMAS: [&str; 3] = ["mysql", "sys", INTERNAL_SCHEMA];
/// Selects application sessions in `performance_schema.threads`: all except those of the agents, local root and mysqld
/// itself. A router user may also be named root, but connects over TCP.
pub const IS_CLIENT: &str = "processlist_user NOT IN ('vt_admin', 'vt_clone', 'event_scheduler', 'system user') \
     AND (processlist_user <> 'root' OR COALESCE(processlist_host, 'localhost') <> 'localhost') \
     AND processlist_user NOT LIKE 'vtr\\_%'";

/// Escapes text for use inside single quotes in SQL.
pub(crate) fn quoted(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\'', "\\'")
}

/// The paths of one tablet's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The agent's data directory: sockets, my.cnf, logs, markers.
    pub data_dir: PathBuf,
    /// mysqld's data directory, which contains only mysqld's files.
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

    /// Whether mysqld's data directory exists and was fully initialised by an agent.
    pub fn is_prepared(&self) -> io::Result<bool> {
        self.mysql_dir.join(OWNER_FILE).try_exists()
    }

    /// The file that an operator creates to declare this tablet's data lost. The agent then initialises new data once.
    pub fn given_up(&self) -> PathBuf {
        self.data_dir.join("data-given-up")
    }

    pub fn socket(&self) -> PathBuf {
        self.data_dir.join("mysqld.sock")
    }

    pub fn my_cnf(&self) -> PathBuf {
        self.data_dir.join("my.cnf")
    }

    /// The CAs that verify the server of a migration.
    pub fn old_server_ca(&self) -> PathBuf {
        self.data_dir.join("old-server-ca.pem")
    }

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

    /// The directory that buffers the binary log archive while the backup store is unreachable.
    pub fn spool_dir(&self) -> PathBuf {
        self.data_dir.join("backup/spool")
    }

    /// The directory for transactions that were truncated from the binary log.
    pub fn lost_dir(&self) -> PathBuf {
        self.data_dir.join("lost")
    }
}

/// This host's mysqld, with the agent's account.
pub fn own_server(config: &Config) -> Server {
    Server {
        address: Address::Socket(Layout::new(&config.data_dir, None).socket()),
        account: Account {
            user: ADMIN_USER.to_owned(),
            password: config.credentials.admin.clone(),
        },
    }
}
