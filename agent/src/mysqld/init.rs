//! Initialises a data directory: `mysqld --initialize-insecure`, then one isolated start that creates the accounts.
//!
//! It touches only a directory that was empty at the beginning. A marker file shows that initialisation is in progress;
//! it is inside the directory, so that it cannot apply to a volume that is mounted there later. A directory with the
//! marker is incomplete and is initialised again. Any other content is left alone.

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::unistd::{Uid, User};
use tokio::{process::Command, time::timeout};

pub use super::accounts::{PasswordError, Passwords};
use super::{
    Layout, OWNER_FILE, accounts,
    binaries::Binaries,
    my_cnf::{MyCnfError, Purpose, Settings},
    time_zones,
};
use crate::guard::{INITIALISING_FILE, process, remove_durably, write_durably};

/// The timeout for initialising a data directory. A slow disk takes minutes to write its 200 MiB.
pub(super) const INITIALISE_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of the first start, which creates the accounts and writes little.
const ACCOUNTS_TIMEOUT: Duration = Duration::from_secs(300);
/// The free space needed for a new data directory, its redo log and a first binary log, with some headroom.
pub const FREE_BYTES_MIN: u64 = 300 << 20;
/// How many times to find and kill a leftover mysqld in an incomplete data directory.
const LEFTOVER_ROUNDS_MAX: usize = 100;
const LEFTOVER_WAIT: Duration = Duration::from_millis(100);
/// A harmless error: data cloned from an outside server has a plugin installed that my.cnf also loads.
const PLUGIN_LOADED_TWICE: &str = "[MY-013180]";

/// Why no usable data directory exists. Nothing was modified unless the message says so.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{}: {reason}", path.display())]
    Unfit { path: PathBuf, reason: String },
    #[error("{what} {}: {source}", path.display())]
    Io {
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(transparent)]
    MyCnf(#[from] MyCnfError),
    #[error(transparent)]
    Password(#[from] PasswordError),
    #[error("mysqld could not {step}: {reason}; see its log {}", log.display())]
    Mysqld {
        step: &'static str,
        reason: String,
        log: PathBuf,
    },
}

impl InitError {
    pub(super) fn unfit(path: &Path, reason: impl Into<String>) -> Self {
        Self::Unfit {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }

    pub(super) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { what, path, source }
    }
}

/// The inputs for initialising a data directory.
#[derive(Clone, Copy, Debug)]
pub struct Init<'a> {
    pub settings: &'a Settings,
    pub binaries: &'a Binaries,
    pub passwords: &'a Passwords,
    /// The tablet's alias, such as `zone1-100`. A directory that belongs to another tablet is refused.
    pub owner: &'a str,
    /// Where this host's shared, pre-initialised data directory is kept. If `None`, each tablet initialises its own.
    pub template: Option<&'a Path>,
}

/// Whether the data directory already existed or was just created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prepared {
    /// The directory is complete and belongs to this tablet. It may hold data.
    Found,
    /// The directory was just created, and holds only the accounts.
    Made,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contents {
    Empty,
    Ours,
    HalfMade,
}

