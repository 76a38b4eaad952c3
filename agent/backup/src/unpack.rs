//! Writes a backup into a new folder, pack by pack, so that each pack is downloaded once. It opens only files that it
//! created.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, fallocate},
};
use vt_store::{Manifest, Map, Pack, Progress, Run, Store, blocking};

use crate::{
    error::{BackupError, Result, at},
    retries::patiently,
};

const PACKS_AT_ONCE: usize = 4;
const WRITE_LENGTH: usize = 1 << 20;
/// Extra free space to require: for the redo and relay logs, and so that a tablet on the same disk does not run out.
const SPARE_BYTES: u64 = 512 << 20;

struct Target {
    root: PathBuf,
    map: Map,
    runs: Vec<Vec<(usize, Run)>>,
}

/// Unpacks a backup into `root`, which must not exist. Writes nothing unless all packs exist and the disk has room.
pub(crate) async fn unpack(
    store: &Store,
    manifest: &Manifest,
    root: &Path,
    progress: &Progress,
) -> Result<()> {
    let map = store.map(manifest).await?;
    store.require_packs(&manifest.prefix, &map).await?;
    progress.begin("fetching", map.packs.iter().map(|pack| pack.bytes).sum());
    let target = Target {
        root: root.to_owned(),
        runs: map.by_pack(),
        map,
    };
    let target = &Arc::new(blocking(move || target.lay_out().map(|()| target)).await?);
    let fetch = |index: usize| async move {
        let pack = &target.map.packs[index];
        patiently(|| {
            let target = Arc::clone(target);
            store.read_pack(&manifest.prefix, &pack.id, move |pack| {
                match target.write(index, pack) {
                    Err(BackupError::Store(error)) => Err(error),
                    written => Ok(written),
                }
            })
        })
        .await??;
        progress.advance(pack.bytes);
        Ok(())
    };
    stream::iter(0..target.runs.len())
        .map(fetch)
        .buffer_unordered(PACKS_AT_ONCE)
        .try_collect()
        .await
}

/// The free and total bytes of the file system that contains `path`.
fn disk_space(path: &Path) -> Result<(u64, u64)> {
    let disk = nix::sys::statvfs::statvfs(path)
        .map_err(io::Error::from)
        .map_err(at(path))?;
    Ok((
        disk.blocks_available().saturating_mul(disk.fragment_size()),
        disk.blocks().saturating_mul(disk.fragment_size()),
    ))
}

/// Runs `work`, which writes about `bytes` into `folder`. Refuses to start it, or cancels it, before the disk gets so
/// full that `is_short(free_bytes, total_bytes)` is true.
pub(crate) async fn keeping_reserve<T>(
    folder: &Path,
    bytes: u64,
    is_short: fn(u64, u64) -> bool,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    require_reserve(folder, bytes.saturating_add(SPARE_BYTES), is_short).await?;
    let watch = async {
        loop {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            if let Err(error) = require_reserve(folder, SPARE_BYTES / 2, is_short).await {
                break error;
            }
        }
    };
    tokio::select! {
        outcome = work => outcome,
        error = watch => Err(error),
    }
}

async fn require_reserve(folder: &Path, bytes: u64, is_short: fn(u64, u64) -> bool) -> Result<()> {
    let path = folder.to_owned();
    blocking(move || {
        let (free, total) = disk_space(&path)?;
        if is_short(free.saturating_sub(bytes), total) {
            return Err(BackupError::Reserve { path, free });
        }
        Ok(())
    })
    .await
}

fn require_room(path: &Path, needed: u64) -> Result<()> {
    let (free, _) = disk_space(path)?;
    if needed > free {
        Err(BackupError::Room {
            path: path.to_owned(),
            needed,
            free,
        })
    } else {
        Ok(())
    }
}

/// Returns when the disk is nearly full. It polls, because data growth during the roll-forward cannot be predicted.
pub(crate) async fn room_runs_out(folder: &Path) -> BackupError {
    loop {
        let folder = folder.to_owned();
        if let Err(error) = blocking(move || require_room(&folder, SPARE_BYTES / 2)).await {
            return error;
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

/// Preallocates a file: all-zero pages are not written, but InnoDB expects their space to be allocated.
fn allocate(file: &File, size: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::empty(), 0, size.cast_signed()) {
        Err(Errno::EOPNOTSUPP | Errno::EINVAL) => file.set_len(size),
        other => Ok(other?),
    }
}

impl Target {
    fn lay_out(&self) -> Result<()> {
        let root = &self.root;
        DirBuilder::new()
            .mode(0o750)
            .create(root)
            .map_err(at(root))?;
        require_room(
            root,
            self.map
                .files
                .iter()
                .fold(SPARE_BYTES, |sum, file| sum.saturating_add(file.size)),
        )?;
        // The data dictionary needs the `mysql` folder at startup, although the backup has no file in it.
        fs::create_dir(root.join("mysql")).map_err(at(root))?;
        for file in &self.map.files {
            let path = root.join(&file.name);
            let create = || {
                fs::create_dir_all(path.parent().unwrap_or(root))?;
                allocate(
                    &File::options()
                        .write(true)
                        .create_new(true)
                        .mode(0o640)
                        .open(&path)?,
                    file.size,
                )
            };
            create().map_err(at(&path))?;
        }
        Ok(())
    }

    fn write(&self, index: usize, mut pack: Pack) -> Result<()> {
        let mut pages = Vec::new();
        for runs in self.runs[index].chunk_by(|one, other| one.0 == other.0) {
            let mapped = &self.map.files[runs[0].0];
            let path = self.root.join(&mapped.name);
            let file = File::options().write(true).open(&path).map_err(at(&path))?;
            for (_, run) in runs {
                let (mut offset, end) = (
                    run.page.saturating_mul(mapped.page_size.into()),
                    run.slot + run.count,
                );
                for slot in run.slot..end {
                    pages.extend_from_slice(&pack.page(slot)?);
                    if pages.len() >= WRITE_LENGTH || slot + 1 == end {
                        file.write_all_at(&pages, offset).map_err(at(&path))?;
                        offset += pages.len() as u64;
                        pages.clear();
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_test_restore_is_cancelled_when_disk_space_runs_low() {
        static IS_SHORT: AtomicBool = AtomicBool::new(false);
        let folder = tempfile::tempdir().unwrap();
        let fills_the_disk = async {
            IS_SHORT.store(true, Ordering::SeqCst);
            std::future::pending::<Result<()>>().await
        };
        let is_short = |_: u64, _: u64| IS_SHORT.load(Ordering::SeqCst);
        let ended = keeping_reserve(folder.path(), 0, is_short, fills_the_disk).await;
        assert_eq!(ended.unwrap_err().code(), "restore.room");
    }

    #[tokio::test]
    async fn a_test_restore_does_not_start_if_it_would_use_the_reserved_disk_space() {
        let folder = tempfile::tempdir().unwrap();
        for (bytes, begins) in [(0, true), (u64::MAX, false)] {
            let work = std::future::ready(Ok(()));
            let ended = keeping_reserve(folder.path(), bytes, |free, _| free == 0, work).await;
            assert_eq!(ended.is_ok(), begins);
        }
    }
}
