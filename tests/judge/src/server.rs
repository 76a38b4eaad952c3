//! The single mysqld that holds the unsharded rows and all shards, however many replica sets the test simulates.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, bail};
use mysql_async::{Conn, OptsBuilder};

const START_TIME_MAX: Duration = Duration::from_secs(120);

/// How many this process has started.
static SERVERS: AtomicUsize = AtomicUsize::new(0);

pub struct Server {
    process: Child,
    folder: PathBuf,
}

impl Server {
    /// Makes an empty server and waits until it answers. What it needs lies in a folder that goes with it.
    pub async fn start() -> Result<Self> {
        let prefix = match env::var_os("VT_MYSQL_PREFIX") {
            Some(prefix) => PathBuf::from(prefix),
            None => {
                let home = env::var_os("HOME").context("HOME is not set")?;
                Path::new(&home).join(".cache/vitrail/mysql")
            }
        };
        let program = prefix.join("bin/mysqld");
        let number = SERVERS.fetch_add(1, Ordering::Relaxed);
        let folder = env::temp_dir().join(format!("judge-{}-{number}", std::process::id()));
        fs::create_dir(&folder).with_context(|| format!("create {}", folder.display()))?;
        let mut initialize = mysqld(&program, &folder)?;
        initialize.arg("--initialize-insecure");
        let process = match initialize.spawn() {
            Ok(process) => process,
            Err(error) => {
                let _ = fs::remove_dir_all(&folder);
                return Err(error).with_context(|| format!("run {}", program.display()));
            }
        };
        let mut server = Server { process, folder };
        if !server.process.wait()?.success() {
            bail!("mysqld made no data directory:\n{}", server.log());
        }
        server.process = mysqld(&program, &server.folder)?
            .spawn()
            .context("start mysqld")?;
        let started = Instant::now();
        while server.connect("").await.is_err() {
            if server.process.try_wait()?.is_some() || started.elapsed() > START_TIME_MAX {
                bail!("mysqld does not answer:\n{}", server.log());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(server)
    }

    /// A session in which the schema is the default one, if a name is given.
    pub async fn connect(&self, schema: &str) -> Result<Conn> {
        let schema = (!schema.is_empty()).then_some(schema);
        let options = OptsBuilder::default()
            .socket(self.folder.join("socket").to_str())
            .user(Some("root"))
            .db_name(schema)
            .prefer_socket(true)
            .stmt_cache_size(0)
            // Recursive queries over odd rows may go on for ever.
            .setup(vec!["SET max_execution_time = 2000, time_zone = '+00:00'"]);
        Ok(Conn::new(options).await?)
    }

    /// Whether a statement has killed it.
    pub async fn has_died(&mut self) -> bool {
        for _ in 0..100 {
            if !matches!(self.process.try_wait(), Ok(None)) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// The end of what it wrote about itself.
    pub fn log(&self) -> String {
        let text = fs::read(self.folder.join("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Nothing of it is needed any more.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

const SETTINGS: [&str; 20] = [
    "--secure-file-priv=NULL",
    "--skip-networking",
    "--mysqlx=OFF",
    "--skip-log-bin",
    "--performance-schema=OFF",
    "--innodb-buffer-pool-size=64M",
    "--loose-innodb-redo-log-capacity=32M",
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-doublewrite=OFF",
    // One file for all tables: there are hundreds, and they come and go.
    "--innodb-file-per-table=OFF",
    "--innodb-stats-persistent=OFF",
    "--innodb-use-fdatasync=ON",
    "--innodb-flush-method=nosync",
    // Its threads would spin while they wait.
    "--innodb-log-writer-threads=OFF",
    "--innodb-use-native-aio=OFF",
    "--table-open-cache-instances=1",
    "--table-open-cache=3000",
    "--max-connections=60",
    "--max-allowed-packet=64M",
    "--cte-max-recursion-depth=200",
];

fn mysqld(program: &Path, folder: &Path) -> Result<Command> {
    let log = fs::File::options()
        .create(true)
        .append(true)
        .open(folder.join("log"))?;
    let mut command = Command::new(program);
    command
        .arg("--no-defaults")
        .args(SETTINGS)
        .arg(format!("--datadir={}", folder.join("data").display()))
        .arg(format!("--socket={}", folder.join("socket").display()))
        .arg(format!("--pid-file={}", folder.join("pid").display()))
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    if program_runs_as_root() {
        command.arg("--user=root");
    }
    Ok(command)
}

/// mysqld wants to be told that this is meant.
fn program_runs_as_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata("/proc/self").is_ok_and(|it| it.uid() == 0)
}
