//! Consistent lookups over several replica sets. Their tables are read and written on legs of their own, which commit ahead of the client's
//! transaction; what leads to deleted rows goes after it. The planner's `consistent` says why that is enough.

use vt_planner::sharding::{Entries, Refusal, Route};

use super::Session;
use super::legs::control;
use crate::router::error::RouterError;
use crate::router::executor::{Failure, settle};

/// Without locks on gaps: two that look for new values would deadlock when they insert them.
pub(super) const BEGINNING: [&[u8]; 2] = [
    b"SET TRANSACTION ISOLATION LEVEL READ COMMITTED",
    b"START TRANSACTION",
];

impl Session {
    /// Whatever `work` sends within a transaction runs on the legs of lookups.
    pub(super) async fn ahead<T>(&mut self, work: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.legs.is_ahead, true);
        let done = work(self).await;
        self.legs.is_ahead = before;
        done
    }

    /// Commits the legs of lookups. If one fails, the client's transaction is rolled back.
    pub(super) async fn commit_ahead(&mut self) -> Result<(), RouterError> {
        while let Some(index) = self.legs.others.iter().position(|it| it.is_ahead) {
            self.legs.last = None;
            let mut leg = self.legs.others.remove(index);
            let done = match leg.state.is_in_transaction() {
                true => control(&self.worker, &mut leg.state, b"COMMIT", &mut Vec::new()).await,
                false => Ok(()),
            };
            settle::release(&self.worker, &mut leg.state);
            let Err(error) = done else {
                continue;
            };
            self.stop_interrupts();
            self.release_legs();
            // Should that fail as well, the connection is gone, and with it the transaction.
            let _ = self.control("ROLLBACK").await;
            return Err(match error {
                // Whatever became of the lookups, no row is committed.
                RouterError::OutcomeUnknown { .. } | RouterError::TransactionUnknown { .. } => {
                    let replica_set = leg.replica_set.to_string();
                    RouterError::TransactionLost { replica_set }
                }
                error => error,
            });
        }
        Ok(())
    }

    /// After a commit: deletes what led to the rows that are gone. The client hears of no failure, for what stays does no harm.
    pub(super) async fn tidy_lookups(&mut self) {
        let Some(mut leftovers) = self.legs.leftovers.take() else {
            return;
        };
        if self.state.is_in_transaction() {
            // The text that committed has begun the next one.
            leftovers.commit();
            self.legs.leftovers = Some(leftovers);
            return;
        }
        for entries in leftovers.into_entries() {
            self.legs.has_own = true;
            let done = Box::pin(self.delete_orphans(&entries)).await;
            self.end_own(done.is_err()).await;
            if let Err(Failure::Answer(error)) = done {
                let (vindex, code) = (&entries.vindex, error.code());
                tracing::debug!(vindex, code, "rows of a lookup stay that lead to nothing");
            }
        }
    }

    async fn delete_orphans(&mut self, entries: &Entries) -> Result<(), Failure> {
        let named = [entries.keyspace().to_owned()];
        let confused = RouterError::OverShards(Refusal::Confused);
        let mut seen = self.seen_named(&named, true).ok_or(confused)?;
        self.begin_at(self.legs.aimed.clone().as_ref()).await?;
        let (options, modes) = (self.state.lex, self.state.modes());
        let plan = self.converse(&mut seen, true, |seen, answers| {
            entries.tidy(&options, modes, seen, answers)
        });
        let Route::Steps(steps) = plan.await?.route else {
            return Err(RouterError::OverShards(Refusal::Confused).into());
        };
        let steps = steps.iter().map(|it| self.step(it, &[]));
        let steps: Vec<_> = steps.collect::<Result<_, _>>()?;
        self.each_alone(&steps).await.map(drop)
    }
}
