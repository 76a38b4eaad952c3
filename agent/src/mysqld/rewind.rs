//! Truncates unacknowledged transactions from the binary log of a former primary, before its mysqld starts.
//!
//! Crash recovery then rolls these transactions back, because it treats the last binary log as authoritative. They are
//! saved in readable form and never replayed. Only a contiguous tail of the last file is truncated, never while mysqld
//! runs, and never if a start of mysqld may have committed it, including a start that was killed before it created a
//! new file.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{process::Command, task::spawn_blocking, time::timeout};
use vt_proto::{epoch::Epoch, gtid::GtidSet};

use self::binlog_files::Tail;
use super::{Layout, binaries::Binaries};
use crate::guard::{process, remove_durably, sync_parent, write_durably};

pub mod binlog_files;
pub mod forced_move;
mod transactions;

/// The name of the metadata file that is saved with the truncated transactions.
pub const METADATA_FILE: &str = "metadata.json";
/// The file with the rows of the truncated transactions as pseudo-SQL, if they could be decoded.
pub const READABLE_FILE: &str = "tail.txt";
/// The file with the binary copy of the truncated transactions, which is always saved.
pub const TAIL_FILE: &str = "tail.binlog";
/// The timeout for decoding the truncated transactions into readable text.
const DUMP_TIMEOUT: Duration = Duration::from_secs(60);
/// Truncated transactions larger than this are not decoded before mysqld starts: the text needs several times as much
/// disk space, and can be generated later from the binary copy.
const DUMP_TAIL_BYTES_MAX: u64 = 256 << 20;

/// The result of truncating a former primary's binary log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rewind {
    /// The binary log has no lost transactions.
    Nothing,
    /// The transactions were truncated, and the server gets a new uuid. They must not reappear in `gtid_executed`.
    Cut(LostTail),
    /// The lost transactions cannot be removed by truncation. The binary log was not modified.
    NeedsClone { why: String },
}

/// The truncated transactions, and the directory in which they are saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTail {
    pub gtids: GtidSet,
    pub length_bytes: u64,
    pub directory: PathBuf,
}

/// Why the unacknowledged end of the binary log could not be found or truncated.
#[derive(Debug, thiserror::Error)]
pub enum RewindError {
    #[error("mysqld is running in {}, so its binary log cannot be truncated", .0.display())]
    Running(PathBuf),
    #[error("{what} {}: {source}", path.display())]
    Io {
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl RewindError {
    fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { what, path, source }
    }
}

/// A marker in the agent's data directory that exists for the whole truncation, so that an interrupted one is finished
/// later, including the change of uuid.
#[derive(Debug, Serialize, Deserialize)]
struct UnderWay {
    server_uuid: String,
    gtids: String,
    length_bytes: u64,
    directory: PathBuf,
}

/// The contents of the metadata file that is saved with the truncated transactions.
#[derive(Serialize)]
struct Metadata<'a> {
    epoch: u64,
    server_uuid: &'a str,
    gtids: String,
    transactions: u64,
    binlog_file: &'a str,
    offset: u64,
    length_bytes: u64,
    cut_at_utc: String,
}

