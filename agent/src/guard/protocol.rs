//! The protocol of the guard's control socket: one JSON object per line. It carries no passwords.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Longest line that either side reads.
pub const LINE_LENGTH_MAX: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Request {
    Status,
    /// Starts mysqld. Does nothing if it is already running.
    Start(StartSpec),
    /// SIGKILL mysqld.
    Kill,
    /// Sends mysqld SIGTERM, then SIGKILL after the timeout; SIGKILL at once if the `primary-open` marker exists.
    Stop {
        timeout_ms: u64,
    },
    /// Push the status now and at each start and exit, on this connection, until it is closed.
    Subscribe,
}

/// How mysqld is started. The guard keeps no configuration, so that an upgrade of MySQL needs no new guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartSpec {
    pub program: PathBuf,
    pub arguments: Vec<String>,
    /// The path of mysqld's socket. A killed mysqld leaves a stale lock file for it.
    pub socket: PathBuf,
    /// Where mysqld's standard output and error go; mysqld's own error log.
    pub log: PathBuf,
}

/// The guard's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    Status(Status),
    Refused(String),
}

/// The current state of mysqld, as the guard sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub guard_pid: u32,
    /// How many times mysqld was started.
    pub incarnation: u64,
    pub server: Server,
    /// The latest exit of mysqld. If mysqld is down, this is how its most recent run ended.
    pub last_exit: Option<Exit>,
    /// The guard was asked to stop, and is waiting for this primary to switch over first.
    #[serde(default)]
    pub stop_asked: bool,
}

impl Status {
    /// The process id while mysqld runs.
    pub fn pid(&self) -> Option<u32> {
        match self.server {
            Server::Down => None,
            Server::Running { pid, .. } | Server::Stopping { pid, .. } => Some(pid),
        }
    }
}

/// The state of the mysqld process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Server {
    Down,
    /// `adopted`: an earlier guard started the process, so its exit code will be unknown.
    Running {
        pid: u32,
        adopted: bool,
    },
    Stopping {
        pid: u32,
        adopted: bool,
    },
}

/// How one run of mysqld ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    pub incarnation: u64,
    pub code: Option<i32>,
    pub signal: Option<i32>,
    /// A human-readable description, such as `killed by signal 9`.
    pub how: String,
}

impl Exit {
    /// An exit whose code or signal is known.
    pub fn known(incarnation: u64, code: Option<i32>, signal: Option<i32>) -> Self {
        let how = match (code, signal) {
            (Some(code), _) => format!("exited with code {code}"),
            (None, Some(signal)) => format!("killed by signal {signal}"),
            (None, None) => "ended".to_owned(),
        };
        Self {
            incarnation,
            code,
            signal,
            how,
        }
    }

    /// The exit of a process that was not this guard's child, so that its exit code is unknown.
    pub fn unknown(incarnation: u64) -> Self {
        let how = "exited with unknown status, because an earlier guard had started it".to_owned();
        Self {
            incarnation,
            code: None,
            signal: None,
            how,
        }
    }
}
