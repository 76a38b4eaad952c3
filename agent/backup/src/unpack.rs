//! Writes a base copy into a new folder, pack by pack, so that each is fetched once. It never opens a file that it has not made.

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
    patience::patiently,
};

const PACKS_AT_ONCE: usize = 4;
const WRITE_LENGTH: usize = 1 << 20;
/// For the redo log and the relay log, and so that a tablet on the same disk does not find it full.
const SPARE_BYTES: u64 = 512 << 20;

struct Target {
    root: PathBuf,
    map: Map,
    runs: Vec<Vec<(usize, Run)>>,
}

/// `root` must not exist. Nothing is written unless every pack is there and the disk has room.
pub(crate) async fn unpack(
    store: &Store,
    manifest: &Manifest,
    root: &Path,
    progress: &Progress,
) -> Result<()> {
    let map = store.map(manifest).await?;
    store.require_packs(&manifest.shelf, &map).await?;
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
            store.read_pack(&manifest.shelf, &pack.id, move |pack| {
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

fn require_room(path: &Path, needed: u64) -> Result<()> {
    let disk = nix::sys::statvfs::statvfs(path)
        .map_err(io::Error::from)
        .map_err(at(path))?;
    let free = disk.blocks_available().saturating_mul(disk.fragment_size());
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

/// Returns when the disk is nearly full. Nobody knows beforehand how much the data grow while they are rolled forward.
pub(crate) async fn room_runs_out(folder: &Path) -> BackupError {
    loop {
        let folder = folder.to_owned();
        if let Err(error) = blocking(move || require_room(&folder, SPARE_BYTES / 2)).await {
            return error;
        }
        tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    }
}

/// Pages of zeros are not written, but InnoDB counts on having their room.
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
        // The dictionary does not start without this folder, though no copied file lies in it.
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