/// Truncates this server's own transactions that are not in `kept`, the surviving transactions of all finished epochs.
/// `epoch` is the epoch in which they were lost, and names the directory in which they are saved.
pub async fn rewind(
    layout: &Layout,
    binaries: &Binaries,
    kept: &GtidSet,
    epoch: Epoch,
) -> Result<Rewind, RewindError> {
    let cut = Cut {
        layout: layout.clone(),
        kept: kept.clone(),
        epoch,
    };
    let (cut, found) = blocking(move || {
        let found = cut.save_tail();
        (cut, found)
    })
    .await?;
    let (tail, directory) = match found? {
        TailSearch::Decided(rewind) => return Ok(rewind),
        TailSearch::Saved(tail, directory) => (tail, directory),
    };
    dump_readable(binaries, &directory).await;
    blocking(move || cut.carry_out(&tail, &directory)).await?
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RewindError> {
    let gone = |error| RewindError::Io {
        what: "the truncation was aborted in",
        path: PathBuf::from("a thread"),
        source: io::Error::other(error),
    };
    spawn_blocking(work).await.map_err(gone)
}

enum TailSearch {
    Decided(Rewind),
    Saved(Tail, PathBuf),
}

struct Cut {
    layout: Layout,
    kept: GtidSet,
    epoch: Epoch,
}

impl Cut {
    /// Finds the unacknowledged transactions at the end of the binary log, and saves a copy of them.
    fn save_tail(&self) -> Result<TailSearch, RewindError> {
        let dir = &self.layout.mysql_dir;
        if process::find_in(dir).is_some() {
            return Err(RewindError::Running(dir.clone()));
        }
        let under_way = self.under_way()?;
        let uuid = match &under_way {
            Some(under_way) => Some(under_way.server_uuid.clone()),
            None => server_uuid(dir)?,
        };
        let Some(uuid) = uuid else {
            // The server never ran, or its uuid was removed, so no transaction in the log is its own.
            return Ok(TailSearch::Decided(Rewind::Nothing));
        };
        let tail = match binlog_files::find_tail(dir, &uuid, &self.kept) {
            Ok(Some(tail)) => tail,
            Ok(None) => {
                let rewind = match under_way {
                    Some(under_way) => self.finish(under_way)?,
                    None => Rewind::Nothing,
                };
                return Ok(TailSearch::Decided(rewind));
            }
            Err(why) => return Ok(TailSearch::Decided(Rewind::NeedsClone { why })),
        };
        let directory = self.keep(&tail)?;
        if started_on(&self.layout)?.is_some_and(|file| file == tail.name()) {
            let why = format!(
                "mysqld was started after {} were written: its recovery may have committed them",
                tail.gtids
            );
            return Ok(TailSearch::Decided(Rewind::NeedsClone { why }));
        }
        Ok(TailSearch::Saved(tail, directory))
    }

    /// Saves a copy of the transactions that are to be truncated, and returns the directory that holds it.
    fn keep(&self, tail: &Tail) -> Result<PathBuf, RewindError> {
        // With a second copy they would be counted twice, and an operator might replay them twice.
        if let Some(directory) = forced_move::saved_in(&self.layout.lost_dir(), &tail.gtids) {
            return Ok(directory);
        }
        let name = format!("{}-{}", self.epoch, tail.server_uuid);
        let directory = self.layout.lost_dir().join(name);
        fs::create_dir_all(&directory).map_err(RewindError::io("cannot create", &directory))?;
        let copy = directory.join(TAIL_FILE);
        if let Err(error) = tail.copy_to(&copy) {
            // A partial copy could be mistaken for a complete one, and would use space that the retry needs.
            let _ = fs::remove_file(&copy);
            return Err(RewindError::io("cannot copy the tail to", &copy)(error));
        }
        self.write_metadata(tail, &directory)?;
        for path in [&directory, &self.layout.lost_dir()] {
            sync_parent(path).map_err(RewindError::io("cannot sync", path))?;
        }
        Ok(directory)
    }

    fn carry_out(&self, tail: &Tail, directory: &Path) -> Result<Rewind, RewindError> {
        let under_way = UnderWay {
            server_uuid: tail.server_uuid.clone(),
            gtids: tail.gtids.to_string(),
            length_bytes: tail.length_bytes(),
            directory: directory.to_owned(),
        };
        let marker = self.marker();
        let text = serde_json::to_vec(&under_way).map_err(io::Error::from);
        text.and_then(|text| write_durably(&marker, &text))
            .map_err(RewindError::io("cannot write", &marker))?;
        let truncated = fs::File::options()
            .write(true)
            .open(&tail.path)
            .and_then(|file| file.set_len(tail.offset).and_then(|()| file.sync_all()));
        truncated.map_err(RewindError::io("cannot truncate", &tail.path))?;
        self.finish(under_way)
    }

    /// Gives the server a new uuid, because it would otherwise reuse the GTIDs of the truncated transactions.
    fn finish(&self, under_way: UnderWay) -> Result<Rewind, RewindError> {
        forget_identity(&self.layout)?;
        let marker = self.marker();
        remove_durably(&marker).map_err(RewindError::io("cannot remove", &marker))?;
        Ok(Rewind::Cut(LostTail {
            gtids: under_way.gtids.parse().unwrap_or_default(),
            length_bytes: under_way.length_bytes,
            directory: under_way.directory,
        }))
    }

    fn write_metadata(&self, tail: &Tail, directory: &Path) -> Result<(), RewindError> {
        let path = directory.join(METADATA_FILE);
        let metadata = Metadata {
            epoch: self.epoch.0,
            server_uuid: &tail.server_uuid,
            gtids: tail.gtids.to_string(),
            transactions: tail.gtids.count(),
            binlog_file: tail.name(),
            offset: tail.offset,
            length_bytes: tail.length_bytes(),
            cut_at_utc: chrono::Utc::now().to_rfc3339(),
        };
        serde_json::to_vec_pretty(&metadata)
            .map_err(io::Error::from)
            .and_then(|text| write_durably(&path, &text))
            .map_err(RewindError::io("cannot write", &path))
    }

    fn marker(&self) -> PathBuf {
        self.layout.data_dir.join("rewind-under-way")
    }

    fn under_way(&self) -> Result<Option<UnderWay>, RewindError> {
        let path = self.marker();
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text)
                .map(Some)
                .map_err(|error| RewindError::io("cannot parse", &path)(error.into())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(RewindError::io("cannot read", &path)(error)),
        }
    }
}

