//! One coordinator process with its own network namespace and filesystem. Any exit that the test did not cause is a
//! failure.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::MEMBERS;
use crate::{
    pki,
    testbed::{
        disk::Disk,
        network::{self, GRPC_PORT, HTTP_PORT},
    },
};

/// How long a process may take to exit: a clean stop transfers leadership first, and the machine may be busy.
const END_TIMEOUT: Duration = Duration::from_secs(20);
/// The size of a member's filesystem: enough for the log and its copies during compaction, yet quick to fill.
const DISK_SIZE: u64 = 128 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A coordinator, its disk and its files.
pub struct Member {
    pub number: usize,
    disk: Disk,
    program: PathBuf,
    config: PathBuf,
    log: PathBuf,
    child: Option<Child>,
    /// The test has signalled the process to exit.
    is_ending: bool,
    /// The member has lost power, so its disk must be remounted.
    is_without_power: bool,
}

impl Member {
    /// Creates the member's disk and configuration in `directory`, without starting it.
    pub fn make(number: usize, program: &Path, directory: &Path) -> anyhow::Result<Self> {
        let path = |what: &str| directory.join(format!("member{}{what}", number + 1));
        let disk = Disk::make(path(".image"), path(""), DISK_SIZE)?;
        let config = path(".toml");
        fs::write(&config, configuration(number, directory, &disk.data_dir()))?;
        Ok(Self {
            number,
            disk,
            program: program.to_owned(),
            config,
            log: path(".log"),
            child: None,
            is_ending: false,
            is_without_power: false,
        })
    }

    /// Starts the process, unless it runs.
    pub fn start(&mut self) -> anyhow::Result<()> {
        if self.child.is_some() {
            return Ok(());
        }
        let log = File::options().create(true).append(true).open(&self.log)?;
        // nsenter execs the program, so the child process is the program itself.
        let child = Command::new("nsenter")
            .arg(format!("--net={}", network::namespace(self.number)))
            .arg("--")
            .arg(&self.program)
            .arg("--config")
            .arg(&self.config)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {}", self.program.display()))?;
        self.child = Some(child);
        self.is_ending = false;
        Ok(())
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let Some(child) = &self.child else {
            return Ok(());
        };
        let pid = Pid::from_raw(i32::try_from(child.id())?);
        kill(pid, signal).with_context(|| format!("signal member {}", self.number + 1))
    }

    /// Sends SIGKILL, as in a crash. A process that hangs on a frozen disk exits only once that is thawed.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.is_ending = true;
        self.signal(Signal::SIGKILL)
    }

    /// Sends SIGTERM, as systemd would.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        self.is_ending = true;
        self.signal(Signal::SIGTERM)
    }

    pub fn pause(&self) -> anyhow::Result<()> {
        self.signal(Signal::SIGSTOP)
    }

    pub fn unpause(&self) -> anyhow::Result<()> {
        self.signal(Signal::SIGCONT)
    }

    /// Simulates a power loss: nothing more is written, and unsynced data is lost.
    pub fn lose_power(&mut self) -> anyhow::Result<()> {
        if std::mem::replace(&mut self.is_without_power, true) {
            return Ok(());
        }
        self.pause()?;
        self.disk.thaw()?;
        self.disk.forget()?;
        self.kill()
    }

    /// Uses up all free space on the member's disk.
    pub fn fill_disk(&self) -> anyhow::Result<()> {
        if self.is_without_power || self.disk.is_frozen() {
            return Ok(());
        }
        self.disk.fill()
    }

    /// Freezes the member's disk, so that writes to it hang.
    pub fn freeze_disk(&mut self) -> anyhow::Result<()> {
        if self.is_without_power {
            return Ok(());
        }
        self.disk.freeze()
    }

    /// Repairs all faults of the process and its disk, and restarts it if necessary.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        self.disk.thaw()?;
        self.unpause()?;
        if !self.is_without_power {
            self.disk.free()?;
        }
        self.wait_for_end()?;
        if std::mem::take(&mut self.is_without_power) {
            self.disk.mount_again()?;
            self.disk.free()?;
        }
        self.start()
    }

    /// Waits until a process that was told to end has ended.
    fn wait_for_end(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + END_TIMEOUT;
        while self.is_ending {
            let Some(child) = &mut self.child else {
                break;
            };
            if child.try_wait()?.is_some() {
                self.child = None;
                break;
            }
            if Instant::now() > deadline {
                bail!(
                    "member {} does not end within {} s",
                    self.number + 1,
                    END_TIMEOUT.as_secs()
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// The exit status, if the process has exited unexpectedly.
    pub fn ended_by_itself(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let Some(child) = self.child.as_mut().filter(|_| !self.is_ending) else {
            return Ok(None);
        };
        let status = child.try_wait()?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    /// Saves the state of each thread of the process, to help debug why it does not answer.
    pub fn tell_threads(&self) -> anyhow::Result<()> {
        let Some(child) = &self.child else {
            return Ok(());
        };
        let mut text = String::new();
        for task in fs::read_dir(format!("/proc/{}/task", child.id()))?.flatten() {
            text.push_str(&format!("--- {}\n", task.file_name().display()));
            for what in ["comm", "status", "syscall", "stack", "stat"] {
                let found = fs::read_to_string(task.path().join(what));
                text.push_str(&found.unwrap_or_else(|error| format!("{what}: {error}\n")));
            }
        }
        Ok(fs::write(self.log.with_extension("threads"), text)?)
    }

    /// The member's log so far.
    pub fn said(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

fn configuration(number: usize, directory: &Path, data_dir: &Path) -> String {
    let address = network::address(number);
    let mut text = format!(
        "cluster = \"fire\"\nmember_id = {}\ndata_dir = \"{}\"\nlisten = \"{address}:{GRPC_PORT}\"\nhttp_listen = \"{address}:{HTTP_PORT}\"\n[members]\n",
        number + 1,
        data_dir.display()
    );
    for member in 0..MEMBERS {
        let address = network::address(member);
        text.push_str(&format!("{} = \"{address}:{GRPC_PORT}\"\n", member + 1));
    }
    let [certificate, key, ca] = pki::paths(directory, number);
    text.push_str(&format!(
        "[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n"
    ));
    text
}
