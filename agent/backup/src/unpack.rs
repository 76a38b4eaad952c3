//! Writes a base copy into a new folder, pack by pack, so that each is fetched once. It never opens a file that it has not made.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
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

impl Target {
    fn lay_out(&self) -> Result<()> {
        let root = &self.root;
        DirBuilder::new()
            .mode(0o750)
            .create(root)
            .map_err(at(root))?;
        let disk = nix::sys::statvfs::statvfs(root)
            .map_err(io::Error::from)
            .map_err(at(root))?;
        let free = disk.blocks_available().saturating_mul(disk.fragment_size());
        let needed = self
            .map
            .files
            .iter()
            .fold(SPARE_BYTES, |sum, file| sum.saturating_add(file.size));
        if needed > free {
            return Err(BackupError::Room {
                path: root.clone(),
                needed,
                free,
            });
        }
        // The dictionary does not start without this folder, though no copied file lies in it.
        fs::create_dir(root.join("mysql")).map_err(at(root))?;
        for file in &self.map.files {
            let path = root.join(&file.name);
            let create = || {
                fs::create_dir_all(path.parent().unwrap_or(root))?;
                File::options()
                    .write(true)
                    .create_new(true)
                    .mode(0o640)
                    .open(&path)?
                    .set_len(file.size)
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
