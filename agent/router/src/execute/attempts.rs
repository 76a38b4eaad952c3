//! Runs a sharded statement, and again if it has lost a race with another session or its primary. To the client that is
//! as if the statement had arrived a little later.

use vt_planner::sharding::{Isolation, PlainReads, Refusal};
use vt_sql::{Kind, Traits};
use vt_wire::error_code::{LOCK_DEADLOCK, QUERY_INTERRUPTED};

use super::routines::RoutinePlanner;
use super::{DUPLICATE_ENTRY, Executor, Reply};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::settle::has_unread_insert_id;
use crate::catalog::StatementCatalog;
use crate::error::{CommitError, RouterError, TRANSACTION_LOST};
use crate::state::{Role, State};
use crate::transaction::Transaction;

/// The most attempts after the first. The last one takes locks with which no other session can get in between.
const REPEATS_MAX: u8 = 2;
/// The errors of an upsert that may only have missed the row which it is to update: a duplicate, and a missing parent.
const OF_A_NEW_ROW: [u16; 2] = [DUPLICATE_ENTRY, 1452];

/// Whether the statement was undone because it may have missed rows.
pub(super) fn has_raced(failure: &Failure) -> bool {
    matches!(
        failure,
        Failure::Answer(
            RouterError::OverShards(
                Refusal::Overtaken | Refusal::RowsMoved(_) | Refusal::CopiesDiffer
            ) | RouterError::Commit(CommitError::Overtaken)
        )
    )
}

/// Where a plain read runs, if it is to see whole transactions.
fn plain_reads(state: &State, transaction: &Transaction) -> Option<PlainReads> {
    let is_checked = !state.common.variables.tears_reads
        && !transaction.allows_dirty_reads(state)
        && transaction.isolation(state) != Isolation::Serializable;
    is_checked.then(|| match state.role() {
        Role::Primary => PlainReads::OfPrimaries,
        Role::Split if state.is_in_transaction() => PlainReads::OfPrimaries,
        _ => PlainReads::OfReplicas,
    })
}

/// The attempts at one statement.
pub struct Attempts<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl Attempts<'_, '_> {
    /// Plans and runs a sharded statement. `is_binary`: it is prepared. The response starts at `sequence`.
    pub async fn run(
        &mut self,
        catalog: StatementCatalog,
        (sql, analysis): (&[u8], &Analysis),
        is_binary: bool,
        sequence: u8,
    ) -> Result<Reply, Failure> {
        if has_unread_insert_id(self.executor.state)
            && !analysis.traits.intersects(Traits::ASKS_BACK)
        {
            let executor = &mut *self.executor;
            Box::pin(RoutinePlanner { executor }.read_insert_id()).await?;
        }
        self.executor.context.names = catalog.names();
        self.executor.context.only_reads = analysis.is_read_only;
        let is_plain = analysis.reads_snapshot && !analysis.traits.intersects(Traits::LOCKING_READ);
        self.executor.context.reads_snapshot = analysis.reads_snapshot;
        self.executor.context.plain_read = is_plain.then(|| analysis.schemas.clone());
        self.executor.context.checked_reads =
            plain_reads(self.executor.state, self.executor.transaction).filter(|_| is_plain);
        let reply = self
            .until_done(catalog, (sql, analysis), is_binary, sequence)
            .await;
        (
            self.executor.context.plain_read,
            self.executor.context.reads_snapshot,
        ) = (None, false);
        self.executor.context.checked_reads = None;
        reply
    }

