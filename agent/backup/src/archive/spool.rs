//! Keeps sealed segments on the archiver's disk until they are uploaded. They are uploaded in order, so the store never
//! has a segment without the ones before it.

use std::{
    collections::VecDeque,
    convert::Infallible,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use tokio::{sync::watch, time::sleep};
use vt_proto::gtid::GtidSet;
use vt_store::{Object, Store, StoreError, blocking};

use super::{RETRY_PAUSE, Status, complain};
use crate::error::{BackupError, Result, at};

/// The least disk space that a spool file uses. Rounding sizes up to it also limits the number of files.
const BLOCK_BYTES: u64 = 4096;
const EXTENSION: &str = "segment";

#[derive(Clone, Copy)]
struct Waiting {
    number: u64,
    bytes: u64,
    fresh_ms: u64,
}

pub struct Spool<'a> {
    store: &'a Store,
    folder: &'a Path,
    status: &'a Status,
    /// Makes file names unique: a thread of the previous archiver may still be writing a file.
    session: u64,
    queue: watch::Sender<VecDeque<Waiting>>,
}

impl<'a> Spool<'a> {
    /// Uploads the segments that an earlier archiver left, because the primary that they came from may be gone.
    pub async fn open(store: &'a Store, folder: &'a Path, status: &'a Status) -> Result<Self> {
        let spool = Self {
            store,
            folder,
            status,
            session: vt_store::now_ms(),
            queue: watch::Sender::default(),
        };
        let listed = folder.to_owned();
        let left = blocking(move || list(&listed)).await.map_err(at(folder))?;
        for (index, path) in left.iter().enumerate() {
            match spool.send(path).await {
                Err(BackupError::Store(error)) => {
                    tracing::warn!(file = %path.display(), %error, "cannot upload a spooled segment; discarding the rest of the spool and reading it from the primary again");
                    // Delete the newest first, so that the remaining segments never have a gap.
                    for path in left[index..].iter().rev() {
                        tokio::fs::remove_file(path).await.map_err(at(path))?;
                    }
                    break;
                }
                sent => sent?,
            };
        }
        status.send_modify(|status| status.spool_bytes = 0);
        Ok(spool)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder
            .join(format!("{:013}-{number:020}.{EXTENSION}", self.session))
    }

    /// Queues a segment for upload. Once it is uploaded, the store has every commit up to `fresh_ms`.
    pub async fn push(&self, object: Object, fresh_ms: u64) -> Result<()> {
        let number = self.queue.borrow().back().map_or(0, |last| last.number + 1);
        let (path, bytes) = (
            self.path(number),
            (object.bytes.len() as u64).next_multiple_of(BLOCK_BYTES),
        );
        blocking(move || write(&path, &object).map_err(at(&path))).await?;
        self.status
            .send_modify(|status| status.spool_bytes += bytes);
        self.queue.send_modify(|queue| {
            queue.push_back(Waiting {
                number,
                bytes,
                fresh_ms,
            })
        });
        Ok(())
    }

    pub async fn upload(&self) -> Result<Infallible> {
        let mut queue = self.queue.subscribe();
        loop {
            let Some(next) = queue
                .wait_for(|queue| !queue.is_empty())
                .await
                .ok()
                .map(|queue| queue[0])
            else {
                continue;
            };
            let position = self.send(&self.path(next.number)).await?;
            self.queue
                .send_if_modified(|queue| queue.pop_front().is_some());
            self.status.send_modify(|status| {
                status.spool_bytes -= next.bytes;
                status.archived = position;
                status.fresh_ms = status.fresh_ms.max(next.fresh_ms);
                if status.connected {
                    status.problem = None;
                }
            });
        }
    }

    /// Uploads a spool file, with retries. Fails if it is damaged, is for another store, or its name is taken.
    async fn send(&self, path: &Path) -> Result<GtidSet> {
        let (store, file) = (self.store.clone(), path.to_owned());
        let (position, object) = blocking(move || {
            let object = read(&file).map_err(at(&file))?;
            Ok::<_, BackupError>((store.position_after(&object)?, object))
        })
        .await?;
        while let Err(error) = self.store.put(&object).await {
            if matches!(error, StoreError::Conflict(_)) {
                return Err(error.into());
            }
            complain(self.status, &error);
            sleep(RETRY_PAUSE).await;
        }
        tokio::fs::remove_file(path).await.map_err(at(path))?;
        Ok(position)
    }
}

fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    vt_store::create_folder(folder, 0o777)?;
    let mut paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == EXTENSION)
    });
    paths.sort();
    Ok(paths)
}

/// Writes a spool file: the object's name on one line, then its bytes.
fn write(path: &Path, object: &Object) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    writeln!(file, "{}", object.name)?;
    file.write_all(&object.bytes)?;
    file.sync_data()?;
    File::open(path.with_file_name("."))?.sync_all()
}

fn read(path: &Path) -> io::Result<Object> {
    let mut bytes = bytes::Bytes::from(fs::read(path)?);
    let line = bytes.split_to(
        bytes
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1),
    );
    Ok(Object {
        name: String::from_utf8_lossy(line.trim_ascii_end()).into_owned(),
        bytes,
    })
}
