//! Reads a primary's binary log by GTID and seals it into segments. It never registers as a semi-sync replica.

use std::{convert::Infallible, mem, time::Duration};

use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};
use vt_client::{BinlogStream, Connection, ConnectionError, QUERY_TIME_MAX, within};
use vt_proto::gtid::{GtidSet, GtidSource};
use vt_store::{ArchiveEnd, Entry, Segment, SegmentWriter, Store, Transaction, blocking, now_ms};
use vt_wire::{
    Malformed,
    binlog::stream::{Begin, Event, StreamReader},
};

use super::{
    Archive, RETRY_PAUSE, Status, complain,
    spool::Spool,
    timer::{Timer, is_probe},
};
use crate::{
    error::{BackupError, Result},
    server::{Queries as _, parse_set},
};

const SEGMENT_BYTES: usize = 8 << 20;
/// The read timeout between two transactions. The primary sends a heartbeat five times a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// A pause before each read batches small transactions, so that they do not wake this process one by one.
const GATHER_TIME: Duration = Duration::from_millis(20);
const HEARTBEAT: Duration = Duration::from_millis(200);
/// How many archived transactions are read again after each connect, to compare them with the archive.
const COMPARED_MAX: usize = 100;
/// The most of a transaction's statement text that a segment's index stores.
const STATEMENT_LENGTH_MAX: usize = 4096;

pub struct Follower<'a> {
    store: &'a Store,
    order: &'a Archive,
    spool: &'a Spool<'a>,
    status: &'a Status,
    /// Where the archive ends, counting both the store and the spool.
    end: ArchiveEnd,
}

/// The state of one binary log connection, with the events that are not yet sealed into a segment.
struct Dump {
    reader: StreamReader,
    writer: SegmentWriter,
    segment: Segment,
    /// The index entry of the transaction being received. `None` also while an already archived one is skipped.
    open: Option<Entry>,
    timer: Timer,
    /// The primary's `gtid_executed` at connect. Until all of it is received, a heartbeat does not mean "caught up".
    backlog: GtidSet,
    is_behind: bool,
    store: Store,
    status: Status,
}

impl Dump {
    /// Adds the current transaction to the segment if it is complete.
    fn finish_transaction(&mut self) {
        let Some(entry) = self.open.take_if(|open| open.ends) else {
            return;
        };
        // Only new heartbeat writes get the longer sealing delay: the archive is out of date until it has the backlog.
        if is_probe(&entry.transaction) && !self.backlog.contains(&entry.transaction.gtid) {
            self.timer.note_probe(Instant::now());
        } else {
            self.timer.note_write(Instant::now());
        }
        self.segment.entries.push(entry);
    }
}

/// A cancelled archiver, as at a switchover, stores its pending heartbeat writes. A new primary that was cloned within
/// the last minute does not have them in its binary log, and the archive would have a gap.
impl Drop for Dump {
    fn drop(&mut self) {
        let is_next = self.status.borrow().spool_bytes == 0;
        if self.segment.entries.is_empty() || self.timer.holds_write() || !is_next {
            return;
        }
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let whole: usize = self.segment.entries.iter().map(|it| it.length).sum();
        self.segment.events.truncate(whole);
        let (store, object) = (self.store.clone(), self.writer.seal(&self.segment));
        runtime.spawn(async move {
            if let Err(error) = store.put(&object).await {
                tracing::debug!(%error, "cannot upload the last heartbeat writes; the next archiver will read them again");
            }
        });
    }
}

impl<'a> Follower<'a> {
    pub fn new(
        store: &'a Store,
        order: &'a Archive,
        spool: &'a Spool<'a>,
        status: &'a Status,
        end: ArchiveEnd,
    ) -> Self {
        Self {
            store,
            order,
            spool,
            status,
            end,
        }
    }

