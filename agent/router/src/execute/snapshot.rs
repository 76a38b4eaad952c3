//! Queries that take several round trips or read several replica sets. Unless the client's transaction has snapshots, they run
//! in one that the router starts, so that all their parts see the same commits.

use vt_interpreter::prepare_again;
use vt_planner::sharding::{Fetch, Part, Plan, Route};
use vt_wire::packet::put_packet;

use super::merge::RowSender;
use super::moves::Watcher;
use super::requests::reach_of;
use super::zerofill::Widths;
use super::{Context, Describer, Executor, Reply};
use crate::analysis::Analysis;
use crate::backend::diagnostics::Diagnostics;
use crate::backend::sink::{KEPT_LENGTH_MAX, write_within};
use crate::backend::{Failure, Request};
use crate::catalog::StatementCatalog;
use crate::error::RouterError;
use crate::transaction::is_strict;
use crate::transaction::parallel::fill;

/// The outcome of a LIMIT query that joins only a table's first rows, and so is correct only if it fills the LIMIT.
enum Attempt {
    /// The page was sent. Holds the sequence id for the packet that ends it.
    Sent(Diagnostics, u8),
    /// The page is not full: it has only this many rows.
    Short(u64),
    /// The page is full, but was too large to buffer.
    Dropped,
}

/// Call before a read that goes to several replica sets, or that others on further ones follow.
pub(super) async fn spread_snapshot(
    executor: &mut Executor<'_>,
    first: &Part,
) -> Result<(), Failure> {
    let (snapshot, set) = (
        executor.worker.topology.load(),
        executor.worker.catalog.set(first.set),
    );
    if executor.context.plain_read.is_some()
        && set.is_some_and(|it| snapshot.commits_atomically(&it))
        && is_strict(&snapshot, executor.state, [first.schema.as_str()])
    {
        executor.open_snapshot(Some(first)).await?;
    }
    Ok(())
}

/// Queries without rows that run beside a statement's first fetches, on the replica sets that it will read `then`. So all its
/// snapshots are opened and checked in that round trip.
pub(super) fn stand_ins(
    executor: &Executor<'_>,
    fetches: &[Fetch],
    then: &[Part],
) -> Result<Vec<Request>, RouterError> {
    let is_first = executor.context.plain_read.is_some()
        && executor.transaction.is_implicit()
        && !executor.state.has_view;
    let is_new = |part: &&Part| is_first && fetches.iter().all(|it| it.part.set != part.set);
    let stand_in = |part: &Part| {
        let sql = b"SELECT 0 FROM DUAL WHERE FALSE".to_vec();
        let mut request = executor.request_for(&executor.statement_at(Some(part), sql)?)?;
        (request.reads_snapshot, request.reach) = (true, reach_of(executor, &part.sql(&[]), false));
        Ok(request)
    };
    then.iter().filter(is_new).map(stand_in).collect()
}

impl Context {
    /// Whether the statement would lock nothing more at REPEATABLE READ.
    fn may_raise_isolation(&self) -> bool {
        self.only_reads || self.plain_read.is_some()
    }
}

impl Executor<'_> {
    /// Whether all reads of a statement see the same rows, once [`Executor::open_snapshot`] was called.
    pub(super) fn has_snapshot(&self) -> bool {
        if self.state.is_in_transaction() || !self.state.is_autocommit() {
            self.transaction.has_default_isolation(self.state)
        } else {
            let is_fixed = self.context.may_raise_isolation()
                || self.transaction.has_default_isolation(self.state);
            is_fixed
                && !self.state.pins.has_table_locks
                && !self.transaction.allows_dirty_reads(self.state)
        }
    }

    pub(super) async fn open_snapshot(&mut self, first: Option<&Part>) -> Result<(), Failure> {
        let (transaction, state) = (&mut *self.transaction, &mut *self.state);
        if transaction.is_implicit() {
            return Ok(());
        }
        // Without autocommit, the first read begins a transaction.
        if state.is_in_transaction() || !state.is_autocommit() {
            let has_no_snapshot = transaction.is_below_repeatable_read(state)
                && !transaction.allows_dirty_reads(state);
            if self.context.plain_read.is_none()
                || !has_no_snapshot
                || state.common.variables.tears_reads
            {
                return Ok(());
            }
            if !self.context.only_reads || !transaction.suspend(self.worker, state).await {
                return Watcher { executor: self }.watch_commits().await;
            }
        } else if !self.has_snapshot() {
            // BEGIN could end LOCK TABLES.
            return Ok(());
        }
        let target = match first.filter(|_| !self.state.is_bound()) {
            Some(part) => Some(self.target_of(part)?),
            None => self.state.lease_target(),
        };
        let isolation = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ";
        let begin = if self.context.only_reads {
            "START TRANSACTION READ ONLY"
        } else {
            "START TRANSACTION"
        };
        let isolation = (self.context.may_raise_isolation()
            && !self.transaction.has_default_isolation(self.state))
        .then_some(isolation);
        for sql in isolation.into_iter().chain([begin]) {
            let mut statement = self.here(sql);
            statement.target.clone_from(&target);
            self.require_with_next(&statement).await?;
        }
        self.transaction.set_implicit(true);
        Ok(())
    }

    /// Ends a query's snapshot after its last row. Returns whether the router had started the transaction.
    pub async fn close_snapshot(&mut self) -> bool {
        if self.transaction.is_implicit() {
            self.state.stop_interrupts();
            Box::pin(
                self.transaction
                    .roll_back_others(self.worker, Some(self.state)),
            )
            .await;
        }
        let was_implicit = self.end_implicit(true).await;
        Box::pin(self.transaction.resume(self.worker, self.state)).await;
        was_implicit
    }
}

