//! VEXPLAIN PLAN only plans a query. VEXPLAIN QUERIES runs it, and lists each statement that was sent to a server for it,
//! with its shards, rows and time.

use std::time::{Duration, Instant};

use vt_planner::sharding::{Part, Plan};

use super::spelling::check_name_charset;
use super::{Executor, Planned, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::catalog::StatementCatalog;
use crate::transaction::parallel::fill;

/// The most statements that VEXPLAIN QUERIES lists.
pub(super) const STEPS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct SentStatements(pub Vec<SentStatement>);

pub struct SentStatement {
    /// `estimate`, `keys`, `query`, `fetch` or `result`.
    pub kind: &'static str,
    pub statement: ServerStatement,
    pub shards: usize,
    pub rows: u64,
    pub elapsed: Duration,
}

/// Plans or runs a query for VEXPLAIN.
pub struct Explainer<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl Explainer<'_, '_> {
    /// The plan of a query for VEXPLAIN. It reads join keys, but fetches no rows.
    pub async fn plan_only(
        &mut self,
        catalog: &mut StatementCatalog,
        sql: &[u8],
    ) -> Result<Plan, Failure> {
        check_name_charset(self.executor.state, sql)?;
        self.executor.complete(catalog);
        self.executor.context.only_reads = false;
        catalog.is_explained = true;
        let cache = &self.executor.worker.catalog;
        cache.choose_page_length(catalog, sql, self.executor.state);
        let plan = vt_interpreter::plan(self.executor, catalog, sql, false).await;
        self.executor.close_snapshot().await;
        plan
    }

    /// Runs a query and returns the statements that it sent to servers. Result rows are counted and discarded.
    pub async fn run_for_steps(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<Vec<SentStatement>, Failure> {
        self.executor.context.names = catalog.names();
        self.executor.context.steps = Some(Box::default());
        self.executor.context.only_reads = true;

        let done = self.run_all_steps(catalog, analysis, sql).await;
        self.executor.close_snapshot().await;
        let steps = self.executor.context.steps.take().unwrap_or_default();
        done.map(|()| steps.0)
    }

    async fn run_all_steps(
        &mut self,
        catalog: &mut StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let mut planned = self.executor.plan(catalog, analysis, sql).await?;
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
            *plan =
                vt_interpreter::prepare_again(self.executor, catalog, sql, answers, rows).await?;
        }
    }

    async fn count_rows(&mut self, part: &Part) -> Result<u64, Failure> {
        let (started, mut rows) = (Instant::now(), 0);
        let request = self
            .executor
            .request_for(&self.executor.statement_of(part.clone())?)?;
        let read = self
            .executor
            .read_in_parallel(vec![request], async |mut streams, client| {
                while !streams.is_over() {
                    fill(&mut streams, client).await?;
                    rows += streams.all[0].rows.drain(..).count() as u64;
                }
                Ok(())
            });
        Box::pin(read).await?;
        self.executor
            .note_step("result", part, rows, started.elapsed());
        Ok(rows)
    }
}