    pub async fn run(&mut self) -> Result<Infallible> {
        loop {
            let outcome = self.follow().await;
            self.status.send_modify(|status| status.connected = false);
            match outcome {
                Ok(()) => {}
                Err(error @ (BackupError::Server(_) | BackupError::Login { .. })) => {
                    complain(self.status, &error);
                    sleep(RETRY_PAUSE).await;
                }
                Err(error @ BackupError::Diverged(_)) => {
                    let position = self.end.position.take().unwrap_or_default();
                    self.store
                        .note_break(&self.order.prefix, self.order.epoch, position)
                        .await?;
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
            self.wait_for_room().await;
        }
    }

    fn is_full(&self) -> bool {
        self.status.borrow().spool_bytes > self.order.spool_bytes_max
    }

    async fn wait_for_room(&self) {
        if self.is_full() {
            drop(
                self.status
                    .subscribe()
                    .wait_for(|status| status.spool_bytes <= self.order.spool_bytes_max / 2)
                    .await,
            );
        }
    }

    /// Reads the binary log over one connection. Returns `Ok` when the spool is full.
    async fn follow(&mut self) -> Result<()> {
        let (mut source, mut dump) = self.request(self.order.source.connect().await?).await?;
        let outcome = self.read(&mut source, &mut dump).await;
        drop(source);
        if matches!(outcome, Err(BackupError::Server(_))) {
            self.seal(&mut dump).await?;
        }
        // The next connection reads the discarded transactions again.
        dump.segment.entries.clear();
        outcome
    }

    async fn request(&mut self, mut source: Connection) -> Result<(BinlogStream, Dump)> {
        let sets = source
            .texts(
                "SELECT @@GLOBAL.gtid_purged, @@GLOBAL.gtid_executed",
                SILENCE_MAX,
            )
            .await?;
        let [purged, executed] = sets.into_iter().next().unwrap_or_default();
        let (purged, backlog) = (parse_set(&purged)?, parse_set(&executed)?);
        let position = self.end.position.get_or_insert_with(|| purged.clone());
        let gap = purged.subtract(position);
        if !gap.is_empty() {
            tracing::error!(%gap, "the primary has purged transactions that the archive lacks; take a backup");
            self.status
                .send_modify(|status| status.gap = status.gap.union(&gap));
            *position = position.union(&gap);
        }
        let recent = &mut self.end.recent;
        recent.drain(..recent.len().saturating_sub(COMPARED_MAX));
        let have = recent
            .iter()
            .fold(position.clone(), |have, known| have.subtract(&known.gtid))
            .union(&purged);
        let request = BinlogStream::request(source, &have, HEARTBEAT, false);
        let stream = within(SILENCE_MAX, request).await?;
        let writer = self
            .store
            .segment_writer(&self.order.prefix, self.order.epoch, position)?;
        let dump = Dump {
            reader: StreamReader::default(),
            writer,
            segment: Segment::default(),
            open: None,
            timer: Timer::new(Instant::now()),
            backlog,
            is_behind: true,
            store: self.store.clone(),
            status: self.status.clone(),
        };
        Ok((stream, dump))
    }

    async fn read(&mut self, source: &mut BinlogStream, dump: &mut Dump) -> Result<()> {
        loop {
            let (is_inside, is_waiting) =
                (dump.reader.is_inside(), !dump.segment.entries.is_empty());
            if dump.segment.events.len() >= SEGMENT_BYTES
                || (is_waiting && Instant::now() >= dump.timer.due())
            {
                self.seal(dump).await?;
                if self.is_full() && is_waiting {
                    return Ok(());
                }
                // Wait without disconnecting: a transaction larger than the spool would never finish if restarted.
                self.wait_for_room().await;
                continue;
            }
            if !is_inside && !dump.is_behind && source.is_drained() {
                sleep(GATHER_TIME).await;
            }
            let limit = if is_waiting {
                dump.timer.due().saturating_duration_since(Instant::now())
            } else if is_inside {
                QUERY_TIME_MAX
            } else {
                SILENCE_MAX
            };
            let event = match source.next_event(limit).await {
                Err(ConnectionError::TimedOut(_)) if is_waiting => continue,
                event => event?.ok_or(Malformed("the primary closed the binary log stream"))?,
            };
            self.take(dump, &event).await?;
        }
    }

    async fn take(&mut self, dump: &mut Dump, bytes: &[u8]) -> Result<()> {
        let event = dump.reader.take(bytes)?;
        match &event {
            Event::Format => {
                self.seal(dump).await?;
                dump.segment.format = bytes.to_vec();
                self.status.send_modify(|status| status.connected = true);
            }
            Event::Heartbeat => {
                self.note_silence(dump);
                return Ok(());
            }
            Event::Begin(begin) => {
                dump.open = self.begin(begin, dump.writer.position())?;
                dump.is_behind = now_ms().abs_diff(begin.time_us / 1000) > 200;
            }
            _ => {}
        }
        if let Some(open) = &mut dump.open {
            describe(&mut open.transaction, &event);
            dump.segment.events.extend_from_slice(bytes);
            open.length += bytes.len();
            open.ends = !dump.reader.is_inside();
        }
        dump.finish_transaction();
        Ok(())
    }

    fn note_silence(&self, dump: &Dump) {
        let position = dump.writer.position();
        if !dump.timer.holds_write()
            && dump.open.is_none()
            && self.status.borrow().spool_bytes == 0
            && position.contains(&dump.backlog)
        {
            self.status.send_modify(|status| {
                (status.archived, status.fresh_ms, status.problem) =
                    (position.clone(), now_ms(), None)
            });
        }
    }

    /// Starts the index entry for a transaction. Returns `None` if the archive already has it.
    fn begin(&self, begin: &Begin, position: &GtidSet) -> Result<Option<Entry>> {
        let source = GtidSource::from_bytes(begin.id.sid, &String::from_utf8_lossy(&begin.id.tag))
            .map_err(|_| Malformed("received a GTID with an invalid tag"))?;
        let (is_known, mut gtid) = (position.has(&source, begin.id.gno), GtidSet::new());
        gtid.add(source, begin.id.gno, begin.id.gno);
        // Compare the original commit timestamp: unlike a transaction's bytes, it is the same on every server.
        if is_known
            && self
                .end
                .recent
                .iter()
                .any(|known| known.gtid == gtid && known.time_us != begin.time_us)
        {
            return Err(BackupError::Diverged(gtid));
        }
        let transaction = Transaction {
            gtid,
            time_us: begin.time_us,
            ..Transaction::default()
        };
        Ok((!is_known).then_some(Entry {
            transaction,
            length: 0,
            ends: false,
        }))
    }

    async fn seal(&mut self, dump: &mut Dump) -> Result<()> {
        if dump.segment.events.is_empty() {
            return Ok(());
        }
        dump.timer.note_sealed(Instant::now());
        let mut segment = mem::take(&mut dump.segment);
        dump.segment.format.clone_from(&segment.format);
        let fresh_ms = segment
            .entries
            .last()
            .map_or(0, |last| last.transaction.time_us / 1000);
        if let Some(newest) = segment.entries.rchunks(COMPARED_MAX).next() {
            self.end.recent = newest
                .iter()
                .map(|entry| entry.transaction.clone())
                .collect();
        }
        if let Some(open) = &mut dump.open {
            segment.entries.push(open.clone());
            open.length = 0;
        }
        let mut writer = dump.writer.clone();
        let (object, writer) = blocking(move || (writer.seal(&segment), writer)).await;
        self.spool.push(object, fresh_ms.min(now_ms())).await?;
        self.end.position = Some(writer.position().clone());
        dump.writer = writer;
        Ok(())
    }
}

/// Records the event's tables and statement, so that the archive can be searched for them.
fn describe(transaction: &mut Transaction, event: &Event<'_>) {
    const FRAMES: [&[u8]; 5] = [b"BEGIN", b"COMMIT", b"ROLLBACK", b"SAVEPOINT", b"XA "];
    let mut add = |schema: &[u8], table: &[u8]| {
        let name = String::from_utf8_lossy(&[schema, b".", table].concat()).into_owned();
        if !schema.is_empty()
            && transaction.tables.len() < Transaction::TABLES_MAX
            && !transaction.tables.contains(&name)
        {
            transaction.tables.push(name);
        }
    };
    match event {
        Event::Table { schema, table } => add(schema, table),
        Event::Statement { schemas, text }
            if !FRAMES.iter().any(|frame| text.starts_with(frame)) =>
        {
            schemas.iter().for_each(|schema| add(schema, b""));
            let text = String::from_utf8_lossy(&text[..text.len().min(STATEMENT_LENGTH_MAX)]);
            // Operators see these statements, so remove password hashes and terminal control characters.
            transaction.statement = text
                .split(" IDENTIFIED ")
                .next()
                .unwrap_or_default()
                .replace(char::is_control, " ");
        }
        _ => {}
    }
}
