//! The guard: the parent process of mysqld, which outlives restarts and upgrades of the agent.
//!
//! It reports mysqld's exit to subscribers within milliseconds, refuses to start mysqld while the fence marker exists,
//! and turns a stop into a kill while the role marker shows an open primary. When the guard itself is asked to stop, it
//! first waits briefly for that primary to hand over. It has no async runtime, opens no network port and never decides
//! to start mysqld: the agent does. The one exception is the restart that MySQL requests after CLONE.

use std::{
    fs::{self, File, TryLockError},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use nix::sys::signal::{SigSet, Signal};

pub mod marker;
pub mod process;
pub mod protocol;

mod control;
mod doublewrite;
mod keeper;
mod state;

/// Names of the guard's files in the agent's data directory.
pub const SOCKET_FILE: &str = "guard.sock";
pub const STATE_FILE: &str = "guard.json";
pub const LOCK_FILE: &str = "guard.lock";
/// A marker in mysqld's data directory during initialization. The leading dot lets mysqld treat the directory as empty.
pub const INITIALISING_FILE: &str = ".vitrail-initialising";
/// The guard's own log, if it is started detached.
pub const LOG_FILE: &str = "guard.log";

/// How long to wait for a killed process to release its file lock. Exiting takes less, even on a busy machine.
const HOLDER_END_TIME_MAX: Duration = Duration::from_secs(3);
const HOLDER_LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Longest path of a unix socket that the kernel takes, without the closing NUL.
pub const SOCKET_PATH_LENGTH_MAX: usize = 107;

/// The directories that a guard uses.
#[derive(Clone, Debug)]
pub struct GuardConfig {
    /// The agent's data directory, which holds the control socket, the state file and the markers.
    pub data_dir: PathBuf,
    /// mysqld's data directory. A mysqld that runs in it is adopted, unless it is only initializing the directory.
    pub mysql_dir: PathBuf,
}

/// Why a guard cannot run.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error("another guard is already running in {}, so this one exits", .0.display())]
    Taken(PathBuf),
    #[error(
        "the path of the control socket, {}, is longer than {SOCKET_PATH_LENGTH_MAX} bytes: choose a shorter data_dir",
        .0.display()
    )]
    PathTooLong(PathBuf),
    #[error("{what} {}: {source}", path.display())]
    Io {
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{}: invalid guard state file ({reason}); restore its last copy, or remove it while mysqld is stopped", path.display())]
    State { path: PathBuf, reason: String },
    #[error("cannot wait for signals: {0}")]
    Signals(nix::Error),
}

impl GuardError {
    fn io(what: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { what, path, source }
    }
}

/// Runs the guard until SIGTERM or SIGINT, and returns after mysqld has exited. Call it before any other thread exists:
/// a thread that does not block these signals would receive them, and end the process.
pub fn run(config: &GuardConfig) -> Result<(), GuardError> {
    // Detach from the terminal and the agent's process group. Under systemd this is already done, and the call fails.
    let _ = nix::unistd::setsid();
    let signals = termination_signals();
    // Block these signals before any thread exists, so that only the signal thread gets them. mysqld sets its own mask.
    signals.thread_block().map_err(GuardError::Signals)?;

    let _lock = take_lock(&config.data_dir)?;
    let (events, inbox) = mpsc::sync_channel(control::EVENTS_MAX);
    let mut keeper = keeper::Keeper::new(config, events.clone())?;
    control::listen(&config.data_dir.join(SOCKET_FILE), events.clone())?;
    thread::spawn(move || {
        while signals.wait().is_ok() {
            if events.send(keeper::Event::Terminate).is_err() {
                return;
            }
        }
    });
    keeper.run(&inbox);
    Ok(())
}

fn termination_signals() -> SigSet {
    let mut signals = SigSet::empty();
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        signals.add(signal);
    }
    signals
}

/// Locks the data directory, so that only one guard uses it.
fn take_lock(data_dir: &Path) -> Result<File, GuardError> {
    let path = data_dir.join(LOCK_FILE);
    match lock_alone(&path) {
        Ok(Some(file)) => Ok(file),
        Ok(None) => Err(GuardError::Taken(data_dir.to_owned())),
        Err(source) => Err(GuardError::io("cannot lock", &path)(source)),
    }
}

/// Locks a file exclusively. The kernel releases the lock when its process ends, so this waits briefly in case the
/// holder was just killed. `None`: another process still holds the lock.
pub fn lock_alone(path: &Path) -> std::io::Result<Option<File>> {
    let mut options = File::options();
    let file = options.create(true).truncate(false).write(true);
    let file = file.mode(0o600).open(path)?;
    let deadline = Instant::now() + HOLDER_END_TIME_MAX;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return Ok(None),
            Err(TryLockError::WouldBlock) => thread::sleep(HOLDER_LOOK_PAUSE),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

/// Writes a small file atomically: after a crash it has either its old or its new contents.
pub fn write_durably(path: &Path, contents: &[u8]) -> std::io::Result<()> {
    use std::io::Write;
    let fresh = path.with_extension("new");
    let mut file = File::options()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(&fresh)?;
    file.set_permissions(fs::Permissions::from_mode(0o600))?;
    file.write_all(contents)?;
    file.sync_all()?;
    fs::rename(&fresh, path)?;
    sync_parent(path)
}

/// Removes a file, if there is one; it is gone from the disk when this returns.
pub fn remove_durably(path: &Path) -> std::io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Makes the creation, renaming or removal of `path` survive a power cut.
pub fn sync_parent(path: &Path) -> std::io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

#[cfg(test)]
pub(crate) mod tests;
