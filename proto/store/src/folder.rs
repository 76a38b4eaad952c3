//! Creates folders that survive a power failure. Flushing a file does not flush the names of the folders above it.

use std::{
    fs::{DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::Path,
};

/// Creates the folder with these permissions unless it exists, and its parents with the usual ones.
pub fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_folder(parent, 0o777)?;
    DirBuilder::new().recursive(true).mode(mode).create(&path)?;
    File::open(parent)?.sync_all()
}