impl Init<'_> {
    /// Fails if the data directory cannot be used for this tablet. Changes nothing.
    pub fn check(&self) -> Result<(), InitError> {
        self.contents().map(|_| ())
    }

    /// Prepares the existing data directory for a start. Fails if there is none.
    pub fn find(&self) -> Result<(), InitError> {
        match self.contents()? {
            Contents::Ours => self.make_ready(),
            Contents::Empty | Contents::HalfMade => {
                Err(InitError::unfit(self.dir(), "the data files are missing"))
            }
        }
    }

    /// Creates the data directory unless it exists. Called only while the guard is not running a mysqld.
    pub async fn prepare(&self) -> Result<Prepared, InitError> {
        let contents = self.contents()?;
        if contents == Contents::Ours {
            self.make_ready()?;
            return Ok(Prepared::Found);
        }
        // Validate everything before modifying any file.
        let statements = accounts::statements(self.passwords)?;
        self.settings.render(Purpose::Run)?;
        let marker = self.marker();
        if contents == Contents::HalfMade {
            self.clear_half_made().await?;
        }
        self.make_directory()?;
        write_durably(&marker, b"").map_err(InitError::io("cannot write", &marker))?;
        self.fill().await?;
        let made = self.make_accounts(&statements).await;
        if let (Err(_), Some(dir)) = (&made, self.template) {
            self.forget_template(dir);
        }
        made?;
        let owner = self.dir().join(OWNER_FILE);
        write_durably(&owner, self.owner.as_bytes())
            .map_err(InitError::io("cannot write", &owner))?;
        self.make_ready()?;
        Ok(Prepared::Made)
    }

    /// Fills the data directory by copying this host's pre-initialised one, or else initialises it from scratch.
    async fn fill(&self) -> Result<(), InitError> {
        if let Some(dir) = self.template {
            match self.copy_template(dir).await {
                Ok(()) => return Ok(()),
                Err(error) => {
                    tracing::warn!(%error, "cannot copy the template data directory; initialising a new one");
                }
            }
            self.clear_half_made().await?;
        }
        self.initialise().await
    }

    /// Prepares a complete data directory for a start, and removes any initialisation marker that a killed agent left.
    fn make_ready(&self) -> Result<(), InitError> {
        let marker = self.marker();
        remove_durably(&marker).map_err(InitError::io("cannot remove", &marker))?;
        self.settings.write(Purpose::Run)?;
        Ok(())
    }

    fn layout(&self) -> &Layout {
        &self.settings.layout
    }

    fn dir(&self) -> &Path {
        &self.layout().mysql_dir
    }

    fn marker(&self) -> PathBuf {
        self.dir().join(INITIALISING_FILE)
    }

    fn contents(&self) -> Result<Contents, InitError> {
        let dir = self.dir();
        self.check_user()?;
        let found = match fs::metadata(dir) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.check_space()?;
                return Ok(Contents::Empty);
            }
            Err(error) => return Err(InitError::io("cannot access", dir)(error)),
        };
        check_owner(dir, &found)?;
        // Checked first, so that a complete data directory is never mistaken for an incomplete one.
        if self.is_ours()? {
            return Ok(Contents::Ours);
        }
        let marker = self.marker();
        let is_marked = marker.try_exists();
        if is_marked.map_err(InitError::io("cannot access", &marker))? {
            self.check_space()?;
            return Ok(Contents::HalfMade);
        }
        let mut entries = fs::read_dir(dir).map_err(InitError::io("cannot list", dir))?;
        if entries.all(|entry| entry.is_ok_and(|entry| is_no_data(&entry.file_name()))) {
            self.check_space()?;
            return Ok(Contents::Empty);
        }
        Err(InitError::unfit(
            dir,
            "not empty, and not created by Vitrail: set data_dir in [mysqld] to an empty or new directory",
        ))
    }

    /// Whether the directory is complete and belongs to this tablet. Fails if it belongs to another.
    fn is_ours(&self) -> Result<bool, InitError> {
        let dir = self.dir();
        let path = dir.join(OWNER_FILE);
        match fs::read_to_string(&path) {
            Ok(owner) if owner == self.owner => Ok(true),
            Ok(owner) => Err(InitError::unfit(
                dir,
                format!(
                    "this is the data of tablet {owner}, and this agent is {}: choose another data_dir in [mysqld], or \
                     start the agent of {owner}",
                    self.owner
                ),
            )),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(InitError::io("cannot read", &path)(error)),
        }
    }

    fn check_user(&self) -> Result<(), InitError> {
        let wanted = self.settings.user.as_deref();
        let dir = &self.layout().data_dir;
        if Uid::effective().is_root() && wanted.is_none() {
            return Err(InitError::unfit(
                dir,
                "the agent runs as root, and mysqld should not: run the agent as a dedicated user, or set `user` in \
                 [mysqld] to the account that mysqld should use",
            ));
        }
        match wanted.map(User::from_name) {
            Some(Ok(None)) => Err(InitError::unfit(
                dir,
                format!(
                    "there is no user '{}' on this host",
                    wanted.unwrap_or_default()
                ),
            )),
            _ => Ok(()),
        }
    }

    fn check_space(&self) -> Result<(), InitError> {
        let dir = self.dir();
        let existing = dir.ancestors().find(|path| path.exists());
        let Some(existing) = existing else {
            return Ok(());
        };
        let space = nix::sys::statvfs::statvfs(existing)
            .map_err(|error| InitError::io("cannot access", existing)(error.into()))?;
        let free_bytes = space.blocks_available() * space.fragment_size();
        if free_bytes >= FREE_BYTES_MIN {
            return Ok(());
        }
        Err(InitError::unfit(
            dir,
            format!(
                "its disk has {} MiB free, and a data directory needs {} MiB: free some space, or choose another data_dir",
                free_bytes >> 20,
                FREE_BYTES_MIN >> 20
            ),
        ))
    }

    pub(super) fn make_directory(&self) -> Result<(), InitError> {
        let dir = self.dir();
        vt_store::create_folder(dir, 0o700).map_err(InitError::io("cannot create", dir))?;
        // When running as root, give the directory to the user that mysqld switches to.
        if Uid::effective().is_root()
            && let Some(name) = &self.settings.user
            && let Ok(Some(user)) = User::from_name(name)
        {
            nix::unistd::chown(dir, Some(user.uid), Some(user.gid))
                .map_err(|error| InitError::io("cannot change the owner of", dir)(error.into()))?;
        }
        Ok(())
    }

    /// Clears a directory that an earlier agent left incomplete, after killing any mysqld still running in it.
    pub(super) async fn clear_half_made(&self) -> Result<(), InitError> {
        let dir = self.dir();
        for _ in 0..LEFTOVER_ROUNDS_MAX {
            let Some(left) = process::find_in(dir) else {
                break;
            };
            process::kill(left).map_err(InitError::io("cannot stop the mysqld in", dir))?;
            tokio::time::sleep(LEFTOVER_WAIT).await;
        }
        if process::find_in(dir).is_some() {
            return Err(InitError::unfit(
                dir,
                "partly initialised by an earlier start, whose mysqld is still running: stop that mysqld and start again",
            ));
        }
        for entry in fs::read_dir(dir).map_err(InitError::io("cannot list", dir))? {
            let entry = entry.map_err(InitError::io("cannot list", dir))?;
            let path = entry.path();
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if is_no_data(&entry.file_name()) {
                continue;
            }
            let removed = if is_dir {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.map_err(InitError::io("cannot remove", &path))?;
        }
        Ok(())
    }

    pub(super) async fn initialise(&self) -> Result<(), InitError> {
        let file = self.settings.write(Purpose::Initialise)?;
        let mut arguments = vec![OsString::from("--initialize-insecure")];
        let zones = self.layout().data_dir.join("time-zones.sql");
        match time_zones::statements(self.binaries).await {
            Ok(statements) => arguments.push(self.init_file(&zones, &statements)?),
            Err(reason) => tracing::warn!(reason, "this tablet will not know time zones by name"),
        }
        let step = "initialise its data directory";
        let result = self.run(&file, arguments, step, INITIALISE_TIMEOUT).await;
        let _ = [file, zones].map(fs::remove_file);
        result
    }

    pub(super) async fn make_accounts(&self, statements: &str) -> Result<(), InitError> {
        let file = self.settings.write(Purpose::Run)?;
        let secret = self.layout().data_dir.join("accounts.sql");
        let mut arguments = vec![self.init_file(&secret, statements)?];
        // No client can connect to this mysqld, and its changes are never replicated.
        arguments.extend(
            [
                "--skip-networking",
                "--skip-log-bin",
                "--log-replica-updates=OFF",
                "--super-read-only=OFF",
                "--read-only=OFF",
            ]
            .map(OsString::from),
        );
        let step = "create its accounts";
        let result = self.run(&file, arguments, step, ACCOUNTS_TIMEOUT).await;
        let _ = fs::remove_file(&secret);
        result
    }

    /// Writes statements for mysqld to run at its start, and returns the option that names them.
    fn init_file(&self, path: &Path, statements: &str) -> Result<OsString, InitError> {
        let _ = fs::remove_file(path);
        self.write_secret(path, statements)
            .map_err(InitError::io("cannot write", path))?;
        let mut option = OsString::from("--init-file=");
        option.push(path);
        Ok(option)
    }

    fn write_secret(&self, path: &Path, text: &str) -> io::Result<()> {
        use std::io::Write;
        let mut file = fs::File::options()
            .create_new(true)
            .write(true)
            .mode(0o600)
            .open(path)?;
        if Uid::effective().is_root()
            && let Some(name) = &self.settings.user
            && let Ok(Some(user)) = User::from_name(name)
        {
            nix::unistd::fchown(&file, Some(user.uid), Some(user.gid))?;
        }
        file.write_all(text.as_bytes())
    }

    async fn run(
        &self,
        my_cnf: &Path,
        arguments: Vec<OsString>,
        step: &'static str,
        limit: Duration,
    ) -> Result<(), InitError> {
        let log = self.layout().data_dir.join("mysql-initialise.log");
        let failed = |reason: String| InitError::Mysqld {
            step,
            reason,
            log: log.clone(),
        };
        let _ = fs::remove_file(&log);
        let mut defaults = OsString::from("--defaults-file=");
        defaults.push(my_cnf);
        let mut log_error = OsString::from("--log-error=");
        log_error.push(&log);
        let running = Command::new(&self.binaries.mysqld)
            .arg(defaults)
            .args(arguments)
            .arg(log_error)
            .current_dir(self.dir())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = timeout(limit, running)
            .await
            .map_err(|_| failed(format!("it did not finish within {} s", limit.as_secs())))?
            .map_err(|error| failed(error.to_string()))?;
        let said = fs::read_to_string(&log).unwrap_or_default();
        let said = said + &String::from_utf8_lossy(&output.stderr);
        // mysqld only logs a failed account statement, so search its output for errors.
        let mut errors = said.lines().filter(|line| line.contains("[ERROR]"));
        let complaint = errors.find(|line| !line.contains(PLUGIN_LOADED_TWICE));
        match complaint {
            Some(line) => Err(failed(line.trim().to_owned())),
            None if !output.status.success() => Err(failed(output.status.to_string())),
            None => Ok(()),
        }
    }
}

/// Whether mysqld tolerates this entry in an empty data directory: `lost+found` or a hidden file.
fn is_no_data(name: &OsStr) -> bool {
    name == "lost+found" || name.as_encoded_bytes().starts_with(b".")
}

fn check_owner(dir: &Path, found: &fs::Metadata) -> Result<(), InitError> {
    if !found.is_dir() {
        return Err(InitError::unfit(
            dir,
            "not a directory: choose another data_dir in [mysqld]",
        ));
    }
    let me = Uid::effective();
    if me.is_root() || found.uid() == me.as_raw() {
        return Ok(());
    }
    let name = |uid: Uid| match User::from_uid(uid) {
        Ok(Some(user)) => user.name,
        _ => uid.to_string(),
    };
    Err(InitError::unfit(
        dir,
        format!(
            "it belongs to user {}, and the agent runs as {}: mount the right volume, chown it to the agent's user, or choose another \
             data_dir",
            name(Uid::from_raw(found.uid())),
            name(me)
        ),
    ))
}