/// Records the newest binary log file before each start of mysqld. Crash recovery commits the transactions in that
/// file, and a new file appears only if recovery is not interrupted.
pub fn note_start(layout: &Layout) -> io::Result<()> {
    let newest = binlog_files::list(&layout.mysql_dir)?.pop();
    let name = newest.and_then(|path| path.file_name().map(ToOwned::to_owned));
    let name = name.unwrap_or_default();
    write_durably(&start_note(layout), name.as_encoded_bytes())
}

/// Removes `auto.cnf`, so that mysqld starts with a new uuid and does not reuse GTIDs. Call only while mysqld is down.
pub fn forget_identity(layout: &Layout) -> Result<(), RewindError> {
    let path = identity(&layout.mysql_dir);
    remove_durably(&path).map_err(RewindError::io("cannot remove", &path))
}

fn identity(mysql_dir: &Path) -> PathBuf {
    mysql_dir.join("auto.cnf")
}

/// Forgets which binary log was newest at the last start. A clone renumbers the logs, and the guard restarts mysqld.
pub fn forget_start(layout: &Layout) -> io::Result<()> {
    remove_durably(&start_note(layout))
}

/// The newest binary log file at the last start.
fn started_on(layout: &Layout) -> Result<Option<String>, RewindError> {
    let path = start_note(layout);
    match fs::read_to_string(&path) {
        Ok(name) => Ok(Some(name)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(RewindError::io("cannot read", &path)(error)),
    }
}

fn start_note(layout: &Layout) -> PathBuf {
    layout.data_dir.join("started-on")
}

/// The uuid of the server in this data directory; `None` where it has none yet.
pub fn server_uuid(mysql_dir: &Path) -> Result<Option<String>, RewindError> {
    let path = identity(mysql_dir);
    match fs::read_to_string(&path) {
        Ok(text) => Ok(text
            .lines()
            .find_map(|line| line.trim().strip_prefix("server-uuid="))
            .map(str::to_owned)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(RewindError::io("cannot read", &path)(error)),
    }
}

/// Decodes the rows of the truncated transactions for the operator, completely or not at all. If `mysqlbinlog` is
/// missing or fails, only the binary copy remains.
async fn dump_readable(binaries: &Binaries, directory: &Path) {
    let Some(program) = binaries.beside("mysqlbinlog") else {
        return;
    };
    let length_bytes = fs::metadata(directory.join(TAIL_FILE)).map_or(0, |it| it.len());
    if length_bytes > DUMP_TAIL_BYTES_MAX {
        tracing::warn!(directory = %directory.display(), length_bytes,
            "the lost transactions are too large to decode before mysqld starts: read them with mysqlbinlog --verbose");
        return;
    }
    let unfinished = directory.join("tail.txt.unfinished");
    let Ok(dump) = fs::File::create(&unfinished) else {
        return;
    };
    let dumping = Command::new(program)
        .args(["--no-defaults", "--base64-output=DECODE-ROWS", "-vv"])
        .arg(directory.join(TAIL_FILE))
        .stdin(Stdio::null())
        .stdout(dump)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .status();
    let outcome = timeout(DUMP_TIMEOUT, dumping).await;
    let moved = match &outcome {
        Ok(Ok(status)) if status.success() => {
            let flushed = async { tokio::fs::File::open(&unfinished).await?.sync_all().await };
            flushed
                .await
                .and_then(|()| fs::rename(&unfinished, directory.join(READABLE_FILE)))
        }
        _ => fs::remove_file(&unfinished).and_then(|()| Err(io::Error::other("it failed"))),
    };
    if let Err(error) = moved {
        tracing::warn!(directory = %directory.display(), ?outcome, %error,
            "mysqlbinlog could not decode the lost transactions");
    }
}

#[cfg(test)]
mod tests;
