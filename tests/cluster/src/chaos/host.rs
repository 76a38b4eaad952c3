//! One host: a network namespace and its processes. Processes are found by that namespace, so that a signal reaches all
//! of them, including those that the agent started.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use nix::{
    errno::Errno,
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{FRONT, HOSTS, files::Files, testbed::EVERYTHING};
use crate::testbed::{disk::Disk, network};

/// The size in bytes of a mysqld's filesystem: enough for a small server and a run's binary logs.
const DISK_SIZE: u64 = 2 * 1024 * 1024 * 1024;
/// The size in bytes of a coordinator's filesystem.
const COORDINATOR_DISK_SIZE: u64 = 256 * 1024 * 1024;
/// A killed process exits within this time, unless its disk is frozen.
const DEATH_TIMEOUT: Duration = Duration::from_secs(20);
/// The only environment variables passed to the programs under test, as for a real service. An inherited SSL_CERT_FILE
/// once cost replicas 20 ms of CPU time per connection.
const KEPT_VARIABLES: [&str; 3] = ["PATH", "VT_MYSQL_PREFIX", "RUST_LOG"];
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A kind of process that runs on a test host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Coordinator,
    Agent,
    Guard,
    Mysqld,
}

/// A host and its disk.
pub struct Host {
    pub number: usize,
    files: Files,
    /// The disk of this host's mysqld. The application's host has none.
    pub disk: Option<Disk>,
    /// The disk of this host's coordinator.
    coordinator_disk: Option<Disk>,
    children: Vec<Child>,
}

impl Host {
    /// Creates the host's disks, without starting any program.
    pub fn make(number: usize, files: &Files) -> anyhow::Result<Self> {
        let image = files.directory.join(format!("disk{number}.image"));
        let disk = (number != FRONT)
            .then(|| Disk::make(image, files.disk(number), DISK_SIZE))
            .transpose()?;
        let image = files.directory.join(format!("coordinator{number}.image"));
        let coordinator_disk = (number < FRONT)
            .then(|| Disk::make(image, files.coordinator_disk(number), COORDINATOR_DISK_SIZE))
            .transpose()?;
        Ok(Self {
            number,
            files: files.clone(),
            disk,
            coordinator_disk,
            children: Vec::new(),
        })
    }

    /// The disk of this host's mysqld.
    pub fn disk(&mut self) -> anyhow::Result<&mut Disk> {
        self.disk.as_mut().context("a host with a mysqld")
    }

    /// The disk of this host's coordinator.
    pub fn coordinator_disk(&mut self) -> anyhow::Result<&mut Disk> {
        self.coordinator_disk
            .as_mut()
            .context("a host with a coordinator")
    }

    /// Starts the programs that are not running, as a service manager would.
    pub fn start(&mut self) -> anyhow::Result<()> {
        let runs = self.processes()?;
        for (program, name) in [
            (Program::Coordinator, "vt-coordinator"),
            (Program::Agent, "vt-agent"),
        ] {
            let is_here = program == Program::Agent || self.number < HOSTS;
            if is_here && !runs.iter().any(|(it, _)| *it == program) {
                self.spawn(name)?;
            }
        }
        Ok(())
    }

    /// Repairs all faults of the host's disks and processes, and starts the programs that are not running.
    pub fn heal(&mut self) -> anyhow::Result<()> {
        for disk in self.disk.iter_mut().chain(&mut self.coordinator_disk) {
            disk.thaw()?;
        }
        self.signal(EVERYTHING, Signal::SIGCONT)?;
        if self.disk.as_ref().is_some_and(Disk::is_broken) {
            self.start_over()?;
        }
        for disk in self.disk.iter().chain(&self.coordinator_disk) {
            disk.free()?;
        }
        self.start()
    }

    /// Kills all of the host's processes, and remounts its disk.
    pub fn start_over(&mut self) -> anyhow::Result<()> {
        self.kill(EVERYTHING)?;
        self.disk()?.mount_again()
    }

