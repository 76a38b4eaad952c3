//! A member's data directory: the Raft log in segment files, and the snapshot that precedes it in sled.
//!
//! It contains `lock`, `raft/` (sled: the member's identity, snapshots) and `log/` (segments, and how far they were
//! acknowledged). A log record names its snapshot, so one write to the log changes both atomically.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use nix::fcntl::{Flock, FlockArg};
use vt_coordinator_core::consensus::peer::{Batch, LogStart, Stored};
use vt_coordinator_core::log::codec;
use vt_proto::cluster::{Kinship, kinship};
use vt_proto::wire::{LogRecord, RaftEntry, RaftSnapshot, SnapshotName};

use super::{
    Free, Identity, Storage, StorageError,
    files::RealFolder,
    log::{self, Log, LogError, to_position},
    sled::{Contained, Label, Running, SledError},
};

const LOG: &str = "log";
/// The temporary name of the log's folder, until the directory's format and identity have been written.
const NEW_LOG: &str = "log.new";
const SLED: &str = "raft";

/// A local snapshot that is being written to sled.
struct Snapshotting {
    snapshot: RaftSnapshot,
    start: LogStart,
    running: Running<SnapshotName>,
}

/// A member's open data directory, which stays locked until this is dropped.
pub struct DiskStorage {
    data_dir: PathBuf,
    identity: Identity,
    sled: Contained,
    log: Log,
    /// The entries that were read on opening, kept for the first `load`.
    entries: Option<Vec<RaftEntry>>,
    snapshotting: Option<Snapshotting>,
    /// The newest snapshot, queued behind the one that is being written.
    waiting: Option<(RaftSnapshot, LogStart)>,
    /// A snapshot that is stored in sled, but that the log does not refer to yet.
    finished: Option<(SnapshotName, LogStart)>,
    _lock: Flock<File>,
}

impl DiskStorage {
    /// Opens or creates this member's directory. Refuses the directory of another member.
    pub fn open(data_dir: &Path, member_id: u64) -> Result<Self, StorageError> {
        let at = At {
            data_dir: data_dir.to_owned(),
            member_id,
        };
        vt_store::create_folder(data_dir, 0o700).map_err(|error| at.io(data_dir, error))?;
        let lock = lock(data_dir)?;
        let sled_path = data_dir.join(SLED);
        let sled = Contained::open(&sled_path).map_err(|error| at.sled(error))?;
        sync_names(data_dir).map_err(|error| at.io(data_dir, error))?;
        let label = sled.call(|tree| tree.label());
        let label = label.map_err(|error| at.sled(error))?;
        let label = at.prepare(&sled, label)?;
        let folder = Box::new(RealFolder(data_dir.join(LOG)));
        let (log, entries) =
            Log::open(folder, &label.directory, log::SIZES, None).map_err(|error| at.log(error))?;
        Ok(Self {
            data_dir: at.data_dir,
            identity: Identity {
                member_id,
                directory_id: label.directory,
                cluster_id: label.cluster,
            },
            sled,
            log,
            entries: Some(entries),
            snapshotting: None,
            waiting: None,
            finished: None,
            _lock: lock,
        })
    }

