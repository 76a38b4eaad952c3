//! A cluster on this machine, started as users start it: `vtctl local up`, in its own directory and on free ports. It
//! stops when the test ends or is killed. It signals only this cluster's processes, by pid.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File, TryLockError},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::process::Command;
pub use vt_kit::PATIENCE;
use vt_kit::{eventually, root};

use super::{
    login::Login,
    view::{Cluster, Overview},
};
use crate::testbed::{disk::Disk, shell::run_with};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of `local up`, which initializes three data directories and waits for a healthy replica set.
const UP_TIMEOUT: Duration = Duration::from_secs(240);
/// The servers' time zone: not UTC, and with daylight saving time. As a POSIX rule it needs no time zone files.
const TIME_ZONE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
/// Lines of each log that a failed test shows.
const LOG_LINES: usize = 25;

/// The name of the test cluster's first replica set. The next constant names the second, if there is one.
pub const REPLICA_SET: &str = "main";
pub const SECOND_SET: &str = "second";
pub const TABLETS: usize = 3;
/// The number in the first tablet's alias; the other tablets are numbered consecutively.
const FIRST_TABLET: usize = 100;
/// The size of a tablet's filesystem: enough for an empty server and some binary logs.
const DISK_BYTES: u64 = 800 * 1024 * 1024;

/// The tablets of a cluster. It always has three coordinators.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// A primary and two replicas.
    OneSet,
    /// Two replica sets of two tablets, `main` and `second`.
    TwoSets,
}

/// A running cluster.
pub struct LocalCluster {
    directory: PathBuf,
    vtctl: PathBuf,
    /// The filesystems of the tablets that have their own, by alias.
    disks: BTreeMap<String, Disk>,
    /// Whether the cluster keeps running when this handle is dropped.
    is_kept: bool,
    /// A lock that allows one test cluster at a time, because two would compete for CPU time.
    _turn: File,
}

impl LocalCluster {
    /// Starts a cluster, and returns once each primary serves and all replicas replicate from it.
    pub async fn up(shape: Shape) -> anyhow::Result<Self> {
        let cluster = Self::stopped().await?;
        cluster.start_new(shape).await?;
        Ok(cluster)
    }

    /// Creates an empty cluster directory, in which the caller starts the cluster.
    pub async fn stopped() -> anyhow::Result<Self> {
        // The path is short, because Unix socket paths have a length limit.
        let cluster = Self::at(TempDir::with_prefix("vt-")?.keep()).await?;
        cluster.end_when_this_process_does()?;
        Ok(cluster)
    }

    /// Starts a cluster of one replica set, with a small separate filesystem for each tablet. Needs root.
    pub async fn up_on_disks() -> anyhow::Result<Self> {
        Self::up_on_disks_of(DISK_BYTES).await
    }

    /// Like `up_on_disks`, with filesystems of this size. Their images are sparse files.
    pub async fn up_on_disks_of(bytes: u64) -> anyhow::Result<Self> {
        let mut cluster = Self::up(Shape::OneSet).await?;
        cluster.vtctl_within(&["local", "down"], UP_TIMEOUT).await?;
        for number in 0..TABLETS {
            cluster.move_to_disk(&format!("zone1-{}", FIRST_TABLET + number), bytes)?;
        }
        cluster.heal().await?;
        Ok(cluster)
    }

    /// A handle for the cluster in this directory. Waits until no other test has a cluster.
    pub(super) async fn at(directory: PathBuf) -> anyhow::Result<Self> {
        let bin_dir = bin_dir()?;
        let vtctl = bin_dir.join("vtctl");
        ensure!(
            vtctl.is_file(),
            "{} is missing: build the workspace, or set VT_BIN_DIR to where its programs lie",
            vtctl.display()
        );
        Ok(Self {
            directory,
            disks: BTreeMap::new(),
            is_kept: false,
            _turn: turn(&bin_dir).await?,
            vtctl,
        })
    }

    /// Removes the cluster that an earlier test has left in the directory, and starts a new one.
    pub(super) async fn replace(&self, shape: Shape) -> anyhow::Result<()> {
        self.remove();
        self.start_new(shape).await
    }

    pub(super) fn leave_running(&mut self) {
        self.is_kept = true;
    }

