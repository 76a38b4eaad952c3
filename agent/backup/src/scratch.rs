//! The scratch server: a private mysqld on a restored folder. It listens on no port, writes no binary log, and never
//! outlives the process that started it.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::process::ExitStatusExt},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use tokio::{
    process::{Child, ChildStdin, Command},
    time::{Instant, sleep, timeout},
};
use vt_client::{Account, Address, Connection, ConnectionError};
use vt_store::{Manifest, blocking};

use crate::{
    error::{BackupError, Result, at},
    folder::hand_over,
    server::{Queries as _, Server, random_password, release},
};

/// The server settings that a backup's manifest records. No other setting is taken from a manifest.
pub(crate) const INHERITED_SETTINGS: [&str; 5] = [
    "innodb_page_size",
    "innodb_data_file_path",
    "innodb_checksum_algorithm",
    "lower_case_table_names",
    "partial_revokes",
];
/// The data directory, below the working folder.
pub(crate) const DATA: &str = "data";
const USER: &str = "vt_restore";
const VERSION_TIME_MAX: Duration = Duration::from_secs(30);
/// A long timeout: recovery applies the redo log of a whole CLONE stage, and shutdown flushes the buffer pool.
const START_OR_STOP_TIME_MAX: Duration = Duration::from_secs(2 * 3600);
/// How long to wait for mysqld to exit: a killed process closes its connections slightly before it exits.
const EXIT_TIME_MAX: Duration = Duration::from_secs(5);
const SIGKILL: i32 = 9;
const KILLED: BackupError = BackupError::Memory("was killed, probably for lack of memory");
/// A shell wrapper that execs its arguments, and kills its process group when its standard input is closed. The kernel
/// closes that pipe even if this process is killed.
const LIFELINE: &str = r#"exec 3<&0; (read -r _ <&3; kill -s KILL 0) & exec "$@" </dev/null 3<&-"#;
/// The scratch server's options. Paths are relative to the data directory, as a socket path is limited to 107 bytes.
const OPTIONS: &[&str] = &[
    "--socket=../socket",
    "--skip-networking",
    "--loose-mysqlx=OFF",
    "--skip-log-bin",
    "--skip-replica-start",
    "--server-id=4294967294",
    "--replicate-same-server-id",
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
    // Tablets use native InnoDB foreign keys too, so their binary logs do not contain cascaded changes.
    "--loose-innodb-native-foreign-keys=ON",
    "--event-scheduler=OFF",
    "--persisted-globals-load=OFF",
    "--secure-file-priv=NULL",
    "--auto-generate-certs=OFF",
    "--loose-sha256-password-auto-generate-rsa-keys=OFF",
    "--caching-sha2-password-auto-generate-rsa-keys=OFF",
    "--max-allowed-packet=1G",
    "--wait-timeout=604800",
    "--net-write-timeout=3600",
    "--max-relay-log-size=64M",
    "--sync-relay-log=0",
    // A long timeout, as the simulated source sends no heartbeats. It runs in this process, which sees its failures.
    "--replica-net-timeout=604800",
    "--replica-parallel-workers=8",
    "--loose-replica-parallel-type=LOGICAL_CLOCK",
    "--replica-preserve-commit-order=ON",
    "--innodb-buffer-pool-size=256M",
    // Tables that may get children must stay open: see `foreign_keys`.
    "--table-definition-cache=16384",
    "--innodb-buffer-pool-load-at-startup=OFF",
    // Durability is not needed: after a crash the restore starts over from the store.
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-doublewrite=OFF",
    "--innodb-flush-method=fsync",
    "--performance-schema-digests-size=0",
    "--performance-schema-error-size=0",
    "--performance-schema-events-statements-history-long-size=0",
    "--performance-schema-instrument=%=OFF",
];

#[derive(Clone, Debug)]
pub struct Mysqld {
    pub program: PathBuf,
    /// The system user that mysqld runs as. Required if this process runs as root.
    pub user: Option<String>,
    /// Extra mysqld options, such as `--innodb-buffer-pool-size=8G`. They override the built-in ones.
    pub options: Vec<String>,
}

