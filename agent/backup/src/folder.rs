//! A working folder that is removed when the work succeeds, fails or is cancelled.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, lchown},
    path::{Path, PathBuf},
};

use vt_store::blocking;

use crate::error::{Result, at};

/// Removes the folder of an attempt that was cancelled.
struct Attempt(PathBuf);

impl Drop for Attempt {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        if path.exists() {
            std::thread::spawn(move || {
                // A server that was killed a moment ago may still add a file.
                let _ = (0..3).find(|_| fs::remove_dir_all(&path).is_ok());
                path.parent().map(fs::remove_dir)
            });
        }
    }
}

/// Runs `work` in a new folder below `parent`. First removes whatever earlier attempts left in `parent`.
pub(crate) async fn in_folder<T, F: Future<Output = Result<T>>>(
    parent: &Path,
    work: impl FnOnce(PathBuf) -> F,
) -> Result<T> {
    let parent = std::path::absolute(parent).map_err(at(parent))?;
    // Use a random name, because threads of a cancelled attempt may still be writing to the old folder.
    let attempt = Attempt(parent.join(format!("{:08x}", rand::random::<u32>())));
    let (outer, inner) = (parent.clone(), attempt.0.clone());
    blocking(move || {
        let _ = fs::remove_dir_all(&outer);
        fs::create_dir_all(&outer)?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(inner)
    })
    .await
    .map_err(at(&parent))?;
    let outcome = Box::pin(work(attempt.0.clone())).await;
    if let Err(error) = tokio::fs::remove_dir_all(&parent).await {
        tracing::warn!(folder = %parent.display(), %error, "cannot remove the working folder");
    }
    outcome
}

/// The folder and everything below it. Links are not followed.
pub(crate) fn tree(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut next) = (vec![root.to_owned()], 0);
    while let Some(path) = found.get(next) {
        if path.symlink_metadata()?.is_dir() {
            for entry in fs::read_dir(path)? {
                found.push(entry?.path());
            }
        }
        next += 1;
    }
    Ok(found)
}

/// Makes mysqld's user the owner of a folder and its contents. Only needed, and only possible, as root.
pub(crate) fn hand_over(root: &Path, user: u32, group: u32) -> io::Result<()> {
    if !nix::unistd::Uid::effective().is_root() {
        return Ok(());
    }
    tree(root)?
        .iter()
        .rev()
        .try_for_each(|path| lchown(path, Some(user), Some(group)))
}