impl RowSender<'_, '_> {
    /// Runs a plan that is right only with some number of rows, and replans while it yields fewer. Returns
    /// the reply if one was sent; otherwise `plan` is now a plan whose result is always correct.
    pub(super) async fn try_first_rows(
        &mut self,
        (catalog, sql, analysis): (&mut StatementCatalog, &[u8], &Analysis),
        plan: &mut Plan,
    ) -> Result<Option<Reply>, Failure> {
        while let Some((part, expected)) = plan.uncertain()? {
            match self.send_page(part, expected).await? {
                Attempt::Sent(mut diagnostics, sequence) => {
                    diagnostics.found_rows = Some(plan.route.found_rows(diagnostics.sent_rows));
                    return Ok(Some(Reply::EndOfRows(diagnostics, sequence)));
                }
                Attempt::Dropped => break,
                Attempt::Short(rows) => {
                    let answers = std::mem::take(&mut plan.answers);
                    *plan = prepare_again(self.executor, catalog, sql, answers, rows).await?;
                    if let Route::One(part) = &plan.route {
                        plan.route = Route::Appended(vec![part.clone()]);
                    }
                    if self.executor.context.origins.is_none() {
                        let (executor, parts) = (&mut *self.executor, plan.route.parts());
                        let mut describer = Describer { executor };
                        let origins = describer.origins(catalog, analysis, sql, parts).await?;
                        self.executor.context.origins = origins;
                    }
                }
            }
        }
        Ok(None)
    }

    async fn send_page(&mut self, part: &Part, expected: u64) -> Result<Attempt, Failure> {
        let (executor, mut sequence) = (&mut *self.executor, self.sequence);
        let request = executor.request_in(&executor.statement_of(part.clone())?, self.is_binary)?;
        let prepared = request.execution();
        let (mut wire, mut rows) = (Vec::new(), 0);
        let widths = Widths::of(executor.context.origins.as_ref(), self.is_binary);
        let read = executor.read_in_parallel(vec![request], async |mut streams, client| {
            while !streams.is_over() {
                fill(&mut streams, client).await?;
                let stream = &mut streams.all[0];
                rows += stream.rows.len() as u64;
                if let Some(widths) = &widths {
                    for row in &mut stream.rows {
                        *row = widths.pad(row).map_err(RouterError::from)?;
                    }
                }
                for payload in stream.head.drain(..).chain(stream.rows.drain(..)) {
                    if wire.len() <= KEPT_LENGTH_MAX {
                        sequence = put_packet(&mut wire, sequence, &payload);
                    }
                }
            }
            Ok(())
        });
        let read = Box::pin(read).await;
        prepared
            .into_iter()
            .for_each(|id| executor.state.close_statement(id));
        let ((), mut diagnostics) = read?;
        if rows < expected {
            return Ok(Attempt::Short(rows));
        }
        if wire.len() > KEPT_LENGTH_MAX {
            return Ok(Attempt::Dropped);
        }
        Watcher { executor }.check_moves().await?;
        let limit = executor.worker.client_write_time_max;
        let written = write_within(executor.client, &executor.state.process, limit, &wire).await;
        written.map_err(Failure::Client)?;
        executor.context.warn_of_left_out(&mut diagnostics);
        diagnostics.sent_rows = rows;
        Ok(Attempt::Sent(diagnostics, sequence))
    }
}