impl Mysqld {
    /// Checks that mysqld is of the backup's MySQL release series: no other series can apply its redo log.
    pub(crate) async fn require_fit(&self, manifest: &Manifest) -> Result<()> {
        let mut command = Command::new(&self.program);
        command
            .args(["--no-defaults", "--version"])
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(VERSION_TIME_MAX, command.output())
            .await
            .unwrap_or_else(|late| Err(late.into()));
        let text = String::from_utf8_lossy(&output.map_err(at(&self.program))?.stdout).into_owned();
        let found = text
            .split_whitespace()
            .skip_while(|word| *word != "Ver")
            .nth(1)
            .unwrap_or("a mysqld of unknown version");
        let (ours, theirs) = (release(found), release(&manifest.server_version));
        if ours[..2] == theirs[..2]
            && ours >= theirs
            && (ours < [8, 0, 30]) == (theirs < [8, 0, 30])
        {
            return Ok(());
        }
        Err(BackupError::Version {
            backup: manifest.server_version.clone(),
            found: found.to_owned(),
        })
    }

    fn command(&self, folder: &Path, manifest: &Manifest) -> Command {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", LIFELINE, "sh"])
            .arg(&self.program)
            .arg("--no-defaults")
            .args(OPTIONS);
        for (option, name) in [
            ("datadir", DATA),
            ("init-file", "init.sql"),
            ("pid-file", "pid"),
            ("relay-log", "relay"),
            ("tmpdir", ""),
        ] {
            command.arg(format!("--{option}={}", folder.join(name).display()));
        }
        let settings = manifest
            .settings
            .iter()
            .filter(|(name, _)| INHERITED_SETTINGS.contains(&name.as_str()));
        command.args(settings.map(|(name, value)| format!("--{name}={value}")));
        command
            .args(self.user.iter().map(|user| format!("--user={user}")))
            .args(&self.options);
        // Keep this mysqld from sending systemd notifications as if it were the agent.
        command
            .env_remove("NOTIFY_SOCKET")
            .process_group(0)
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        command
    }
}

pub(crate) struct Scratch {
    /// A connection with all privileges.
    pub connection: Connection,
    child: Child,
    _lifeline: Option<ChildStdin>,
    log: PathBuf,
}

impl Scratch {
    /// Starts mysqld on [`DATA`] in `folder`, and returns when crash recovery has finished.
    pub async fn start(mysqld: &Mysqld, folder: &Path, manifest: &Manifest) -> Result<Self> {
        let account = Account {
            user: USER.into(),
            password: random_password().into(),
        };
        let (place, password, user) = (
            folder.to_owned(),
            account.password.expose().to_owned(),
            mysqld.user.clone(),
        );
        let handle = blocking(move || prepare(&place, &password, user.as_deref()))
            .await
            .map_err(at(folder))?;
        let server = Server {
            address: Address::Socket(format!("/proc/self/fd/{}/socket", handle.as_raw_fd()).into()),
            account,
        };
        let log = folder.join("error.log");
        let output = File::create_new(&log).map_err(at(&log))?;
        let mut child = mysqld
            .command(folder, manifest)
            .stderr(output)
            .spawn()
            .map_err(at(&mysqld.program))?;
        let (lifeline, begun) = (child.stdin.take(), Instant::now());
        loop {
            let reason = match server.connect().await {
                Ok(connection) => {
                    return Ok(Self {
                        connection,
                        child,
                        _lifeline: lifeline,
                        log,
                    });
                }
                Err(
                    error @ BackupError::Login {
                        reason: ConnectionError::Refused { .. },
                        ..
                    },
                ) => Some(error.to_string()),
                Err(error) if begun.elapsed() > START_OR_STOP_TIME_MAX => Some(error.to_string()),
                Err(_) => match child.try_wait().map_err(at(&mysqld.program))? {
                    Some(status) if was_killed(status) => return Err(KILLED),
                    ended => ended.map(|status| format!("it exited ({status})")),
                },
            };
            if let Some(reason) = reason {
                let errors = errors(&log, "").await;
                if errors.contains("Cannot allocate memory") {
                    return Err(BackupError::Memory("could not allocate its buffer pool"));
                }
                return Err(BackupError::Start(format!("{reason}. {errors}")));
            }
            sleep(Duration::from_millis(25)).await;
        }
    }

