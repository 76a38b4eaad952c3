//! Writes vtctl's files, so that a reader never sees a partial one, also after a crash.

use std::{
    fs::{self, DirBuilder, File},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::Path,
};

use anyhow::Context as _;
use tempfile::NamedTempFile;

use crate::failure::{Failure, Kind};

/// Creates a directory and its parents, accessible only to the owner.
pub fn make_dir(path: &Path) -> anyhow::Result<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("cannot create the directory {}", path.display()))
}

/// Writes or replaces a file atomically, and syncs it and its directory.
pub fn write(path: &Path, mode: u32, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let part = path.with_added_extension("part");
    // A crash may have left this file, perhaps with another mode.
    let _ = fs::remove_file(&part);
    let write = || {
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&part)?;
        file.write_all(content.as_ref())?;
        file.sync_all()?;
        fs::rename(&part, path)?;
        File::open(directory_of(path))?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Creates a temporary file that only its owner can read, to be renamed to `path` when complete. Fails if `path` exists.
pub fn new_output(path: &Path) -> anyhow::Result<NamedTempFile> {
    if path.symlink_metadata().is_ok() {
        let failure = Failure::new(Kind::Refused, format!("{} already exists", path.display()));
        return Err(failure.next("choose another file name").into());
    }
    NamedTempFile::new_in(directory_of(path))
        .with_context(|| format!("cannot create {}", path.display()))
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
