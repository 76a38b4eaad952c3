//! The storage thread: writes all pending data in one batch with one flush, and reports what is durable.
//!
//! A full disk is not fatal: pending writes are retried until there is space. Any other disk error is fatal.

use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use tokio::sync::mpsc;
use tracing::{info, warn};
use vt_coordinator_core::consensus::peer::Batch;

use crate::{
    metrics::Metrics,
    storage::{Free, Space, Storage, StorageError},
};

/// The most batches queued for the disk. Further writes wait as proposals, and are then batched together.
pub(crate) const WRITES_MAX: usize = 256;
/// The most entries in one flush, so that all flushes take about equally long.
const ENTRIES_PER_FLUSH_MAX: usize = 4_096;
/// No further batch is added to a flush that has this many bytes of entries.
const BYTES_PER_FLUSH_MAX: usize = 4 << 20;
/// How often free space is checked, and deferred work is done while the thread is idle.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Pause between two tries to write to a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(500);

/// A batch to write, with its sequence number.
struct Write {
    sequence: u64,
    batch: Batch,
    /// Whether to test the disk even if the batch is empty.
    probe: bool,
}

/// A message from the storage thread.
#[derive(Debug)]
pub(crate) enum DiskEvent {
    /// All writes up to this number are on disk.
    Written(u64),
    /// Space ran out, or came back.
    Space(Space),
}

/// A message from the storage thread, or the error with which the storage has failed permanently.
pub(crate) type Written = Result<DiskEvent, StorageError>;

/// The queue of the storage thread. When it is dropped, the thread writes what is queued and ends.
pub(crate) struct Disk {
    writes: SyncSender<Write>,
    pub(crate) written: mpsc::Receiver<Written>,
}

impl Disk {
    pub(crate) fn start(
        storage: Box<dyn Storage>,
        metrics: Arc<Metrics>,
    ) -> std::io::Result<(Self, thread::JoinHandle<()>)> {
        let (writes, to_write) = sync_channel(WRITES_MAX);
        let (told, written) = mpsc::channel(WRITES_MAX);
        let mut writer = Writer {
            storage,
            writes: to_write,
            told,
            metrics,
            space: Space::Enough,
            looked: None,
        };
        let thread = thread::Builder::new()
            .name("storage".to_owned())
            .spawn(move || writer.run())?;
        Ok((Self { writes, written }, thread))
    }

    /// Queues a batch. Returns false if [`WRITES_MAX`] batches are queued or the thread has ended.
    pub(crate) fn write(&self, sequence: u64, batch: Batch) -> bool {
        let probe = false;
        let write = Write {
            sequence,
            batch,
            probe,
        };
        self.writes.try_send(write).is_ok()
    }

    /// Queues an empty write that tests the disk. It is confirmed when a real write would be durable.
    pub(crate) fn probe(&self, sequence: u64) -> bool {
        let write = Write {
            sequence,
            batch: Batch::default(),
            probe: true,
        };
        self.writes.try_send(write).is_ok()
    }
}

/// Ends the storage thread: its receiver is gone, or the storage has failed.
struct Ended;

/// The state of the storage thread.
struct Writer {
    storage: Box<dyn Storage>,
    writes: Receiver<Write>,
    told: mpsc::Sender<Written>,
    metrics: Arc<Metrics>,
    space: Space,
    /// When free space was last checked.
    looked: Option<Instant>,
}

impl Writer {
    fn run(&mut self) {
        while self.turn().is_ok() {}
    }

    fn turn(&mut self) -> Result<(), Ended> {
        self.look()?;
        match self.writes.recv_timeout(LOOK_EVERY) {
            Ok(first) => {
                let all = self.gather(first);
                if all.probe && all.batch.is_empty() {
                    self.probe()?;
                }
                self.write(&all.batch)?;
                self.tell(Ok(DiskEvent::Written(all.sequence)))?;
                self.work(false)
            }
            Err(RecvTimeoutError::Timeout) => self.work(true),
            Err(RecvTimeoutError::Disconnected) => Err(Ended),
        }
    }