    async fn until_done(
        &mut self,
        mut catalog: StatementCatalog,
        (sql, analysis): (&[u8], &Analysis),
        is_binary: bool,
        sequence: u8,
    ) -> Result<Reply, Failure> {
        let (mut may_lose_primary, mut conflicts) = (analysis.is_read_only, 0);
        // These cannot be retried: a file can be read only once, and a variable would be assigned twice.
        let runs_once = matches!(analysis.first.kind, Kind::LoadData { .. })
            || analysis.traits.contains(Traits::ASSIGNS_USER_VARIABLE);
        let mut repeats = if runs_once { 0 } else { REPEATS_MAX };
        let restart = self.executor.transaction.restart(self.executor.state);
        let is_alone =
            self.executor.state.is_autocommit() && !self.executor.state.is_in_transaction();
        loop {
            self.begin_attempt((repeats, conflicts), analysis);
            let reply = self
                .executor
                .plan_and_run(&mut catalog, (sql, analysis), is_binary, sequence)
                .await;
            let is_upsert = std::mem::take(&mut self.executor.context.may_be_overtaken);
            let keeps_transaction = std::mem::take(&mut self.executor.context.keeps_transaction);
            // An attempt that could not hold back its rows has given up its other chances.
            repeats = repeats.min(std::mem::take(&mut self.executor.context.repeats));
            self.end_attempt();
            // The client need not wait for the end of a snapshot, but must for that of its locks.
            if matches!(reply, Ok(Reply::EndOfRows(..))) && analysis.is_read_only {
                return reply;
            }
            // End any transaction that the router began for a query; it has nothing to commit. A write ends its own.
            let was_implicit =
                !(keeps_transaction && repeats > 0) && self.executor.close_snapshot().await;
            let error = match &reply {
                Err(Failure::Answer(error)) => error,
                Err(Failure::AnswerAfterPart(error, next)) if *next == sequence => error,
                _ => return reply,
            };
            // Nothing has been read or assigned yet, and the next attempt opens all its snapshots at once.
            if (was_implicit || is_alone)
                && conflicts <= REPEATS_MAX
                && *error == CommitError::SnapshotConflict.into()
            {
                conflicts += 1;
                self.executor.state.resume_timer();
                continue;
            }
            let has_lost_deadlock = self
                .rolls_back_after_deadlock(error, repeats > 0 && restart.is_some())
                .await;
            if repeats > 0
                && self.executor.state.broken.is_none()
                && (reply.as_ref().is_err_and(has_raced)
                    || is_upsert && OF_A_NEW_ROW.contains(&error.code()))
            {
                repeats -= 1;
            } else if let Some(restart) = restart
                .as_ref()
                .filter(|_| has_lost_deadlock && repeats > 0)
            {
                // It was the first of its transaction. Its steps take their locks in another order than one server would.
                let (worker, state) = (self.executor.worker, &mut *self.executor.state);
                let transaction = &mut *self.executor.transaction;
                Box::pin(transaction.begin_again(worker, state, restart)).await?;
                repeats -= 1;
            } else if !(was_implicit
                && error.code() == TRANSACTION_LOST
                && std::mem::take(&mut may_lose_primary))
            {
                return reply;
            }
            self.executor.state.resume_timer();
        }
    }

    fn begin_attempt(&mut self, (repeats, conflicts): (u8, u8), analysis: &Analysis) {
        self.executor.transaction.may_repeat = conflicts == 0;
        self.executor.transaction.may_excuse = conflicts < REPEATS_MAX;
        self.executor.context.repeats = repeats;
        if !analysis.is_read_only
            && self
                .executor
                .transaction
                .is_below_repeatable_read(self.executor.state)
        {
            self.executor
                .context
                .watches
                .get_or_insert_default()
                .holds_counters = repeats == 0;
        }
    }

    fn end_attempt(&mut self) {
        self.executor.transaction.may_repeat = false;
        self.executor.transaction.may_excuse = false;
        self.executor.context.new_ids = None;
        self.executor.context.relies_on_gaps = false;
        if let Some(mut watches) = self.executor.context.watches.take() {
            watches.end(self.executor.worker);
        }
    }

    /// Returns whether the statement has lost a deadlock, and then leaves nothing of its transaction. No server has rolled
    /// that back if the victim was one of the router's own connections. Unless the statement `may_repeat`, a victim of
    /// the coordinator is left to the session, which tells the client.
    async fn rolls_back_after_deadlock(&mut self, error: &RouterError, may_repeat: bool) -> bool {
        let Executor {
            worker,
            state,
            transaction,
            ..
        } = self.executor;
        let is_chosen =
            may_repeat && error.code() == QUERY_INTERRUPTED && state.process.report_deadlock();
        if is_chosen {
            state.process.take_reported_deadlock();
            worker.metrics.deadlocks.inc();
        }
        let has_lost = is_chosen || error.code() == LOCK_DEADLOCK;
        if has_lost {
            Box::pin(transaction.roll_back_victim(worker, state)).await;
        }
        has_lost
    }
}
