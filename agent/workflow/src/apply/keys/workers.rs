//! Copies several ranges of a table at once, each on a connection of its own.
//!
//! The workers run in short rounds, between which the engine copies changed rows. So no change is handled while a range
//! is neither committed nor untouched. Each worker begins its transactions with a row of its own instead of the state's,
//! which lets replicas apply them in parallel. Those rows exist only until the round's progress is stored. If a session
//! finds one, the copy may have rows beyond the stored progress, and it deletes them.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::Mutex;
use vt_backup::Server;

use super::copier::{Copier, FIRST_CHUNK_ROWS};
use super::state::Progress;
use super::writer::Writer;
use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::{flow::Flow, key::RowKey, places::Places, throttle::next_chunk_rows};

const WORKERS: &str = "workers";
/// No range is begun later in a round. Changed rows, a new pace and a lagging replica must wait for its end.
pub const ROUND: Duration = Duration::from_millis(400);
/// A smaller table is not worth more connections.
pub const PARALLEL_ROWS_MIN: u64 = 50_000;
/// After a range has failed, the engine copies this many chunks alone: only it can resolve a duplicate, or name the row.
const CHUNKS_ALONE: u32 = 10;

/// The further connections of an engine.
pub struct Workers {
    server: Server,
    sessions: Vec<Session>,
    chunks_alone: u32,
}

/// What the workers of a round share.
struct Round {
    began: Instant,
    chunk_rows: u64,
    /// The end of each range that was begun, and its number of rows once it is committed.
    ranges: Vec<(Option<RowKey>, Option<u64>)>,
    has_failed: bool,
}

struct Task<'a> {
    flow: &'a Flow,
    places: &'a Places,
    before: &'a Progress,
    rows_min: u64,
    round: Mutex<Round>,
}

impl Workers {
    pub fn new(server: &Server) -> Self {
        Self {
            server: server.clone(),
            sessions: Vec::new(),
            chunks_alone: 0,
        }
    }

    /// Opens or closes connections, until there are `count`.
    pub async fn sessions(&mut self, count: usize) -> Result<&mut [Session]> {
        self.sessions.truncate(count);
        while self.sessions.len() < count {
            self.sessions.push(Session::open(&self.server).await?);
        }
        Ok(&mut self.sessions)
    }

    /// Copies changed rows, and then the next ranges with up to `count` workers. Returns whether no change is left.
    pub async fn step(&mut self, copier: &mut Copier, count: usize) -> Result<bool> {
        // The entries of a lookup are derived from all rows with a value, which two workers would not see whole.
        let is_worth = |it: &usize| {
            copier.table_rows[*it] >= PARALLEL_ROWS_MIN && copier.plan.flows[*it].lookups.is_empty()
        };
        let flow = copier.next_flow().filter(is_worth);
        let Some(number) = flow.filter(|_| count > 1 && self.chunks_alone == 0) else {
            self.chunks_alone = self.chunks_alone.saturating_sub(1);
            return copier.step(true).await;
        };
        let is_current = copier.step(false).await?;
        if self.sessions.is_empty() {
            let (table, columns) = (
                copier.places.own_table(WORKERS),
                "id INT PRIMARY KEY, writes BIGINT",
            );
            copier
                .session
                .create_state_table(copier.places.id, &table, columns)
                .await?;
        }
        let task = Task {
            flow: &copier.plan.flows[number],
            places: &copier.places,
            before: &copier.progress[number],
            rows_min: copier.rows_min[number],
            round: Mutex::new(Round {
                began: Instant::now(),
                chunk_rows: copier.chunk_rows,
                ranges: Vec::new(),
                has_failed: false,
            }),
        };
        let sessions = self.sessions(count).await?.iter_mut().enumerate();
        join_all(sessions.map(|(id, session)| task.work(id, session))).await;
        let (mut progress, round) = (task.before.clone(), task.round.into_inner());
        for (end, rows) in round
            .ranges
            .into_iter()
            .map_while(|(end, rows)| Some((end, rows?)))
        {
            progress = progress.after(end, rows);
        }
        if round.has_failed {
            // Closing a connection rolls its transaction back.
            (self.sessions, self.chunks_alone) = (Vec::new(), CHUNKS_ALONE);
        }
        copier.chunk_rows = if progress.is_done {
            FIRST_CHUNK_ROWS
        } else {
            round.chunk_rows
        };
        copier.progress[number] = progress;
        end_round(copier, number, round.has_failed).await?;
        Ok(is_current)
    }
}

