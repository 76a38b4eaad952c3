//! Makes a multi-step write atomic, with a transaction that the router starts or a savepoint in the client's
//! transaction.

use std::rc::Rc;
use std::time::SystemTime;

use vt_interpreter::{Changes, run_steps};
use vt_planner::sharding::{NewIds, Plan, StepKind, WriteStep};

use super::Executor;
use super::attempts::has_raced;
use super::moves::Watcher;
use super::undo::Undo;
use crate::backend::{Failure, Target};
use crate::error::RouterError;
use crate::pool::settings::CLOCK;
use crate::transaction::ROLLBACK;

/// How many times a transaction that the router started is tried, if it is lost with its primary.
const ATTEMPTS: usize = 2;

impl Executor<'_> {
    pub(super) async fn run_write(&mut self, plan: Plan) -> Result<Changes, Failure> {
        let steps = plan.route.into_steps()?;
        let is_single = matches!(
            &steps[..],
            [] | [WriteStep {
                what: StepKind::Part(_),
                ..
            }]
        );
        let run = async |this: &mut Self| this.run_atomically(&steps, plan.new_ids.as_ref()).await;
        let mut lifted: Vec<(&[u8], &[u8])> = Vec::new();
        // MySQL's own cascades ignore `max_join_size`.
        let cascades = |it: &WriteStep| matches!(it.what, StepKind::Cascade(_));
        if steps.iter().any(cascades) && self.state.setting(b"max_join_size").is_some() {
            lifted.push((b"sql_big_selects", b"ON"));
        }
        if plan.is_safe_update {
            lifted.push((b"sql_safe_updates", b"OFF"));
        }
        let write = async |this: &mut Self| {
            if lifted.is_empty() {
                run(this).await
            } else {
                Box::pin(this.with_settings(&lifted, run)).await
            }
        };
        let mut changes = if plan.reads_clock && !is_single {
            self.at_one_time(write).await
        } else {
            write(self).await
        }?;
        if changes.last_insert_id != 0 && changes.first_number.is_none() {
            changes.last_insert_id = plan.last_row_id.unwrap_or(changes.last_insert_id);
        }
        Ok(changes)
    }

    /// Gives all statements of `write` the same NOW(): that of the router's clock, unless the session has set one.
    pub(super) async fn at_one_time<T>(&mut self, write: impl AsyncFnOnce(&mut Self) -> T) -> T {
        if self.state.setting(CLOCK).is_some() {
            return write(self).await;
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let now = format!("{}.{:06}", now.as_secs(), now.subsec_micros());
        self.with_settings(&[(CLOCK, now.as_bytes())], write).await
    }

    /// Gives session variables other values for all statements of `write`.
    pub(super) async fn with_settings<T>(
        &mut self,
        settings: &[(&[u8], &[u8])],
        write: impl AsyncFnOnce(&mut Self) -> T,
    ) -> T {
        let before = Rc::clone(&self.state.common.settings);
        let settings = settings.iter().map(|it| (it.0.to_vec(), it.1.to_vec()));
        Rc::make_mut(&mut self.state.common.settings).extend(settings);
        // Drop the cached server choice: only then does a pinned connection receive the new settings.
        self.state.forget_places();
        let done = write(self).await;
        self.state.common.settings = before;
        self.state.forget_places();
        done
    }

    async fn run_atomically(
        &mut self,
        steps: &[WriteStep],
        new_ids: Option<&NewIds>,
    ) -> Result<Changes, Failure> {
        let first = match steps.first().map(|it| &it.what) {
            Some(StepKind::Part(part)) => Some(self.target_of(part)?),
            _ => None,
        };
        // If planning began the transaction, the steps depend on rows read in it, and cannot be retried.
        let may_repeat = !self.transaction.is_implicit();
        let mut attempt = 1;
        loop {
            let done = match self.begin_implicit(first.as_ref()).await {
                Ok(true) => self.run_and_commit(steps, new_ids).await,
                Ok(false) => run_in_clients_transaction(self, steps, new_ids).await,
                Err(failure) => Err(failure),
            };
            let is_lost = matches!(
                &done,
                Err(Failure::Answer(RouterError::TransactionLost { .. }))
            );
            if self.context.keeps_transaction {
                return done;
            }
            let was_implicit = self.end_implicit(done.is_err()).await;
            if was_implicit && is_lost && may_repeat && attempt < ATTEMPTS {
                attempt += 1;
                continue;
            }
            return self.finish_write(done, was_implicit).await;
        }
    }

    /// Finishes a write: deletes unused lookup rows if it has committed, and sets the insert id to report.
    pub(super) async fn finish_write(
        &mut self,
        done: Result<Changes, Failure>,
        was_implicit: bool,
    ) -> Result<Changes, Failure> {
        if was_implicit && done.is_ok() {
            self.delete_leftovers().await;
        }
        // Mark the connection's ROW_COUNT() as stale: it is now that of COMMIT, not of the client's statement.
        self.state.answered += 1;
        let mut changes = done?;
        if let Some(first) = changes.first_number {
            changes.last_insert_id = first;
            self.state.common.insert_id.change(first);
        }
        Ok(changes)
    }

    /// Begins a transaction for one statement, unless one is open. Returns whether the open one is the router's own.
    pub(super) async fn begin_implicit(&mut self, first: Option<&Target>) -> Result<bool, Failure> {
        if !self.transaction.is_implicit() && !self.state.is_in_transaction() {
            self.begin_at(first).await?;
            // Without autocommit the transaction is the client's, since this statement would have begun it.
            self.transaction.set_implicit(self.state.is_autocommit());
        }
        Ok(self.transaction.is_implicit())
    }

    /// Begins a transaction on the server of the first part, unless the session is pinned to a connection.
    pub(super) async fn begin_at(&mut self, first: Option<&Target>) -> Result<(), Failure> {
        let mut begin = self.here("START TRANSACTION");
        if first.is_some() && !self.state.is_bound() {
            begin.target = first.cloned();
        }
        if self.state.is_autocommit() {
            self.require_with_next(&begin).await
        } else {
            self.require(&begin).await.map(drop)
        }
    }

    /// Ends any transaction that the router started for the statement. Returns whether there was one.
    pub async fn end_implicit(&mut self, has_failed: bool) -> bool {
        if !self.transaction.set_implicit(false) {
            return false;
        }
        if has_failed && self.state.is_in_transaction() {
            self.state.stop_interrupts();
            // If this fails too, the connection is gone, and the transaction with it.
            let _ = self.ask(&self.here(ROLLBACK)).await;
        }
        if has_failed {
            Box::pin(self.transaction.roll_back_others(self.worker, None)).await;
        }
        self.state.broken = None;
        true
    }

    /// Runs the steps and commits. The caller rolls the transaction back if this fails.
    pub(super) async fn run_and_commit(
        &mut self,
        steps: &[WriteStep],
        new_ids: Option<&NewIds>,
    ) -> Result<Changes, Failure> {
        let changes = if self.context.is_watching() {
            // The next attempt keeps the locks of this one, so that no row escapes twice.
            let run = async |this: &mut Self| run_watched(this, steps, new_ids).await;
            let done = Box::pin(Undo { executor: self }.statement(run)).await;
            self.context.keeps_transaction = done.as_ref().is_err_and(has_raced);
            done?
        } else {
            run_watched(self, steps, new_ids).await?
        };
        self.state.stop_interrupts();
        self.commit_silently().await?;
        Ok(changes)
    }
}

