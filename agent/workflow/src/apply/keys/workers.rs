//! Copies several ranges of a table at once, each on a connection of its own.
//!
//! The workers run in short rounds, between which the engine copies changed rows. So no change is handled while a range
//! is neither committed nor untouched. Each worker begins its transactions with a row of its own instead of the state's,
//! which lets replicas apply them in parallel. Those rows exist only until the round's progress is stored. If a session
//! finds one, the copy may have rows beyond the stored progress, and it deletes them.

use vt_backup::Server;

use super::copier::Copier;
use super::writer::Writer;
use crate::error::Result;
use crate::frame::rounds::{PARALLEL_ROWS_MIN, RangeWorker, Round};
use crate::frame::session::Session;
use crate::plan::{flow::Flow, key::RowKey, places::Places};

const WORKERS: &str = "workers";
/// After a range has failed, the engine copies this many chunks alone: only it can resolve a duplicate, or name the row.
const CHUNKS_ALONE: u32 = 10;

/// The further connections of an engine.
pub struct Workers {
    server: Server,
    sessions: Vec<Session>,
    chunks_alone: u32,
}

struct Worker<'a> {
    id: usize,
    session: &'a mut Session,
    flow: &'a Flow,
    places: &'a Places,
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
        let mut progress = copier.progress[number].clone();
        let worker = |(id, session)| Worker {
            id,
            session,
            flow: &copier.plan.flows[number],
            places: &copier.places,
        };
        let workers = self.sessions(count).await?.iter_mut().enumerate();
        let from = progress.last_key.clone();
        let round = Round::run(workers.map(worker), from, copier.chunks[number]).await;
        for (end, rows) in round.committed() {
            progress = progress.after(end, rows);
        }
        if round.failure.is_some() {
            // Closing a connection rolls its transaction back.
            (self.sessions, self.chunks_alone) = (Vec::new(), CHUNKS_ALONE);
        }
        (copier.chunks[number], copier.progress[number]) = (round.chunk, progress);
        end_round(copier, number, round.failure.is_some()).await?;
        Ok(is_current)
    }
}

impl RangeWorker for Worker<'_> {
    async fn find_end(&mut self, from: Option<&str>, rows: u64) -> Result<Option<RowKey>> {
        self.session.begin_writing(self.flow).await?;
        self.session.range_end(self.flow, from, rows).await
    }

    async fn copy(&mut self, from: Option<&str>, to: Option<&str>) -> Result<u64> {
        let (id, table) = (self.id, self.places.own_table(WORKERS));
        self.session.adapt_to(self.flow).await?;
        let zero = self.session.zone_term();
        let sql = format!(
            "INSERT INTO {table} VALUES ({id}, {zero}) ON DUPLICATE KEY UPDATE writes = writes + 1"
        );
        self.session.run(&sql).await?;
        let mut writer = Writer {
            session: self.session,
            places: self.places,
            is_last_try: false,
        };
        writer.copy_between(self.flow, from, to).await
    }

    async fn end(&mut self, statement: &str) -> Result<()> {
        self.session.run(statement).await.map(drop)
    }
}

/// Stores a flow's progress, and with `has_gaps` deletes the rows beyond it.
async fn end_round(copier: &mut Copier, number: usize, has_gaps: bool) -> Result<()> {
    let Copier {
        session, places, ..
    } = copier;
    let (flow, progress) = (&copier.plan.flows[number], &copier.progress[number]);
    session.adapt_to(flow).await?;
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
