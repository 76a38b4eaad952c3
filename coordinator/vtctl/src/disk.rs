//! Writes vtctl's files, so that a reader never sees a partial one, also after a crash.

use std::{
    fs::{DirBuilder, File, Permissions},
    io::Write as _,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::Path,
};

use anyhow::Context as _;
use tempfile::{Builder, NamedTempFile};

use crate::failure::{Failure, Kind};

/// Creates a directory and its parents, accessible only to the owner.
pub fn make_dir(path: &Path) -> anyhow::Result<()> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.with_context(|| format!("cannot create the directory {}", path.display()))
}

/// Writes or replaces a file atomically, and syncs it and its directory.
pub fn write(path: &Path, mode: u32, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let write = || {
        let mut file = Builder::new()
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(directory_of(path))?;
        file.write_all(content.as_ref())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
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
