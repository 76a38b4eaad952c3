//! A template data directory for the tablets of one host: initialising one takes seconds of CPU time, while copying one
//! is cheap.
//!
//! The first tablet that needs the template creates it, and the others wait; after that it is only read. It omits what
//! must differ between tablets, the server UUID and the certificates, which mysqld generates at startup.

use std::{
    ffi::OsStr,
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{
    process::Command,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::{
    Layout,
    init::{INITIALISE_TIMEOUT, Init, InitError},
    my_cnf::Settings,
};
use crate::guard::sync_parent;

/// The interval between checks whether another tablet has finished creating the shared template data directory.
const PAUSE: Duration = Duration::from_millis(50);

impl Init<'_> {
    /// Fills the data directory from the template in `dir`, creating the template first if it is missing.
    pub(super) async fn copy_template(&self, dir: &Path) -> Result<(), InitError> {
        let template = dir.join(self.template_name()?);
        fs::create_dir_all(dir).map_err(InitError::io("cannot create", dir))?;
        let path = template.with_extension("lock");
        let lock = timeout(INITIALISE_TIMEOUT, lock(&path)).await;
        let lock = lock.map_err(|_| {
            let reason =
                "timed out waiting for another tablet to create this template data directory";
            InitError::unfit(&template, reason)
        })??;
        if !template.exists() {
            self.make_template(&template).await?;
        }
        drop(lock);
        copy(&template, &self.settings.layout.mysql_dir).await
    }

    /// Deletes a template on which mysqld failed to start, so that the next attempt recreates it.
    pub(super) fn forget_template(&self, dir: &Path) {
        if let Ok(name) = self.template_name() {
            let _ = fs::remove_dir_all(dir.join(name));
        }
    }

    /// The template directory's name: the versions of MySQL and the agent, and a hash of the include file, which may set the page size.
    fn template_name(&self) -> Result<String, InitError> {
        let own = match &self.settings.include {
            Some(path) => fs::read(path).map_err(InitError::io("cannot read", path))?,
            None => Vec::new(),
        };
        let own = crc32fast::hash(&own);
        Ok(format!(
            "{}-{}-{own:08x}",
            self.settings.version,
            env!("CARGO_PKG_VERSION")
        )
        .replace('.', "_"))
    }

    async fn make_template(&self, template: &Path) -> Result<(), InitError> {
        let half_made = template.with_extension("new");
        let settings = Settings {
            layout: Layout::new(&self.settings.layout.data_dir, Some(&half_made)),
            ..self.settings.clone()
        };
        let maker = Init {
            settings: &settings,
            template: None,
            ..*self
        };
        if half_made.exists() {
            maker.clear_half_made().await?;
        }
        maker.make_directory()?;
        maker.initialise().await?;
        for entry in files(&half_made)? {
            if entry.file_name() == Some(OsStr::new("auto.cnf"))
                || entry.extension() == Some(OsStr::new("pem"))
            {
                fs::remove_file(&entry).map_err(InitError::io("cannot remove", &entry))?;
            }
        }
        sync(&half_made).await?;
        fs::rename(&half_made, template)
            .and_then(|()| sync_parent(template))
            .map_err(InitError::io("cannot rename the new template to", template))
    }
}

/// Waits for the lock on this file. The kernel releases it when the process exits.
async fn lock(path: &Path) -> Result<File, InitError> {
    let failed = |error| InitError::io("cannot lock", path)(error);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
        .map_err(failed)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => sleep(PAUSE).await,
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
}

/// Copies the template with its owners and modes, using reflinks if the file system supports them.
async fn copy(template: &Path, to: &Path) -> Result<(), InitError> {
    let copying = Command::new("cp")
        .args(["-a", "--reflink=auto"])
        .args([&template.join("."), to])
        .kill_on_drop(true)
        .output();
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    let output = timeout(INITIALISE_TIMEOUT, copying).await;
    let output = output.map_err(late).flatten();
    let output = output.map_err(InitError::io("cannot copy the data files to", to))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(InitError::unfit(to, said.trim()));
    }
    sync(to).await
}

/// Fsyncs everything in the directory, recursively.
async fn sync(dir: &Path) -> Result<(), InitError> {
    fn sync_all(dir: &Path) -> Result<(), InitError> {
        for path in files(dir)? {
            if path.is_dir() {
                sync_all(&path)?;
            }
            let synced = File::open(&path).and_then(|file| file.sync_all());
            synced.map_err(InitError::io("cannot sync", &path))?;
        }
        Ok(())
    }
    let path = dir.to_owned();
    let done = spawn_blocking(move || sync_all(&path)).await;
    done.map_err(|error| InitError::unfit(dir, error.to_string()))?
}

fn files(dir: &Path) -> Result<Vec<PathBuf>, InitError> {
    let entries = fs::read_dir(dir).and_then(|entries| {
        let paths = entries.map(|entry| entry.map(|it| it.path()));
        paths.collect()
    });
    entries.map_err(InitError::io("cannot list", dir))
}
