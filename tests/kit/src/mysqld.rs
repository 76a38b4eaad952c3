//! A standalone MySQL server for one test. It listens on loopback, `root` has no password, and it is killed when its
//! handle is dropped, unless it is shared.

use std::{
    env,
    fs::{self, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, OptsBuilder};
use tempfile::TempDir;

use crate::{eventually, faults, places::cache, ports};

mod shared;

/// A small server that starts quickly. A test's own options come later, and so override these.
const OPTIONS: &[&str] = &[
    "--bind-address=127.0.0.1",
    "--loose-mysqlx=OFF",
    "--loose-innodb-native-foreign-keys=ON",
    "--secure-file-priv=NULL",
    "--performance-schema=OFF",
    "--innodb-buffer-pool-size=32M",
    "--loose-innodb-redo-log-capacity=8M",
    "--innodb-flush-log-at-trx-commit=2",
    "--innodb-doublewrite=OFF",
    "--innodb-flush-method=fsync",
    "--sync-binlog=0",
];
const LOG_LINES: usize = 30;

pub struct Mysqld {
    /// None if an earlier test has started it.
    process: Option<Child>,
    pid: u32,
    options: Vec<String>,
    data: PathBuf,
    /// Holds the socket and the log, and the data directory unless the caller supplied one.
    folder: PathBuf,
    /// Removes that folder.
    temporary: Option<TempDir>,
    /// Whether it goes on running for the next test.
    is_shared: AtomicBool,
    pub port: u16,
}

impl Mysqld {
    /// Starts an empty server with a `server_uuid` and a `server_id` of its own.
    pub async fn start(options: &[&str]) -> anyhow::Result<Self> {
        let folder = TempDir::with_prefix("vt-mysqld-")?;
        let mut server = Self::start_new(folder.path().to_owned(), options).await?;
        server.temporary = Some(folder);
        Ok(server)
    }

    async fn start_new(folder: PathBuf, options: &[&str]) -> anyhow::Result<Self> {
        let data = folder.join("data");
        // mysqld accepts this option only with the value that it was initialised with.
        let is_fixed = |it: &&str| it.starts_with("--lower-case-table-names");
        copy_template(&data, options.iter().copied().find(is_fixed))?;
        Self::start_in(folder, data, options).await
    }

    /// Starts a server on an existing data directory, which it leaves in place.
    pub async fn start_on(data: &Path, options: &[&str]) -> anyhow::Result<Self> {
        let folder = TempDir::with_prefix("vt-mysqld-")?;
        let mut server = Self::start_in(folder.path().to_owned(), data.to_owned(), options).await?;
        server.temporary = Some(folder);
        Ok(server)
    }

    async fn start_in(folder: PathBuf, data: PathBuf, own: &[&str]) -> anyhow::Result<Self> {
        let port = ports::address().port();
        let mut options = vec![format!("--port={port}"), format!("--server-id={port}")];
        for name in ["socket", "pid-file"] {
            options.push(format!("--{name}={}", folder.join(name).display()));
        }
        options.extend(own.iter().map(|it| (*it).to_owned()));
        let process = command(&data, &folder)?.args(&options).spawn();
        let process = process.context("start mysqld")?;
        let mut server = Self {
            pid: process.id(),
            process: Some(process),
            is_shared: AtomicBool::new(false),
            options,
            data,
            folder,
            temporary: None,
            port,
        };
        server.wait_for_login().await?;
        Ok(server)
    }

    async fn wait_for_login(&mut self) -> anyhow::Result<()> {
        let login = eventually("mysqld accepts a login", async || {
            ensure!(!self.has_exited(), "mysqld exited");
            Ok(self.root().await.ok())
        });
        let session = login.await.with_context(|| self.log())?;
        Ok(session.disconnect().await?)
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("socket")
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Connection options for `root`, over the Unix socket.
    pub fn root_options(&self) -> OptsBuilder {
        OptsBuilder::default()
            .socket(self.socket().to_str())
            .user(Some("root"))
    }

    pub async fn root(&self) -> mysql_async::Result<Conn> {
        Conn::new(self.root_options()).await
    }

    /// A client program, such as `mysql` or `mysqldump`, that logs in as `root`.
    pub fn client(&self, name: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(program(name)?);
        command.args(["--no-defaults", "--user=root", "--socket"]);
        command.arg(self.socket());
        Ok(command)
    }

    pub fn has_exited(&mut self) -> bool {
        let process = self.process.as_mut();
        process.is_some_and(|it| !matches!(it.try_wait(), Ok(None)))
    }

    /// The end of the server's error log.
    pub fn log(&self) -> String {
        log_in(&self.folder)
    }

    /// Kills mysqld, as in a crash.
    pub fn kill(&mut self) {
        self.is_shared.store(false, Relaxed);
        // The process may have exited already.
        match &mut self.process {
            Some(process) => drop((process.kill(), process.wait())),
            None if self.pid != 0 => drop(faults::kill_now(self.pid.try_into().ok())),
            None => {}
        }
        self.pid = 0;
        ports::keep(self.port);
    }

    /// Stops mysqld, so that it hangs without resetting its connections.
    pub fn freeze(&self) {
        self.is_shared.store(false, Relaxed);
        faults::signal(self.pid.try_into().ok(), "STOP").expect("mysqld stops");
    }

    /// Kills mysqld if it is still running, and starts it again on the same port.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.kill();
        // It names a process that lingers until its parent has asked for it.
        let _ = fs::remove_file(self.folder.join("socket.lock"));
        let mut command = command(&self.data, &self.folder)?;
        self.pid = self
            .process
            .insert(command.args(&self.options).spawn()?)
            .id();
        self.wait_for_login().await
    }
}

impl Drop for Mysqld {
    fn drop(&mut self) {
        if !(self.is_shared.load(Relaxed) && !std::thread::panicking() && self.pass_on().is_ok()) {
            self.kill();
        }
    }
}

/// The path of a MySQL program: below `VT_MYSQL_PREFIX`, or else where `make install-mysql` unpacks it.
pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    let prefix = match env::var_os("VT_MYSQL_PREFIX") {
        Some(prefix) => PathBuf::from(prefix),
        None => cache()?.join("mysql"),
    };
    let program = prefix.join("bin").join(name);
    ensure!(
        program.is_file(),
        "{} is missing: set VT_MYSQL_PREFIX to what `make install-mysql` prints",
        program.display()
    );
    Ok(program)
}

