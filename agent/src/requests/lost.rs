//! Handles operators' requests to read or remove the lost transactions saved on this host. A request can name only what
//! the agent has reported, and row data is never logged.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    thread,
};

use tokio::sync::oneshot;
use vt_proto::{
    gtid::GtidSet,
    report::LostTransactions,
    wire::{ForgetLost, ReadLost},
};

use super::queue::Queue;
use crate::{
    guard::sync_parent,
    mysqld::{lost::list, rewind::TAIL_FILE},
};

/// The size limit of one chunk. A message on the coordinator stream may be four times as large.
const PIECE_BYTES_MAX: usize = 1 << 20;

pub struct LostFiles {
    directory: PathBuf,
    queue: Queue,
}

impl LostFiles {
    pub fn new(directory: PathBuf) -> Self {
        let queue = Queue::for_operator();
        Self { directory, queue }
    }

    /// Returns a piece of the saved binary log, and the size of the whole file.
    pub async fn read(&self, piece: &ReadLost) -> Result<(Vec<u8>, u64), String> {
        let length = usize::try_from(piece.length_max).unwrap_or(PIECE_BYTES_MAX);
        let offset = piece.offset;
        let work = move |path: &Path, _: &GtidSet| {
            let tail = path.join(TAIL_FILE);
            read(&tail, offset, length.min(PIECE_BYTES_MAX))
                .map_err(|error| format!("{}: {error}", tail.display()))
        };
        self.on_disk(&piece.directory, work).await
    }

    pub async fn forget(&self, request: &ForgetLost) -> Result<(), String> {
        let named = request.gtids.clone();
        let work = move |path: &Path, kept: &GtidSet| remove(path, kept, &named);
        self.on_disk(&request.directory, work).await
    }

    /// Finds the named directory of lost transactions, and runs `work` on it in a thread, because the disk may hang.
    async fn on_disk<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path, &GtidSet) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let (directory, name) = (self.directory.clone(), name.to_owned());
        let working = async move {
            let (sender, done) = oneshot::channel();
            let job = move || {
                let found = find(&directory, &name);
                drop(sender.send(found.and_then(|it| work(Path::new(&it.directory), &it.gtids))));
            };
            thread::Builder::new().spawn(job)?;
            done.await?.map_err(anyhow::Error::msg)
        };
        self.queue.run(working).await
    }
}

/// Finds a listed directory by name. A path that leads outside the directory matches none.
fn find(directory: &Path, name: &str) -> Result<LostTransactions, String> {
    let path = directory.join(name);
    let is_named = |kept: &LostTransactions| {
        let kept = Path::new(&kept.directory);
        kept == path && kept.file_name().is_some_and(|known| known == name)
    };
    let found = list(directory).kept.into_iter().find(is_named);
    found.ok_or_else(|| {
        format!(
            "{} has no lost transactions named '{name}'",
            directory.display()
        )
    })
}

fn read(tail: &Path, offset: u64, length: usize) -> std::io::Result<(Vec<u8>, u64)> {
    let file = File::open(tail)?;
    let total_bytes = file.metadata()?.len();
    let left = usize::try_from(total_bytes.saturating_sub(offset)).unwrap_or(length);
    let mut content = vec![0; length.min(left)];
    file.read_exact_at(&mut content, offset)?;
    Ok((content, total_bytes))
}

/// Removes the directory only if it has exactly the named GTIDs: it may have changed since the operator looked.
fn remove(path: &Path, kept: &GtidSet, named: &str) -> Result<(), String> {
    let named: GtidSet = named
        .parse()
        .map_err(|error| format!("'{named}' is not a GTID set: {error}"))?;
    if named != *kept {
        return Err(format!(
            "{} contains {kept}, but the request is to remove {named}: check with `vtctl lost list`",
            path.display()
        ));
    }
    let removed = fs::remove_dir_all(path).and_then(|()| sync_parent(path));
    removed.map_err(|error| format!("{} cannot be removed: {error}", path.display()))?;
    tracing::info!(directory = %path.display(), gtids = %kept, "lost transactions removed at an operator's request");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysqld::rewind::METADATA_FILE;

    const GTIDS: &str = "aaaaaaaa-1111-2222-3333-444444444444:5-7";

    fn lost_files(directory: &Path) -> LostFiles {
        let kept = directory.join("lost/3-uuid");
        fs::create_dir_all(&kept).unwrap();
        let metadata = format!(
            r#"{{"epoch": 3, "gtids": "{GTIDS}", "transactions": 3, "length_bytes": 9,
                "cut_at_utc": "2026-01-01T00:00:00Z"}}"#
        );
        fs::write(kept.join(METADATA_FILE), metadata).unwrap();
        fs::write(kept.join(TAIL_FILE), "0123456789").unwrap();
        fs::write(directory.join("secret"), "not kept here").unwrap();
        LostFiles::new(directory.join("lost"))
    }

    fn piece(directory: &str, offset: u64, length_max: u32) -> ReadLost {
        ReadLost {
            offset,
            length_max,
            directory: directory.to_owned(),
        }
    }

    #[tokio::test]
    async fn a_file_of_transactions_discarded_by_a_failover_is_read_in_chunks_up_to_its_end() {
        let directory = tempfile::tempdir().unwrap();
        let files = lost_files(directory.path());
        for (offset, length_max, expected) in
            [(0, 4, "0123"), (4, 99, "456789"), (10, 4, ""), (99, 4, "")]
        {
            let answer = files.read(&piece("3-uuid", offset, length_max)).await;
            assert_eq!(answer, Ok((expected.into(), 10)), "{offset}");
        }
        for elsewhere in ["", ".", "..", "../lost/3-uuid", "4-uuid", "3-uuid/", "/etc"] {
            let answer = files.read(&piece(elsewhere, 0, 9)).await;
            assert!(answer.is_err(), "{elsewhere}");
        }
    }

    #[tokio::test]
    async fn saved_transactions_discarded_by_a_failover_are_deleted_only_if_the_gtid_set_matches() {
        let directory = tempfile::tempdir().unwrap();
        let files = lost_files(directory.path());
        let forget = async |gtids: &str| {
            let (gtids, directory) = (gtids.to_owned(), "3-uuid".to_owned());
            files.forget(&ForgetLost { gtids, directory }).await
        };
        for wrong in ["", "aaaaaaaa-1111-2222-3333-444444444444:5-8", "5-7"] {
            assert!(forget(wrong).await.is_err(), "{wrong}");
        }
        assert_eq!(forget(GTIDS).await, Ok(()));
        assert_eq!(
            fs::read_dir(directory.path().join("lost")).unwrap().count(),
            0
        );
        let again = forget(GTIDS).await;
        assert!(again.unwrap_err().contains("no lost transactions named"));
    }
}