impl Task<'_> {
    async fn work(&self, id: usize, session: &mut Session) {
        loop {
            match self.copy_next(id, session).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(_) => break,
            }
        }
        // Releases its locks, for which another worker may wait. If this fails, the connection is lost anyway.
        let _ = session.run("ROLLBACK").await;
        self.round.lock().await.has_failed = true;
    }

    /// Returns false if the round is over.
    async fn copy_next(&self, id: usize, session: &mut Session) -> Result<bool> {
        let mut round = self.round.lock().await;
        let from = match round.ranges.last() {
            Some((None, _)) => return Ok(false),
            Some(_) if round.has_failed || round.began.elapsed() >= ROUND => return Ok(false),
            Some((end, _)) => end.clone(),
            None => self.before.last_key.clone(),
        };
        let (number, rows, began) = (round.ranges.len(), round.chunk_rows, Instant::now());
        session.begin_writing(self.flow).await?;
        let to = session.range_end(self.flow, from.as_deref(), rows).await?;
        round.ranges.push((to.clone(), None));
        drop(round);
        let table = self.places.own_table(WORKERS);
        let sql = format!(
            "INSERT INTO {table} VALUES ({id}, 0) ON DUPLICATE KEY UPDATE writes = writes + 1"
        );
        session.run(&sql).await?;
        let mut writer = Writer {
            session,
            places: self.places,
            is_last_try: false,
        };
        let count = writer
            .copy_between(self.flow, from.as_deref(), to.as_deref())
            .await?;
        let took = began.elapsed();
        session.run("COMMIT").await?;
        let mut round = self.round.lock().await;
        round.ranges[number].1 = Some(count);
        round.chunk_rows = next_chunk_rows(rows, took, self.rows_min);
        Ok(true)
    }
}

/// Stores a flow's progress, and with `has_gaps` deletes the rows beyond it.
async fn end_round(copier: &mut Copier, number: usize, has_gaps: bool) -> Result<()> {
    let Copier {
        session, places, ..
    } = copier;
    let (flow, progress) = (&copier.plan.flows[number], &copier.progress[number]);
    copier.state.write(session, places).await?;
    // This also waits for a worker whose commit is still under way.
    session
        .run(&format!("DELETE FROM {}", places.own_table(WORKERS)))
        .await?;
    if has_gaps && !progress.is_done {
        session.begin_writing(flow).await?;
        let beyond = flow
            .target_key
            .is_within(progress.last_key.as_deref(), None);
        for target in &flow.targets {
            session
                .run(&format!("DELETE FROM {target} WHERE {beyond}"))
                .await?;
        }
    }
    progress.write(session, places, number).await?;
    session.run("COMMIT").await.map(drop)
}

/// Deletes the rows of a round that an earlier session has not finished.
pub async fn undo_open_round(copier: &mut Copier) -> Result<()> {
    let table = copier.places.own_table(WORKERS);
    let Some(number) = copier.next_flow() else {
        return Ok(());
    };
    let session = &mut copier.session;
    let sql = format!("SELECT COUNT(*) FROM {table} FOR UPDATE");
    if session.exists(&table).await? && session.number(&sql).await? > 0 {
        return end_round(copier, number, true).await;
    }
    session.run("COMMIT").await.map(drop)
}