    /// Merges the queued writes into one batch, which has the sequence number of the last.
    fn gather(&self, first: Write) -> Write {
        let bytes_of = |batch: &Batch| batch.entries.iter().map(|e| e.data.len()).sum::<usize>();
        let mut all = first;
        let mut bytes = bytes_of(&all.batch);
        let mut count = 1u32;
        while all.batch.entries.len() < ENTRIES_PER_FLUSH_MAX && bytes < BYTES_PER_FLUSH_MAX {
            let Ok(next) = self.writes.try_recv() else {
                break;
            };
            bytes += bytes_of(&next.batch);
            all.sequence = next.sequence;
            all.batch.merge(next.batch);
            all.probe |= next.probe;
            count += 1;
        }
        self.metrics
            .disk
            .batches_per_flush
            .observe(f64::from(count));
        all
    }

    fn probe(&mut self) -> Result<(), Ended> {
        match self.storage.probe() {
            // A full disk is reported by the next write, and by the check of free space.
            Ok(()) | Err(StorageError::Full { .. }) => Ok(()),
            Err(error) => self.fail(error),
        }
    }

    /// Returns when the batch is on disk. Retries for as long as the disk is full.
    fn write(&mut self, batch: &Batch) -> Result<(), Ended> {
        if batch.is_empty() {
            return Ok(());
        }
        let began = Instant::now();
        let mut outcome = self.storage.persist(batch);
        while let Err(StorageError::Full { .. }) = outcome {
            let since = match self.space {
                Space::Full { since } => since,
                Space::Enough | Space::AlmostFull { .. } => SystemTime::now(),
            };
            self.say(Space::Full { since })?;
            if self.told.is_closed() {
                return Err(Ended);
            }
            thread::sleep(FULL_PAUSE);
            outcome = self.storage.recover();
            if outcome.is_ok() {
                outcome = self.storage.persist(batch);
            }
        }
        let took = began.elapsed().as_secs_f64();
        self.metrics.disk.persist_seconds.observe(took);
        if let Err(error) = outcome {
            return self.fail(error);
        }
        if matches!(self.space, Space::Full { .. }) {
            info!("the disk has space again, and the waiting writes are stored");
            self.looked = None;
            self.look()?;
        }
        Ok(())
    }

    fn work(&mut self, idle: bool) -> Result<(), Ended> {
        match self.storage.work(idle) {
            // A snapshot that does not fit is retried later. Free space is checked separately.
            Ok(()) | Err(StorageError::Full { .. }) => Ok(()),
            Err(error) => self.fail(error),
        }
    }

    /// Checks the free space, if a check is due.
    fn look(&mut self) -> Result<(), Ended> {
        if self.looked.is_some_and(|last| last.elapsed() < LOOK_EVERY) {
            return Ok(());
        }
        self.looked = Some(Instant::now());
        let Some(free) = self.storage.free() else {
            return Ok(());
        };
        self.say(self.space.next(free))?;
        let Free { free_bytes, .. } = free;
        let free_bytes = i64::try_from(free_bytes).unwrap_or(i64::MAX);
        self.metrics.disk.free_bytes.set(free_bytes);
        Ok(())
    }

    /// Reports the state of the disk's space to the node's loop, if it has changed.
    fn say(&mut self, space: Space) -> Result<(), Ended> {
        let kind = std::mem::discriminant(&space);
        if kind == std::mem::discriminant(&self.space) {
            return Ok(());
        }
        if space.is_enough() {
            info!("{space}");
        } else {
            warn!("{space}");
        }
        self.space = space;
        self.tell(Ok(DiskEvent::Space(space)))
    }

    fn fail(&self, error: StorageError) -> Result<(), Ended> {
        self.tell(Err(error))?;
        Err(Ended)
    }

    fn tell(&self, told: Written) -> Result<(), Ended> {
        self.told.blocking_send(told).map_err(|_| Ended)
    }
}

#[cfg(test)]
mod tests;