    /// Like [`Self::open`], but recovers a missing cluster id if anything was ever stored. A member without a cluster
    /// id may form a new cluster, which would overwrite the log.
    pub fn open_checked(data_dir: &Path, member_id: u64) -> Result<Self, StorageError> {
        let mut storage = Self::open(data_dir, member_id)?;
        if storage.identity.cluster_id.is_some() {
            return Ok(storage);
        }
        let stored = storage.load()?;
        if stored != Stored::default() {
            // A first start or a restore may have crashed after writing its snapshot and before storing the cluster id.
            let state = stored
                .snapshot
                .and_then(|it| codec::decode_state(&it.data).ok());
            let Some(state) = state else {
                let what = "it names no cluster, but the log is not empty".to_owned();
                return Err(storage.at().sled(SledError::Damaged(what)));
            };
            storage.bind(&state.cluster_id)?;
        }
        Ok(storage)
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Stores the directory's cluster id. It can be replaced only by the id of a later restore of the same cluster.
    pub fn bind(&mut self, cluster_id: &str) -> Result<(), StorageError> {
        match &self.identity.cluster_id {
            Some(bound) if bound == cluster_id => Ok(()),
            Some(bound) if kinship(cluster_id, bound) != Kinship::Newer => {
                Err(StorageError::Foreign {
                    path: self.data_dir.clone(),
                    found: format!("cluster {bound}"),
                    here: format!("cluster {cluster_id}"),
                })
            }
            _ => {
                let label = Label {
                    format: Some(log::FORMAT),
                    cluster: Some(cluster_id.to_owned()),
                    member: self.identity.member_id.to_string(),
                    directory: self.identity.directory_id.clone(),
                };
                let written = self.sled.call(move |tree| tree.set_label(&label));
                written.map_err(|error| self.at().sled(error))?;
                self.identity.cluster_id = Some(cluster_id.to_owned());
                Ok(())
            }
        }
    }

    fn at(&self) -> At {
        At {
            data_dir: self.data_dir.clone(),
            member_id: self.identity.member_id,
        }
    }

    fn append(&mut self, record: &LogRecord, entries: &[RaftEntry]) -> Result<(), StorageError> {
        let appended = self.log.append(record, entries);
        appended.map_err(|error| self.at().io(&self.log.path(), error))
    }

    /// Stores a snapshot from the leader, which replaces the whole log and any pending local snapshot.
    fn reset(&mut self, batch: &Batch, record: &mut LogRecord) -> Result<(), StorageError> {
        if let Some(snapshot) = batch.snapshot.clone() {
            let name = self.sled.call(move |tree| tree.write_snapshot(&snapshot));
            record.snapshot = Some(name.map_err(|error| self.at().sled(error))?);
        }
        record.reset = true;
        record.start = batch.start.map(to_position);
        self.snapshotting = None;
        self.waiting = None;
        self.finished = None;
        Ok(())
    }

    /// Starts writing the queued local snapshot, unless an earlier one is still in progress.
    fn begin_snapshot(&mut self) {
        if self.snapshotting.is_some() || self.finished.is_some() {
            return;
        }
        let Some((snapshot, start)) = self.waiting.take() else {
            return;
        };
        let copy = snapshot.clone();
        let running = self.sled.begin(move |tree| tree.write_snapshot(&copy));
        self.snapshotting = Some(Snapshotting {
            snapshot,
            start,
            running,
        });
    }

    /// Collects the result of the snapshot that is being written, if it has finished. With `wait`, it waits for that.
    fn finish_snapshot(&mut self, wait: bool) -> Result<(), StorageError> {
        let Some(on_its_way) = self.snapshotting.take() else {
            return Ok(());
        };
        let outcome = if wait {
            Some(on_its_way.running.wait())
        } else {
            on_its_way.running.poll()
        };
        match outcome {
            None => self.snapshotting = Some(on_its_way),
            Some(Ok(name)) => self.finished = Some((name, on_its_way.start)),
            Some(Err(error)) => {
                let newest = (on_its_way.snapshot, on_its_way.start);
                self.waiting.get_or_insert(newest);
                return Err(self.at().sled(error));
            }
        }
        Ok(())
    }

    /// Records a finished snapshot in the log, and removes the data that it replaces.
    fn adopt_snapshot(&mut self) -> Result<(), StorageError> {
        let Some((name, start)) = self.finished else {
            return Ok(());
        };
        let record = LogRecord {
            snapshot: Some(name),
            start: Some(to_position(start)),
            ..LogRecord::default()
        };
        self.append(&record, &[])?;
        self.finished = None;
        self.remove_other_snapshots(name);
        Ok(())
    }

    fn remove_other_snapshots(&self, name: SnapshotName) {
        // Removes older snapshots before the next is written. If that fails, the next cleanup removes them.
        drop(self.sled.begin(move |tree| tree.remove_others(&name)));
    }

    /// Waits until all pending snapshots are written and recorded in the log.
    fn settle(&mut self) -> Result<(), StorageError> {
        loop {
            self.begin_snapshot();
            self.finish_snapshot(true)?;
            self.adopt_snapshot()?;
            if self.waiting.is_none() {
                return Ok(());
            }
        }
    }
}

impl Storage for DiskStorage {
    fn load(&mut self) -> Result<Stored, StorageError> {
        self.settle()?;
        let entries = match self.entries.take() {
            Some(entries) => entries,
            None => self.reopen_log()?,
        };
        let situation = self.log.situation().clone();
        let snapshot = match situation.snapshot {
            Some(name) => {
                let snapshot = self.sled.call(move |tree| tree.read_snapshot(&name));
                Some(snapshot.map_err(|error| self.at().sled(error))?)
            }
            None => None,
        };
        Ok(Stored {
            hard_state: situation.hard_state,
            snapshot,
            start: situation.start,
            entries,
        })
    }

    fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.entries = None;
        let mut record = LogRecord {
            hard_state: batch.hard_state,
            ..LogRecord::default()
        };
        if batch.reset {
            self.reset(batch, &mut record)?;
        } else if let Some(snapshot) = &batch.snapshot {
            let start = batch.start.unwrap_or(self.log.situation().start);
            self.waiting = Some((snapshot.clone(), start));
        } else {
            record.start = batch.start.map(to_position);
        }
        if record != LogRecord::default() || !batch.entries.is_empty() {
            self.append(&record, &batch.entries)?;
        }
        if let Some(name) = record.snapshot {
            self.remove_other_snapshots(name);
        }
        self.begin_snapshot();
        Ok(())
    }

    fn probe(&mut self) -> Result<(), StorageError> {
        let probed = self.log.probe();
        probed.map_err(|error| self.at().io(&self.log.path(), error))
    }

    fn work(&mut self, idle: bool) -> Result<(), StorageError> {
        self.finish_snapshot(false)?;
        self.adopt_snapshot()?;
        self.begin_snapshot();
        let dropped = self.log.drop_oldest();
        dropped.map_err(|error| self.at().io(&self.log.path(), error))?;
        if idle {
            let synced = self.log.sync_acknowledged();
            synced.map_err(|error| self.at().io(&self.log.path(), error))?;
        }
        Ok(())
    }

    fn recover(&mut self) -> Result<(), StorageError> {
        self.reopen_log().map(drop)
    }

    fn free(&self) -> Option<Free> {
        // An error is ignored here: the next write will report it.
        Free::of(&self.data_dir).ok()
    }
}

impl DiskStorage {
    /// Reopens the log, and fails unless it contains what was written.
    fn reopen_log(&mut self) -> Result<Vec<RaftEntry>, StorageError> {
        let folder = Box::new(RealFolder(self.data_dir.join(LOG)));
        let opened = Log::open(
            folder,
            &self.identity.directory_id,
            log::SIZES,
            Some(self.log.link()),
        );
        let (log, entries) = opened.map_err(|error| self.at().log(error))?;
        self.log = log;
        Ok(entries)
    }
}

impl Drop for DiskStorage {
    fn drop(&mut self) {
        // Errors are ignored: unfinished work is redone after the next start.
        drop(self.settle());
        drop(self.log.sync_acknowledged());
    }
}

/// The directory's path and member, for error messages and for the steps of opening it.
struct At {
    data_dir: PathBuf,
    member_id: u64,
}

impl At {
    fn io(&self, path: &Path, error: io::Error) -> StorageError {
        let path = path.to_owned();
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        if full.contains(&error.kind()) {
            StorageError::Full {
                path,
                source: error,
            }
        } else {
            StorageError::Io {
                path,
                source: error,
            }
        }
    }

