//! Undoes a failed write in an open transaction, by a savepoint of the router's own.

use vt_interpreter::Changes;
use vt_wire::error_code::LOCK_DEADLOCK;

use super::Executor;
use crate::backend::{Failure, Savepoint};

/// The savepoint to roll back to when a statement fails in one of its shards.
const SAVEPOINT: &str = "`vitrail statement`";

/// Runs writes that take effect whole or not at all.
pub(super) struct Undo<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl<'a> Undo<'_, 'a> {
    /// Runs a statement's `write` in the open transaction, and undoes it if it fails.
    pub async fn statement(
        mut self,
        write: impl AsyncFnOnce(&mut Executor<'a>) -> Result<Changes, Failure>,
    ) -> Result<Changes, Failure> {
        let done = self.after_savepoint(SAVEPOINT, write).await;
        self.executor
            .transaction
            .after_statement(self.executor.state);
        done
    }

    /// Runs the `write` of one row of a statement that goes on if it fails. `depth` tells nested rows apart.
    pub async fn row(
        mut self,
        depth: u8,
        write: impl AsyncFnOnce(&mut Executor<'a>) -> Result<Changes, Failure>,
    ) -> Result<Changes, Failure> {
        let done = self
            .after_savepoint(&format!("`vitrail row {depth}`"), write)
            .await;
        self.executor.state.resume_timer();
        done
    }

    /// Rolls back to a savepoint of this name if `write` fails. If the transaction does not survive, the error says that
    /// instead, so that no caller goes on without it.
    async fn after_savepoint(
        &mut self,
        name: &str,
        write: impl AsyncFnOnce(&mut Executor<'a>) -> Result<Changes, Failure>,
    ) -> Result<Changes, Failure> {
        let this = &mut *self.executor;
        (this.transaction.before_savepoint(this.worker, this.state)).await?;
        // This replaces the previous savepoint of that name, so none ever needs to be released.
        send(
            this,
            format!("SAVEPOINT {name}"),
            Savepoint::BeforeStatement,
        )
        .await?;
        let before = this.transaction.before_statement();
        let done = write(this).await;
        if let Err(failure) = &done {
            this.state.stop_interrupts();
            let is_deadlock =
                matches!(failure, Failure::Answer(error) if error.code() == LOCK_DEADLOCK);
            if !is_deadlock && this.state.is_in_transaction() {
                let undone = send(this, format!("ROLLBACK TO {name}"), Savepoint::RollBack).await;
                this.transaction
                    .after_undo(this.worker, this.state, before, undone.is_ok());
            }
        }
        match (done, this.state.broken_error()) {
            (Err(Failure::Answer(_)), Some(lost)) => Err(lost.into()),
            (done, _) => done,
        }
    }
}

/// Sends a statement about a savepoint to the servers of the transaction.
async fn send(executor: &mut Executor<'_>, sql: String, what: Savepoint) -> Result<(), Failure> {
    let statement = executor.here(sql);
    if what == Savepoint::BeforeStatement {
        executor.require_with_next(&statement).await?;
    } else {
        executor.require(&statement).await?;
    }
    let Executor {
        worker,
        state,
        transaction,
        ..
    } = executor;
    Ok(transaction
        .spread_savepoint(worker, state, &statement.sql, what)
        .await?)
}
