//! VEXPLAIN QUERIES: runs a query, and lists each statement that was sent to a server for it, with its shards, rows and
//! time.

use std::time::{Duration, Instant};

use vt_planner::sharding::Part;

use super::{Executor, Planned, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::catalog::StatementCatalog;
use crate::transaction::parallel::fill;

/// Later ones are not listed.
const STEPS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Steps(Vec<Step>);

pub struct Step {
    /// `estimate`, `keys`, `query`, `fetch` or `result`.
    pub kind: &'static str,
    pub statement: ServerStatement,
    pub shards: usize,
    pub rows: u64,
    pub elapsed: Duration,
}

impl Executor<'_> {
    /// The rows of the answer are counted and dropped.
    pub async fn run_for_steps(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Vec<Step>, Failure> {
        self.context.names = catalog.names();
        self.context.steps = Some(Box::default());
        self.context.only_reads = true;

        let done = self.run_all_steps(catalog, analysis, sql).await;
        self.close_snapshot().await;
        let steps = self.context.steps.take().unwrap_or_default();
        done.map(|()| steps.0)
    }

    async fn run_all_steps(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let mut planned = self.plan(catalog, analysis, sql).await?;
        loop {
            let mut rows = 0;
            for part in planned.parts() {
                rows += self.count_rows(part).await?;
            }
            let Planned::Rows(plan) = &mut planned else {
                return Ok(());
            };
            if plan.rows_expected.is_none_or(|it| rows >= it) {
                return Ok(());
            }
            let answers = std::mem::take(&mut plan.answers);
            *plan = vt_interpreter::prepare_again(self, catalog, sql, answers, rows).await?;
        }
    }

    async fn count_rows(&mut self, part: &Part) -> Result<u64, Failure> {
        let (started, mut rows) = (Instant::now(), 0);
        let request = self.request_for(&self.statement_of(part.clone())?)?;
        let read = self.read_in_parallel(vec![request], async |mut streams, client| {
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                rows += streams.all[0].rows.drain(..).count() as u64;
            }
            Ok(())
        });
        Box::pin(read).await?;
        self.note_step("result", part, rows, started.elapsed());
        Ok(rows)
    }

    /// Does nothing outside VEXPLAIN QUERIES.
    pub(super) fn note_step(
        &mut self,
        kind: &'static str,
        part: &Part,
        rows: u64,
        elapsed: Duration,
    ) {
        if self
            .context
            .steps
            .as_ref()
            .is_none_or(|it| it.0.len() >= STEPS_MAX)
        {
            return;
        }
        let Ok(statement) = self.statement_of(part.clone()) else {
            return;
        };
        let text = String::from_utf8_lossy(&statement.sql);
        let schemas = self.context.names.iter().flat_map(|it| &it.all);
        let shards = schemas
            .filter(|it| text.contains(&format!("`{it}`.")))
            .count();
        let step = Step {
            kind,
            statement,
            shards,
            rows,
            elapsed,
        };
        self.context.steps.get_or_insert_default().0.push(step);
    }
}
