//! Writes the files of the PKI. Secret files are readable only by their owner, and each file is complete and flushed
//! before it becomes visible.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, TryLockError},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};

use anyhow::Context as _;

use crate::failure::{Failure, Kind};

/// Creates a directory and its parents, accessible only to the owner.
pub(super) fn make_dir(path: &Path) -> anyhow::Result<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("cannot create the directory {}", path.display()))
}

/// Writes a file atomically, and syncs it and its directory.
pub(super) fn write(path: &Path, mode: u32, text: &str) -> anyhow::Result<()> {
    let context = || format!("cannot write {}", path.display());
    let fresh = path.with_extension("new");
    // Remove a temporary file left by a crash.
    let _ = fs::remove_file(&fresh);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&fresh)
        .with_context(context)?;
    file.write_all(text.as_bytes()).with_context(context)?;
    file.sync_all().with_context(context)?;
    fs::rename(&fresh, path).with_context(context)?;
    let folder = path.parent().unwrap_or(Path::new("/"));
    let folder = File::open(folder).with_context(context)?;
    folder.sync_all().with_context(context)
}

/// Locks the PKI directory until the returned file is dropped.
pub(super) fn lock(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join("lock");
    let open = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(&path);
    let file = open.with_context(|| format!("cannot open {}", path.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let message = format!("another vtctl is using the PKI in {}", dir.display());
            Err(Failure::new(Kind::Refused, message)
                .next("wait until it has finished")
                .into())
        }
        Err(TryLockError::Error(error)) => {
            Err(error).with_context(|| format!("cannot lock {}", path.display()))
        }
    }
}