/// Where agents under test keep a pre-initialised data directory: beside the MySQL installation.
pub fn template_dir() -> Option<PathBuf> {
    let prefix = env::var_os("VT_MYSQL_PREFIX")?;
    Some(PathBuf::from(prefix).with_file_name("data"))
}

/// Creates an empty server's data directory by copying a pre-initialised one, because initialising takes seconds.
pub fn create_data(data: &Path) -> anyhow::Result<()> {
    copy_template(data, None)
}

fn copy_template(data: &Path, option: Option<&str>) -> anyhow::Result<()> {
    let mut copy = Command::new("cp");
    let status = copy.arg("-r").arg(template(option)?).arg(data).status()?;
    ensure!(status.success(), "cannot create {}", data.display());
    Ok(())
}

fn template(option: Option<&str>) -> anyhow::Result<PathBuf> {
    // Keep one pre-initialised directory per mysqld binary: mysqld cannot start on a newer version's data.
    let (mysqld, mut hasher) = (program("mysqld")?, DefaultHasher::new());
    (&mysqld, mysqld.metadata()?.modified()?, OPTIONS).hash(&mut hasher);
    option.inspect(|it| it.hash(&mut hasher));
    let templates = cache()?.join("test-data");
    let template = templates.join(format!("{:016x}", hasher.finish()));
    fs::create_dir_all(&templates)?;
    let lock = File::create(template.with_extension("lock"))?;
    lock.lock()?;
    if !template.exists() {
        let folder = TempDir::new_in(&templates)?;
        let data = folder.path().join("data");
        let mut initialize = command(&data, folder.path())?;
        initialize.args(["--initialize-insecure", "--skip-log-bin"]);
        initialize.args(option);
        ensure!(initialize.status()?.success(), log_in(folder.path()));
        // This file holds the `server_uuid`, which must differ between servers.
        fs::remove_file(data.join("auto.cnf"))?;
        fs::rename(data, &template)?;
    }
    Ok(template)
}

fn command(data: &Path, folder: &Path) -> anyhow::Result<Command> {
    let mut log = File::options();
    let log = log.create(true).append(true).open(folder.join("log"))?;
    let mut command = Command::new(program("mysqld")?);
    // mysqld ignores `--user` unless root starts it.
    command.args(["--no-defaults", "--user=root"]).args(OPTIONS);
    command.arg(format!("--datadir={}", data.display()));
    command.stdin(Stdio::null()).stdout(log.try_clone()?);
    command.stderr(log);
    Ok(command)
}

fn log_in(folder: &Path) -> String {
    let text = fs::read(folder.join("log")).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
}
