//! Keeps the copies current: reads the binary log as far as it is committed, and commits the changed rows, the next
//! chunk and the new position together.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vt_client::BinlogStream;
use vt_proto::gtid::GtidSet;

use super::attempts::commit_without_attempt;
use super::changed_keys::ChangedKeys;
use super::job::{CopyKind, Job};
use super::state::{Progress, State};
use super::ties;
use super::transaction::Transaction;
use super::writer::saved_table;
use crate::error::{Error, Result};
use crate::frame::{process::Process, session::Session};
use crate::plan::{
    changes::Changes,
    key::RowKey,
    places::{Places, Side},
    throttle::ChunkSize,
    work::{Changed, KeySet as _, Plan},
};

const HEARTBEAT: Duration = Duration::from_secs(5);
/// The timeout for one binary log event. The server may first have to search a large file for the position.
const EVENT_TIME_MAX: Duration = Duration::from_secs(300);
/// The position is saved at this interval even if no row has changed, so that older binary logs can be purged.
const SAVE_PERIOD: Duration = Duration::from_secs(30);

pub struct Copier {
    pub session: Session,
    pub places: Places,
    pub side: Side,
    pub plan: Plan,
    pub state: State,
    pub progress: Vec<Progress>,
    pub changes: Changes<ChangedKeys>,
    /// Every change that was committed before this time has been copied.
    pub current_at: Option<Instant>,
    /// The last step copied all pending changes.
    pub is_current: bool,
    /// Since when the copies have been complete and no source row has changed, as far as this session knows.
    pub complete_since: Option<Instant>,
    /// Since when the copies have had all rows.
    pub filled_since: Option<Instant>,
    /// For each table being copied, the size of its next chunk.
    pub chunks: Vec<ChunkSize>,
    /// For each table being copied, InnoDB's estimate of its rows.
    pub table_rows: Vec<u64>,
    /// The rows in which the comparison has found a difference. Copying a row again removes it.
    pub different: BTreeSet<(Changed, RowKey)>,
    log: BinlogStream,
    saved_at: Instant,
}

impl Copier {
    pub async fn start(
        process: &Process,
        kind: &impl CopyKind,
        mut session: Session,
        job: &Job,
        (side, state): (Side, State),
    ) -> Result<Self> {
        let places = job.places.clone();
        let ties = ties::read(&mut session, &places, &state).await?;
        if state.has_ties {
            ties::equip(&mut session, &ties).await?;
        }
        let mut plan = job.plan(kind, &mut session, side, ties).await?;
        let progress = Progress::read(&mut session, &places, plan.flows.len()).await?;
        let (mut chunks, mut table_rows) = (Vec::new(), Vec::new());
        for flow in &mut plan.flows {
            flow.keeps_extra = !state.switch_gtid.is_empty();
            let (rows, bytes) = session.size(&flow.sources[0]).await?;
            chunks.push(ChunkSize::first(rows, bytes));
            table_rows.push(rows * flow.sources.len() as u64);
        }
        session.run("COMMIT").await?;
        for (number, flow) in plan.flows.iter().enumerate() {
            if let Some(problem) = flow.environment_problem() {
                return Err(Error::Stop(problem));
            }
            if let Some(sql) = flow.create_saved(&saved_table(&places, number)) {
                session.run(&sql).await?;
                session.run("COMMIT").await?;
            }
        }
        let log = Session::open(&process.server).await?.connection;
        let log = BinlogStream::request(log, &state.position, HEARTBEAT, false).await?;
        let case = session.name_case().await?;
        let keys = ChangedKeys::new(&process.directory);
        Ok(Self {
            changes: Changes::new(&places, &plan, case, state.position.clone(), keys),
            session,
            places,
            side,
            plan,
            state,
            progress,
            current_at: None,
            is_current: false,
            complete_since: None,
            filled_since: None,
            chunks,
            table_rows,
            different: BTreeSet::new(),
            log,
            saved_at: Instant::now(),
        })
    }

    /// The first flow whose initial copy is not finished.
    pub fn next_flow(&self) -> Option<usize> {
        self.progress.iter().position(|it| !it.is_done)
    }

    /// Reads everything that is committed now, or with `is_bounded` only until there are enough keys for a transaction.
    /// Returns whether it has read everything.
    pub async fn read_log(&mut self, is_bounded: bool) -> Result<bool> {
        let executed = self.session.executed().await?;
        let is_enough = |it: &Changes<ChangedKeys>| {
            it.seen.contains(&executed) || is_bounded && it.keys.is_full()
        };
        while self.changes.is_inside() || !is_enough(&self.changes) {
            self.read_event().await?;
        }
        self.wait_until_visible(&executed).await?;
        Ok(self.changes.seen.contains(&executed))
    }

    /// Waits until all transactions read from the binary log are visible. Those of one group commit may enter
    /// `gtid_executed` in a different order than they have in the log.
    async fn wait_until_visible(&mut self, executed: &GtidSet) -> Result<()> {
        if executed.contains(&self.changes.seen) {
            return Ok(());
        }
        let sql = format!(
            "SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', 5) = 0",
            self.changes.seen
        );
        match self.session.number(&sql).await? {
            1 => Ok(()),
            _ => Err(Error::Temporary(
                "a transaction in the binary log is not committed yet".to_owned(),
            )),
        }
    }

    async fn read_event(&mut self) -> Result<()> {
        let ended = || Error::Temporary("mysqld: it has ended its binary log".to_owned());
        let event = self.log.next_event(EVENT_TIME_MAX).await?;
        self.changes.take(&event.ok_or_else(ended)?, &self.plan)
    }

    /// Finds the completed switch in the binary log, and saves its GTID in the state table. No row change lies between
    /// the saved binlog position and the switch.
    pub async fn record_switch(&mut self, switched: bool) -> Result<()> {
        let executed = self.session.executed().await?;
        let gtid = loop {
            match self.changes.switch.take() {
                Some(gtid) => break gtid,
                None if self.changes.seen.contains(&executed) => {
                    return Err(Error::Stop(
                        "the workflow's tables have been moved by hand".to_owned(),
                    ));
                }
                None => self.read_event().await?,
            }
        };
        (self.state.switched, self.state.switch_gtid) = (switched, gtid.to_string());
        self.state.position = self.changes.position();
        commit_without_attempt(&mut self.session, &self.places, &self.state).await
    }

    /// Copies changed rows, and with `copies_chunk` the next chunk. Returns whether no change is left. After an error
    /// the copier must be discarded, because its state may be ahead of what is committed.
    pub async fn step(&mut self, copies_chunk: bool) -> Result<bool> {
        let chunk = self.next_flow().filter(|_| copies_chunk);
        let began = Instant::now();
        let is_current = self.read_log(true).await?;
        if !self.changes.keys.is_empty() {
            self.complete_since = None;
        }
        if chunk.is_some()
            || !self.changes.keys.is_empty()
            || self.saved_at.elapsed() >= SAVE_PERIOD
        {
            let mut transaction = Transaction::begin(self).await?;
            let took = match chunk {
                Some(flow) => Some((flow, transaction.copy_chunk(flow).await?)),
                None => None,
            };
            transaction.commit().await?;
            self.saved_at = Instant::now();
            if let Some((flow, took)) = took {
                self.chunks[flow] = self.chunks[flow].after(took);
            }
        }
        self.current_at = is_current.then_some(began).or(self.current_at);
        self.is_current = is_current;
        if is_current && self.next_flow().is_none() {
            self.filled_since.get_or_insert_with(Instant::now);
            self.complete_since.get_or_insert_with(Instant::now);
        }
        Ok(is_current)
    }
}