    async fn start_new(&self, shape: Shape) -> anyhow::Result<()> {
        let mut start = Command::new(root().join("tests/kit/local.py"));
        start.arg(self.dir()).arg("--coordinators=3");
        if let Shape::TwoSets = shape {
            start.args(["--replica-sets=2", "--tablets=2"]);
        }
        start.env("VT_BIN_DIR", bin_dir()?).env("TZ", TIME_ZONE);
        let started = succeeds(start.env_remove("VT_COORDINATORS"), UP_TIMEOUT).await;
        self.explained(started.map(drop)).await
    }

    /// Moves a stopped tablet or coordinator to a filesystem of its own.
    pub fn move_to_disk(&mut self, name: &str, bytes: u64) -> anyhow::Result<()> {
        let image = self.dir().join(format!("{name}.image"));
        let place = self.dir().join("data").join(name);
        let before = self.dir().join(format!("{name}.before"));
        fs::rename(&place, &before)?;
        let disk = Disk::make(image, place.clone(), bytes)?;
        self.disks.insert(name.to_owned(), disk);
        let contents = before.join(".");
        run_with(
            "cp",
            ["-a".as_ref(), contents.as_os_str(), place.as_os_str()],
        )?;
        Ok(fs::remove_dir_all(&before)?)
    }

    /// The filesystem of a tablet of [`LocalCluster::up_on_disks`].
    pub fn disk(&mut self, alias: &str) -> anyhow::Result<&mut Disk> {
        let disk = self.disks.get_mut(alias);
        disk.with_context(|| format!("{alias} has no filesystem of its own"))
    }

    /// All filesystems that tablets or coordinators have of their own.
    pub fn disks(&mut self) -> impl Iterator<Item = &mut Disk> {
        self.disks.values_mut()
    }

    /// Restarts all stopped processes, and waits until the cluster is healthy.
    pub async fn heal(&self) -> anyhow::Result<Overview> {
        self.vtctl_within(&["local", "up"], UP_TIMEOUT).await?;
        self.wait("a whole cluster", |overview| overview.is_whole())
            .await
    }

    /// Starts only this agent, as its service manager would; other stopped processes stay down.
    pub fn start_agent(&self, name: &str) -> anyhow::Result<()> {
        self.start("vt-agent", name)
    }

    /// Starts one program of the cluster.
    pub fn start(&self, program: &str, name: &str) -> anyhow::Result<()> {
        self.start_by(Command::new(self.vtctl.with_file_name(program)), name)
    }

    /// Starts a program through `command`, which must exec it and pass on the trailing arguments.
    pub fn start_by(&self, mut command: Command, name: &str) -> anyhow::Result<()> {
        let log = self.dir().join(format!("log/{name}.log"));
        let output = File::options().append(true).open(&log)?;
        let child = command
            .arg("--config")
            .arg(self.dir().join(format!("config/{name}.toml")))
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .process_group(0)
            .spawn()
            .with_context(|| format!("start {name}"))?;
        let pid = child.id().context("it ended at once")?;
        // Tokio reaps dropped children, so a killed process does not remain a zombie.
        drop(child);
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let fields = stat.rsplit_once(") ").map(|(_, fields)| fields);
        // The start time is field 22 of /proc/PID/stat, and `fields` begins at field 3.
        let start_ticks = fields.and_then(|fields| fields.split(' ').nth(19));
        let start_ticks: u64 = start_ticks.context("a start time")?.parse()?;
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
        // `vtctl local` identifies the process by this file.
        let mark = serde_json::json!({
            "pid": pid, "start_ticks": start_ticks, "boot_id": boot_id.trim()
        });
        fs::write(
            self.dir().join(format!("run/{name}.json")),
            mark.to_string(),
        )?;
        Ok(())
    }

    /// The cluster's directory, which contains `vtctl.toml`.
    pub fn dir(&self) -> &Path {
        &self.directory
    }