    /// Fails if InnoDB has logged an error. Other errors are ignored: a backup lacks relay logs, which causes some.
    pub async fn require_clean_log(&mut self) -> Result<()> {
        let errors = errors(&self.log, "[InnoDB]").await;
        if errors.is_empty() {
            Ok(())
        } else {
            Err(BackupError::Start(errors))
        }
    }

    /// If `outcome` is a lost connection, adds the errors from mysqld's log, which say more.
    pub async fn explain<T>(&mut self, outcome: Result<T>) -> Result<T> {
        match outcome {
            Err(BackupError::Server(error @ ConnectionError::Io(_))) => {
                let ended = timeout(EXIT_TIME_MAX, self.child.wait()).await;
                if matches!(ended, Ok(Ok(status)) if was_killed(status)) {
                    return Err(KILLED);
                }
                let errors = errors(&self.log, "[InnoDB]").await;
                Err(BackupError::Start(format!("{error}. {errors}")))
            }
            other => other,
        }
    }

    /// Removes our account and stops cleanly, so that the data can be used.
    pub async fn stop(mut self) -> Result<()> {
        self.connection
            .run(&format!("DROP USER {USER}@localhost"))
            .await?;
        self.connection.run("SHUTDOWN").await?;
        drop(self.connection);
        match timeout(START_OR_STOP_TIME_MAX, self.child.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            _ => Err(BackupError::Start(format!(
                "it did not stop cleanly. {}",
                errors(&self.log, "").await
            ))),
        }
    }

    /// Kills mysqld. Only for data that will be discarded.
    pub async fn kill(mut self) {
        let _ = timeout(VERSION_TIME_MAX, self.child.kill()).await;
    }
}

/// Whether mysqld got SIGKILL. That comes from outside, so unlike an abort it does not mean a damaged backup.
fn was_killed(status: ExitStatus) -> bool {
    status.signal() == Some(SIGKILL)
}

/// Writes an init file that creates our account at startup, because the backup's passwords may be unknown.
fn prepare(folder: &Path, password: &str, user: Option<&str>) -> io::Result<File> {
    let account = format!("{USER}@localhost");
    fs::write(
        folder.join("init.sql"),
        format!(
            "DROP USER IF EXISTS {account};\nCREATE USER {account} IDENTIFIED BY '{password}';\nGRANT ALL ON *.* TO {account} WITH GRANT OPTION;\n"
        ),
    )?;
    if let Some(name) = user {
        let user = nix::unistd::User::from_name(name)?
            .ok_or_else(|| io::Error::other(format!("this host has no user {name}")))?;
        hand_over(folder, user.uid.as_raw(), user.gid.as_raw())?;
    }
    File::open(folder)
}

/// The first errors in mysqld's log that contain `mark`.
async fn errors(log: &Path, mark: &str) -> String {
    let bytes = tokio::fs::read(log).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let errors = text
        .lines()
        // A configured stopword table that is missing does not mean that the backup is damaged.
        .filter(|line| line.contains(mark) && !line.contains("User stopword table"))
        .filter_map(|line| Some(line.split_once("[ERROR] ")?.1));
    errors.take(4).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn a_killed_mysqld_is_not_reported_as_a_damaged_backup() {
        for (script, code) in [
            ("kill -s KILL $$", "restore.memory"),
            (
                "echo '[ERROR] [InnoDB] Cannot allocate memory for the buffer pool' >&2",
                "restore.memory",
            ),
            ("exit 1", "verify.start"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let program = folder.path().join("mysqld");
            fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
            let mysqld = Mysqld {
                program,
                user: None,
                options: Vec::new(),
            };
            let manifest = Manifest::default();
            let started = Box::pin(Scratch::start(&mysqld, folder.path(), &manifest)).await;
            assert_eq!(started.err().map(|error| error.code()), Some(code));
        }
    }
}
