//! The first pass of a move's copy: ranges of keys, each read at another time, by several workers.

use vt_backup::{
    RowCopy, Rows,
    tables::{Column, Table},
};
use vt_sql::base_table::hold_tables;
use vt_store::Progress;

use super::{ShardCopier, copy_of, open_source, tables::without_counters};
use crate::apply::events::control::{SETTINGS, worker_statement};
use crate::error::Result;
use crate::frame::rounds::{PARALLEL_ROWS_MIN, RangeWorker, Round};
use crate::frame::session::{Session, number};
use crate::plan::{flow::Flow, key::RowKey, table::Name, throttle::ChunkSize};

/// After a range has failed, one worker copies so many rounds. Only then does a row replace an older copy that has its
/// unique value: with several workers, the locks of REPLACE would deadlock.
const ROUNDS_ALONE: u32 = 3;

/// How far the first pass of a shard is.
#[derive(Default)]
struct Place {
    /// The number of tables that it has finished.
    tables: usize,
    rows: u64,
    last_key: Option<RowKey>,
}

/// The control table key for a shard's [`Place`].
fn copying(schema: &str) -> String {
    format!("copying {schema}")
}

impl Place {
    fn parse(text: Option<&str>) -> Self {
        let mut parts = text.unwrap_or_default().splitn(3, ' ');
        Self {
            tables: parts.next().map_or(0, number) as usize,
            rows: parts.next().map_or(0, number),
            last_key: parts.next().map(str::to_owned),
        }
    }

    fn text(&self) -> String {
        let key = self.last_key.as_ref().map(|it| format!(" {it}"));
        format!("{} {}{}", self.tables, self.rows, key.unwrap_or_default())
    }
}

/// A table and its copy.
pub struct Pair {
    pub table: Table,
    pub copy: Table,
    pub flow: Flow,
    /// The columns that are not generated.
    pub columns: Vec<Column>,
    pub chunk: ChunkSize,
    rows: u64,
}

/// A worker's sessions on the source and on this server.
type Sessions = [Session; 2];

struct Worker<'a> {
    sessions: &'a mut Sessions,
    pair: &'a Pair,
    /// The first statement of its transactions.
    marking: String,
    is_alone: bool,
}

impl RangeWorker for Worker<'_> {
    async fn find_end(&mut self, from: Option<&str>, rows: u64) -> Result<Option<RowKey>> {
        let source = &mut self.sessions[0];
        source.range_end(&self.pair.flow, from, rows).await
    }

    async fn copy(&mut self, from: Option<&str>, to: Option<&str>) -> Result<u64> {
        let ([source, own], pair) = (&mut *self.sessions, self.pair);
        own.run(&self.marking).await?;
        own.run(&hold_tables([&pair.copy])).await?;
        let key = &pair.flow.source_key;
        let rows = Rows {
            clauses: &format!("{} WHERE {}", key.hint(), key.is_within(from, to)),
            replace: self.is_alone,
        };
        let (source, own) = (&mut source.connection, &mut own.connection);
        let columns = pair.columns.clone();
        let mut copy =
            RowCopy::begin((source, &pair.table), (own, &pair.copy), columns, rows).await?;
        let mut count = 0;
        while !copy.is_done {
            count += copy.step(source, own, &Progress::default()).await?;
        }
        Ok(count)
    }

    async fn end(&mut self, statement: &str) -> Result<()> {
        self.sessions[1].run(statement).await.map(drop)
    }
}

impl ShardCopier<'_> {
    /// The rows that earlier sessions have copied.
    pub(super) fn copied_rows(&self) -> u64 {
        let places = self.job.schemas.iter();
        let places = places.map(|it| Place::parse(self.control.get(&copying(it))));
        places.map(|it| it.rows).sum()
    }

    pub(super) async fn forget_ranges(&mut self, schema: &str) -> Result<()> {
        let place = Place::default().text();
        self.control.set(&copying(schema), &place).await
    }

    pub(super) async fn pair(&mut self, table: &Table, schema: &str) -> Result<Pair> {
        let copy = copy_of(table, schema, self.job.parks());
        let source = Name::new(&table.schema, &table.name);
        let both = [source.clone(), Name::new(schema, &copy.name)];
        let (rows, bytes) = self.reader.size(&source).await?;
        Ok(Pair {
            flow: self.reader.identical_copy(&source, both).await?,
            columns: table.columns(&mut self.reader.connection).await?,
            chunk: ChunkSize::first(rows, bytes),
            table: table.clone(),
            copy,
            rows,
        })
    }

    /// Returns false if a new order stopped the copy.
    pub(super) async fn copy_ranges(&mut self, schema: &str, source: &str) -> Result<bool> {
        let tables = without_counters(&self.reader.served_tables(self.job, source).await?);
        let mut place = Place::parse(self.control.get(&copying(schema)));
        let (mut sessions, mut rounds_alone) = (Vec::new(), 0);
        while let Some(table) = tables.get(place.tables) {
            let (mut pair, finished) = (self.pair(table, schema).await?, place.tables + 1);
            // The second pass copies such a table whole.
            if pair.flow.source_key.columns.is_empty() || pair.flow.needs_local_time {
                place.tables = finished;
            }
            while place.tables < finished {
                if !self.wait_for_turn().await? {
                    return Ok(false);
                }
                let is_parallel = rounds_alone == 0 && pair.rows >= PARALLEL_ROWS_MIN;
                let count = self.pacer.workers(self.job.workflow.pace);
                self.open_sessions(&mut sessions, if is_parallel { count } else { 1 })
                    .await?;
                pair.chunk.time = self.pacer.chunk_time(self.job.workflow.pace);
                let round = self.copy_round(&mut sessions, &pair, &place).await;
                for (end, rows) in round.committed() {
                    place.tables += usize::from(end.is_none());
                    (place.last_key, place.rows) = (end, place.rows + rows);
                    self.process.report.rows_done += rows;
                }
                self.control.set(&copying(schema), &place.text()).await?;
                (pair.chunk, rounds_alone) = (round.chunk, u32::saturating_sub(rounds_alone, 1));
                match round.failure {
                    Some(error) if sessions.len() == 1 => return Err(error),
                    Some(_) => (sessions, rounds_alone) = (Vec::new(), ROUNDS_ALONE),
                    None => {}
                }
            }
        }
        Ok(true)
    }

    async fn copy_round(&self, sessions: &mut [Sessions], pair: &Pair, place: &Place) -> Round {
        let is_alone = sessions.len() == 1;
        let worker = |(number, sessions)| Worker {
            sessions,
            pair,
            marking: worker_statement(self.job, number),
            is_alone,
        };
        let workers = sessions.iter_mut().enumerate().map(worker);
        Round::run(workers, place.last_key.clone(), pair.chunk).await
    }

    async fn open_sessions(&self, sessions: &mut Vec<Sessions>, count: usize) -> Result<()> {
        sessions.truncate(count);
        while sessions.len() < count {
            let mut own = Session::with_settings(&self.process.server, SETTINGS).await?;
            let settings = "SET SESSION foreign_key_checks = 0, autocommit = 0, transaction_isolation = 'READ-COMMITTED'";
            own.run(settings).await?;
            sessions.push([open_source(self.process, self.job).await?, own]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_saved_place_of_a_copy_is_read_back_with_its_whole_key() {
        for text in ["0 0", "3 70", "3 70 '2026-01-01 10:00:00',7"] {
            assert_eq!(Place::parse(Some(text)).text(), text);
        }
        assert_eq!(Place::parse(None).text(), "0 0");
    }
}