    /// Runs `vtctl` on this cluster and returns its output. A failure becomes an error with its message.
    pub async fn vtctl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.vtctl_within(arguments, PATIENCE).await
    }

    /// Like `vtctl`, with a custom timeout.
    pub async fn vtctl_within(
        &self,
        arguments: &[&str],
        limit: Duration,
    ) -> anyhow::Result<String> {
        let output = self.run(arguments, limit).await?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let words = String::from_utf8_lossy(&output.stderr);
        bail!("vtctl {}: {}: {words}", arguments.join(" "), output.status)
    }

    async fn run(&self, arguments: &[&str], limit: Duration) -> anyhow::Result<Output> {
        let running = Command::new(&self.vtctl)
            .arg("--dir")
            .arg(self.dir())
            .args(arguments)
            .env_remove("VT_COORDINATORS")
            .env("TZ", TIME_ZONE)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(limit, running).await;
        output
            .with_context(|| format!("vtctl {} does not end", arguments.join(" ")))?
            .with_context(|| format!("run {}", self.vtctl.display()))
    }

    /// What `vtctl -o json` prints, whatever its exit code.
    pub async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> anyhow::Result<T> {
        let arguments = [&["-o", "json"], arguments].concat();
        // The exit code is ignored, because it is also non-zero when the status is merely unhealthy.
        let output = self.run(&arguments, PATIENCE).await?;
        let words = String::from_utf8_lossy(&output.stderr);
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("read what vtctl {} says: {words}", arguments.join(" ")))
    }

    /// The running processes and the state of the replica set.
    pub async fn overview(&self) -> anyhow::Result<Overview> {
        self.json(&["local", "status"]).await
    }

    /// The output of `vtctl cluster show`.
    pub async fn cluster(&self) -> anyhow::Result<Cluster> {
        self.json(&["cluster", "show"]).await
    }

    /// Waits for a state of the cluster.
    pub async fn wait(
        &self,
        what: &str,
        is_there: impl Fn(&Overview) -> bool,
    ) -> anyhow::Result<Overview> {
        let mut last = None;
        let waited = eventually(what, async || {
            let overview = last.insert(self.overview().await?);
            anyhow::Ok(is_there(overview).then(|| overview.clone()))
        });
        waited
            .await
            .with_context(|| format!("last seen: {last:#?}"))
    }

    /// The application's login at the router of each agent.
    pub async fn routers(&self) -> anyhow::Result<Vec<Login>> {
        let login = Login::parse(&fs::read_to_string(self.dir().join("client.cnf"))?);
        let overview = self.overview().await?;
        overview
            .agents()
            .map(|agent| Ok(login.at_port(port(&agent.serves)?)))
            .collect()
    }

    /// The routers' MySQL account (`vt_app`), for connecting directly to a tablet's mysqld.
    pub async fn mysqld(&self, alias: &str) -> anyhow::Result<Login> {
        let overview = self.overview().await?;
        let address = overview.agent(alias).mysqld.clone().unwrap_or_default();
        Ok(Login {
            host: "127.0.0.1".to_owned(),
            port: port(&address)?,
            user: "vt_app".to_owned(),
            password: password(&self.dir().join("config/credentials.toml"), "[app]")?,
            ..Login::default()
        })
    }

    /// Options for the agent's fully privileged account on its tablet's mysqld.
    pub fn admin(&self, alias: &str, database: &str) -> anyhow::Result<mysql_async::Opts> {
        let socket = self.dir().join("data").join(alias).join("mysqld.sock");
        let password = password(&self.dir().join("config/credentials.toml"), "[admin]")?;
        let options = mysql_async::OptsBuilder::default()
            .socket(Some(socket.display().to_string()))
            .user(Some("vt_admin"))
            .pass(Some(password))
            .db_name(Some(database));
        Ok(options.into())
    }

    /// Passes a result on, and prints the cluster's events and logs if it is an error.
    pub async fn explained<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        if let Err(error) = &result {
            self.show_failure(error).await;
        }
        result
    }

    /// Prints the error, the cluster's events and its logs, to help debug a failed test.
    pub async fn show_failure(&self, error: &anyhow::Error) {
        // Print the error first: the test runner prints it between the logs and a backtrace, where long output is cut.
        eprintln!("--- failure\n{error:#}");
        let backtrace = error.backtrace().to_string();
        for place in backtrace.lines().filter(|line| line.contains(" at ./")) {
            eprintln!("    {}", place.trim());
        }
        match self.vtctl_within(&["events"], PATIENCE).await {
            Ok(events) => eprintln!("--- events\n{events}"),
            Err(error) => eprintln!("--- events\n{error:#}"),
        }
        let logs = fs::read_dir(self.dir().join("log")).into_iter().flatten();
        let data = fs::read_dir(self.dir().join("data")).into_iter().flatten();
        let mut paths: Vec<PathBuf> = logs.flatten().map(|entry| entry.path()).collect();
        for folder in data.flatten() {
            paths.extend(["mysqld.log", "guard.log"].map(|name| folder.path().join(name)));
        }
        paths.sort();
        for path in paths {
            let Ok(text) = fs::read_to_string(&path) else {
                continue;
            };
            let lines: Vec<_> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_LINES)..];
            eprintln!("--- {}\n{}", path.display(), tail.join("\n"));
        }
    }

    /// Starts a watchdog that removes the cluster when this process ends, such as when a time limit kills the test.
    fn end_when_this_process_does(&self) -> anyhow::Result<()> {
        let script = r#"while kill -0 "$1" 2>/dev/null; do sleep 1; done
            for place in "$3"/data/*; do
                mountpoint -q "$place" && { fsfreeze --unfreeze "$place" 2>/dev/null; umount --lazy "$place"; }
            done
            for attempt in 1 2 3; do "$2" --dir "$3" local down --purge && break; sleep 2; done
            rm -rf "$3""#;
        std::process::Command::new("setsid")
            .args(["sh", "-c", script, "sh"])
            .arg(std::process::id().to_string())
            .arg(&self.vtctl)
            .arg(self.dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("start the one that cleans up")?;
        Ok(())
    }
}

impl LocalCluster {
    fn remove(&self) {
        if self.dir().join("vtctl.toml").exists() {
            self.down(&["--purge"]);
        }
        // The directory may already have been removed.
        let _ = fs::remove_dir_all(self.dir());
    }

    fn down(&self, arguments: &[&str]) {
        let down = std::process::Command::new(&self.vtctl)
            .arg("--dir")
            .arg(self.dir())
            .args(["local", "down"])
            .args(arguments)
            .stdin(Stdio::null())
            .output();
        match down {
            Ok(output) if output.status.success() => {}
            other => eprintln!(
                "the cluster in {} did not end: {other:?}",
                self.dir().display()
            ),
        }
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if !self.disks.is_empty() {
            // Thaw the disks first: a process hung on a frozen disk cannot exit, and a mounted disk cannot be removed.
            for disk in self.disks.values_mut() {
                report(disk.thaw());
            }
            self.down(&[]);
            for disk in self.disks.values_mut() {
                report(disk.unmount());
            }
        }
        if !self.is_kept {
            self.remove();
        }
    }
}

fn report(done: anyhow::Result<()>) {
    if let Err(error) = done {
        eprintln!("{error:#}");
    }
}

/// Takes the lock that allows one test cluster at a time. Only the test runner's time limit bounds the wait.
async fn turn(bin_dir: &Path) -> anyhow::Result<File> {
    let path = bin_dir.join("cluster-tests.lock");
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
}

/// Runs a script to its end, and returns what it has printed. If it fails, the error includes its output.
pub async fn succeeds(script: &mut Command, limit: Duration) -> anyhow::Result<String> {
    let running = script.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(limit, running).await;
    let output = output.context("it does not end")??;
    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{}: {said}\n{complained}",
        output.status
    );
    Ok(said.into_owned())
}

/// The directory of the programs under test.
pub fn bin_dir() -> anyhow::Result<PathBuf> {
    if let Some(dir) = env::var_os("VT_BIN_DIR").filter(|dir| !dir.is_empty()) {
        return Ok(PathBuf::from(dir));
    }
    // Test executables are in `deps`, one level below the programs.
    let myself = env::current_exe()?;
    let folder = myself.parent().and_then(Path::parent);
    Ok(folder.context("this program lies nowhere")?.to_owned())
}

fn port(address: &str) -> anyhow::Result<u16> {
    let port = address
        .rsplit_once(':')
        .and_then(|(_, port)| port.parse().ok());
    port.with_context(|| format!("'{address}' has no port"))
}

fn password(credentials: &Path, of: &str) -> anyhow::Result<String> {
    let text = fs::read_to_string(credentials)?;
    let lines = text.lines().map(str::trim);
    let mut section = lines.skip_while(|line| *line != of).skip(1);
    let line = section.find_map(|line| line.strip_prefix("password = "));
    let password = line.with_context(|| format!("find the password of {of}"))?;
    Ok(password.trim_matches('"').to_owned())
}