async fn run_watched(
    executor: &mut Executor<'_>,
    steps: &[WriteStep],
    new_ids: Option<&NewIds>,
) -> Result<Changes, Failure> {
    let done = run_steps(executor, steps, new_ids).await;
    // A row that was missed may also be the cause of an error, such as that of a missing parent.
    let may_be_wrong = match &done {
        Ok(_) => true,
        Err(Failure::Answer(error)) => error.sql_state().starts_with(b"23"),
        Err(_) => false,
    };
    // The commit that follows at once confirms the locks.
    executor.context.relies_on_gaps &= done.is_err() || !executor.transaction.is_implicit();
    if may_be_wrong {
        Watcher { executor }.check_moves().await?;
    }
    done
}

/// Runs the steps in the client's transaction. If one fails, only this statement is undone.
async fn run_in_clients_transaction(
    executor: &mut Executor<'_>,
    steps: &[WriteStep],
    new_ids: Option<&NewIds>,
) -> Result<Changes, Failure> {
    if steps.len() < 2
        && !executor.context.is_watching()
        && steps
            .iter()
            .all(|it| matches!(it.what, StepKind::Part(_)) && !it.inserts_one && !it.must_insert)
    {
        // No savepoint is needed: MySQL itself rolls back a single statement that fails.
        return run_watched(executor, steps, new_ids).await;
    }
    Undo { executor }
        .statement(async |this| run_watched(this, steps, new_ids).await)
        .await
}