    fn damaged(&self, path: PathBuf, what: String) -> StorageError {
        StorageError::Damaged {
            path,
            what,
            data_dir: self.data_dir.clone(),
            member_id: self.member_id,
        }
    }

    fn sled(&self, error: SledError) -> StorageError {
        let path = self.data_dir.join(SLED);
        match error {
            SledError::Io(error) => self.io(&path, error),
            SledError::Damaged(what) => self.damaged(path, what),
        }
    }

    fn log(&self, error: LogError) -> StorageError {
        let path = self.data_dir.join(LOG);
        match error {
            LogError::Io(error) => self.io(&path, error),
            LogError::Damaged { file, what } => self.damaged(path.join(file), what),
            LogError::Newer { found } => self.newer(found),
        }
    }

    fn newer(&self, found: u32) -> StorageError {
        StorageError::Newer {
            path: self.data_dir.clone(),
            found,
            understood: log::FORMAT,
        }
    }

    /// Initializes a new directory, or finishes doing so after a crash.
    fn prepare(&self, sled: &Contained, label: Label) -> Result<Label, StorageError> {
        let has_log = self.data_dir.join(LOG).exists();
        let lost = |file: &str, what: &str| self.damaged(self.data_dir.join(file), what.to_owned());
        match label.format {
            None if has_log => Err(lost(SLED, "it is empty, but a log exists")),
            None => self.begin(sled),
            Some(log::FORMAT) => {
                self.check_member(&label)?;
                let new_log = self.data_dir.join(NEW_LOG);
                if !has_log && !new_log.exists() {
                    return Err(lost(LOG, "it is missing"));
                }
                if !has_log {
                    self.name_log()?;
                }
                Ok(label)
            }
            Some(newer) => Err(self.newer(newer)),
        }
    }

    fn check_member(&self, label: &Label) -> Result<(), StorageError> {
        let here = self.member_id.to_string();
        if label.member == here {
            return Ok(());
        }
        Err(StorageError::Foreign {
            path: self.data_dir.clone(),
            found: format!("member {}", label.member),
            here: format!("member {here}"),
        })
    }

    /// Writes the log to a temporary folder, then stores the format and identity in sled, then renames the folder.
    fn begin(&self, sled: &Contained) -> Result<Label, StorageError> {
        let label = Label {
            format: Some(log::FORMAT),
            cluster: None,
            member: self.member_id.to_string(),
            directory: format!("{:032x}", rand::random::<u128>()),
        };
        let record = LogRecord {
            hard_state: Some(Default::default()),
            reset: true,
            start: Some(to_position(LogStart::default())),
            ..LogRecord::default()
        };
        let path = self.data_dir.join(NEW_LOG);
        let io = |error| self.io(&path, error);
        fs::create_dir_all(&path).map_err(io)?;
        let folder = Box::new(RealFolder(path.clone()));
        drop(Log::create(folder, &label.directory, log::SIZES, &record).map_err(io)?);
        sync_names(&self.data_dir).map_err(io)?;
        let written = label.clone();
        let written = sled.call(move |tree| tree.set_label(&written));
        written.map_err(|error| self.sled(error))?;
        self.name_log()?;
        Ok(label)
    }

    fn name_log(&self) -> Result<(), StorageError> {
        let renamed = fs::rename(self.data_dir.join(NEW_LOG), self.data_dir.join(LOG));
        let synced = renamed.and_then(|()| sync_names(&self.data_dir));
        synced.map_err(|error| self.io(&self.data_dir.join(LOG), error))
    }
}

fn sync_names(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn lock(data_dir: &Path) -> Result<Flock<File>, StorageError> {
    let path = data_dir.join("lock");
    let mut options = File::options();
    let file = options.create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|source| StorageError::Io { path, source })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| StorageError::Locked {
        path: data_dir.to_owned(),
    })
}