    /// With VT_RELEASED_DIR, every second host has the agent in that folder, as in the middle of an upgrade.
    fn folder_of(&self, name: &str) -> PathBuf {
        let released = env::var_os("VT_RELEASED_DIR").filter(|it| !it.is_empty());
        match released {
            Some(folder) if name == "vt-agent" && self.number % 2 == 1 => folder.into(),
            _ => self.files.programs.clone(),
        }
    }

    fn spawn(&mut self, name: &str) -> anyhow::Result<()> {
        let short = name.trim_start_matches("vt-");
        let file = |end| format!("{short}{}.{end}", self.number);
        let log = self.files.directory.join(file("log"));
        let log = File::options().create(true).append(true).open(log)?;
        let kept = KEPT_VARIABLES.iter();
        let kept = kept.filter_map(|name| Some((name, env::var_os(name)?)));
        // nsenter execs the program, so the child process is the program itself.
        let child = Command::new("nsenter")
            .env_clear()
            .envs(kept)
            .arg(format!("--net={}", network::namespace(self.number)))
            .arg("--")
            .arg(self.folder_of(name).join(name))
            .arg("--config")
            .arg(self.files.directory.join(file("toml")))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {name}"))?;
        self.children.push(child);
        Ok(())
    }

    /// The processes that are running on this host.
    pub fn processes(&mut self) -> anyhow::Result<Vec<(Program, Pid)>> {
        // Reap exited children, so that they are not listed as running.
        self.children
            .retain_mut(|child| !matches!(child.try_wait(), Ok(Some(_))));
        let inside = fs::metadata(network::namespace(self.number))?.ino();
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")?.flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|it| it.parse().ok()) else {
                continue;
            };
            found.extend(program(pid, inside).map(|program| (program, Pid::from_raw(pid))));
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Sends a signal to all of these programs.
    pub fn signal(&mut self, programs: &[Program], signal: Signal) -> anyhow::Result<()> {
        for (program, pid) in self.processes()? {
            if !programs.contains(&program) {
                continue;
            }
            match kill(pid, signal) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => return Err(error).context("send a signal"),
            }
        }
        Ok(())
    }

    /// Kills these programs, and waits until they have exited and released their files.
    pub fn kill(&mut self, programs: &[Program]) -> anyhow::Result<()> {
        let mut killed = self.processes()?;
        killed.retain(|(it, _)| programs.contains(it));
        self.signal(programs, Signal::SIGKILL)?;
        let deadline = Instant::now() + DEATH_TIMEOUT;
        while self
            .processes()?
            .iter()
            .any(|(it, _)| programs.contains(it))
            || killed.iter().any(|(_, pid)| is_dying(*pid))
        {
            ensure!(
                Instant::now() < deadline,
                "host {} has processes that do not die",
                self.number
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

/// Whether a killed process is still exiting, and so may hold files although its program is no longer identifiable.
fn is_dying(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/stat"));
    let after_name = status.as_deref().unwrap_or_default().rsplit_once(") ");
    after_name.is_some_and(|(_, state)| !state.starts_with(['Z', 'X']))
}

/// Which of our programs a process is, if it runs in the network namespace `inside`.
fn program(pid: i32, inside: u64) -> Option<Program> {
    let folder = Path::new("/proc").join(pid.to_string());
    let namespace = fs::metadata(folder.join("ns/net")).ok()?;
    if namespace.ino() != inside {
        return None;
    }
    let words = fs::read(folder.join("cmdline")).ok()?;
    let mut words = words.split(|byte| *byte == 0);
    let name = Path::new(std::str::from_utf8(words.next()?).ok()?).file_name()?;
    match name.to_str()? {
        "vt-coordinator" => Some(Program::Coordinator),
        "vt-agent" if words.next() == Some(b"guard") => Some(Program::Guard),
        "vt-agent" => Some(Program::Agent),
        "mysqld" => Some(Program::Mysqld),
        _ => None,
    }
}
