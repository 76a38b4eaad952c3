//! Starts the daemons of a local cluster in their own sessions, and stops them with a timeout. A process is identified by its pid
//! and start time, so a reused pid never gets a signal.

use std::{
    fs,
    io::{self, Read as _, Seek as _},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::{Deserialize, Serialize};

/// The first argument with which vtctl re-executes itself to start a daemon.
pub const DETACH_COMMAND: &str = "__detach";
/// The interval between checks of whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait after SIGKILL, when the kernel only has to clean up.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How many bytes at the end of a log are read to find its last lines.
const LOG_TAIL_BYTES: u64 = 8 << 10;
const LOG_TAIL_LINES: usize = 6;

/// Identifies a process, even if its pid is reused later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    /// The process's start time, in clock ticks since boot.
    pub start_ticks: u64,
    /// The kernel's boot id, needed because start times are relative to each boot.
    pub boot_id: String,
}

impl ProcessId {
    /// Identifies the running process that has this pid now.
    pub fn of(pid: i32) -> Option<Self> {
        let (state, start_ticks) = stat(pid)?;
        let boot_id = boot_id();
        // A zombie has already exited. Its pid only remains until its parent reaps it.
        (state != 'Z' && state != 'X').then_some(Self {
            pid,
            start_ticks,
            boot_id,
        })
    }

    /// Whether the process with this pid, start time and boot id is still running.
    pub fn alive(&self) -> bool {
        ProcessId::of(self.pid).as_ref() == Some(self)
    }

    /// Sends the signal if the process still runs.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        if !self.alive() {
            return Ok(());
        }
        match kill(Pid::from_raw(self.pid), signal) {
            Ok(()) | Err(nix::Error::ESRCH) => Ok(()),
            Err(error) => {
                Err(error).with_context(|| format!("cannot send {signal} to process {}", self.pid))
            }
        }
    }

    /// Sends SIGTERM, then SIGKILL after `limit`. Returns whether the process had to be killed.
    pub async fn end(&self, limit: Duration) -> anyhow::Result<bool> {
        self.signal(Signal::SIGTERM)?;
        if self.gone_within(limit).await {
            return Ok(false);
        }
        self.signal(Signal::SIGKILL)?;
        anyhow::ensure!(
            self.gone_within(KILL_TIMEOUT).await,
            "process {} did not exit after SIGKILL; its disk may be hanging",
            self.pid
        );
        Ok(true)
    }

    /// Waits up to `limit` for the process to exit, and returns whether it did.
    pub async fn gone_within(&self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        while self.alive() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        true
    }

    /// Writes the process's identity to a pid file.
    pub fn save(&self, path: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string(self).context("cannot write a pid file")?;
        crate::disk::write(path, 0o644, &text)
    }

    /// Reads a pid file, and returns the process that it names if that is still running.
    pub fn load_alive(path: &Path) -> anyhow::Result<Option<Self>> {
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(error).with_context(|| format!("cannot read {}", path.display()));
            }
        };
        let mark: Self = serde_json::from_str(&text)
            .with_context(|| format!("{} is not a valid pid file; remove it", path.display()))?;
        Ok(mark.alive().then_some(mark))
    }
}

/// State and start time of a process, from `/proc`.
fn stat(pid: i32) -> Option<(char, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program name is in parentheses, and may itself contain parentheses.
    let mut fields = text.get(text.rfind(')')? + 1..)?.split_whitespace();
    let state = fields.next()?.chars().next()?;
    // The state is field 3, and the start time is field 22.
    let start_ticks = fields.nth(18)?.parse().ok()?;
    Some((state, start_ticks))
}

fn boot_id() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

/// Starts a program with its arguments and `--config FILE`, detached from this terminal; its output goes to the log.
pub fn start(
    program: &Path,
    arguments: &[&str],
    config: &Path,
    log: &Path,
) -> anyhow::Result<ProcessId> {
    let open = fs::OpenOptions::new().create(true).append(true).open(log);
    let output = open.with_context(|| format!("cannot open {}", log.display()))?;
    let errors = output
        .try_clone()
        .context("cannot duplicate the log's file descriptor")?;
    let myself = std::env::current_exe().context("cannot find this program's file")?;
    let child = Command::new(myself)
        .arg(DETACH_COMMAND)
        .arg(program)
        .args(arguments)
        .arg("--config")
        .arg(config)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .current_dir("/")
        .spawn()
        .with_context(|| format!("cannot start {}", program.display()))?;
    let pid = i32::try_from(child.id()).context("the process id is out of range")?;
    ProcessId::of(pid).with_context(|| {
        format!(
            "{} exited immediately; see {}",
            program.display(),
            log.display()
        )
    })
}

/// Starts a new session (`setsid`) and executes the program. Called in a fresh process; returns only on failure.
pub fn detach(words: &[std::ffi::OsString]) -> anyhow::Error {
    let Some((program, arguments)) = words.split_first() else {
        return anyhow::anyhow!("nothing to start");
    };
    if let Err(error) = nix::unistd::setsid() {
        return anyhow::Error::new(error).context("cannot detach from the terminal");
    }
    close_inherited();
    let error = Command::new(program).args(arguments).exec();
    anyhow::Error::new(error).context(format!("cannot start {}", PathBuf::from(program).display()))
}

/// Closes inherited file descriptors. A daemon that kept a pipe open would block the pipe's reader forever.
fn close_inherited() {
    let Ok(entries) = fs::read_dir("/proc/self/fd") else {
        return;
    };
    let numbers: Vec<i32> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|number| *number > 2)
        .collect();
    for number in numbers {
        let _ = nix::unistd::close(number);
    }
}

/// The last lines of a log, for an error message.
pub fn log_tail(path: &Path) -> String {
    let read = || -> io::Result<String> {
        let mut file = fs::File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(io::SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = read().unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_id_does_not_match_a_reused_pid_or_another_boot() {
        let own = ProcessId::of(std::process::id().cast_signed()).unwrap();
        assert!(own.alive());
        let reused = ProcessId {
            start_ticks: own.start_ticks + 1,
            ..own.clone()
        };
        assert!(!reused.alive());
        let before_reboot = ProcessId {
            boot_id: "other".to_owned(),
            ..own
        };
        assert!(!before_reboot.alive());
    }

    #[tokio::test]
    async fn a_stopped_process_is_no_longer_reported_as_alive() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let mark = ProcessId::of(child.id().cast_signed()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sleep.json");
        mark.save(&path).unwrap();
        assert_eq!(ProcessId::load_alive(&path).unwrap(), Some(mark.clone()));
        // A zombie counts as exited, so the child need not be reaped first.
        assert!(!mark.end(Duration::from_secs(5)).await.unwrap());
        assert_eq!(ProcessId::load_alive(&path).unwrap(), None);
        child.wait().unwrap();
    }

    #[test]
    fn log_tail_returns_the_last_lines_of_a_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let lines: Vec<_> = (0..3_000).map(|n| format!("line {n}")).collect();
        fs::write(&path, lines.join("\n")).unwrap();
        let tail = log_tail(&path);
        assert!(
            tail.starts_with("line 2994") && tail.ends_with("line 2999"),
            "{tail}"
        );
        assert_eq!(log_tail(&dir.path().join("none")), "");
    }
}
