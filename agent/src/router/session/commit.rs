//! The end of a transaction over several replica sets. All participants are checked first. Then they commit one after the other, in the
//! order in which they were begun, so only a failure between those commits leaves half a transaction.

use vt_planner::Traits;
use vt_wire::result_set::TextResult;

use super::legs::{Leg, control};
use super::{End, Session};
use crate::router::error::RouterError;
use crate::router::executor::sink::Goal;
use crate::router::executor::xa::IS_CLOSED;
use crate::router::executor::{Failure, Request, Worker, settle};
use crate::router::metrics::QueryKind;
use crate::router::state::{Broken, TransactionEnd};

impl Session {
    /// Carries out what ends a transaction that is open at several replica sets: here first, then at the others. The client hears of it when
    /// all are done.
    pub(super) async fn end_on_legs(
        &mut self,
        mut request: Request,
        sequence: u8,
    ) -> Result<(), End> {
        let rolls_back = matches!(
            request.ends_transaction,
            Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain)
        );
        if !rolls_back && let Err(error) = self.check_participants().await {
            if request.ends_transaction.is_some() {
                // COMMIT ends the transaction, and with it the error.
                self.state.broken = None;
            }
            return self.reply_error(&error, sequence).await;
        }
        if !rolls_back && let Err(error) = self.commit_ahead().await {
            return self.reply_error(&error, sequence).await;
        }
        let mut answer = Vec::new();
        let first = self.first_name();
        self.legs.last = None;
        // The others stay out of it until it is known how this one went.
        let others = std::mem::take(&mut self.legs.others);
        let result = self
            .run(
                &mut request,
                QueryKind::transaction,
                Goal::Kept(&mut answer),
            )
            .await;
        self.legs.others = others;
        let summary = match result {
            Ok(summary) => summary,
            Err(Failure::Answer(RouterError::TransactionLost { .. })) if rolls_back => {
                self.release_legs();
                return self.reply_ok(sequence).await;
            }
            Err(failure) => {
                let failure = self.roll_back_others(first, failure);
                return self.answer_failure(failure, sequence).await;
            }
        };
        let fails_first = summary.error.is_some()
            && request.ends_transaction.is_some()
            && !request.traits.intersects(Traits::IMPLICIT_COMMIT);
        // SET autocommit commits only when it switches autocommit on.
        let goes_on = request.ends_transaction.is_none()
            && !request.traits.intersects(Traits::IMPLICIT_COMMIT)
            && self.state.is_in_transaction();
        if rolls_back || fails_first {
            self.release_legs();
        } else if !goes_on {
            if let Err(error) = self.commit_legs(first).await {
                return self.reply_error(&error, sequence).await;
            }
            if summary.error.is_none() && summary.warnings == 0 {
                self.tidy_lookups().await;
            }
        }
        Ok(self.write(&answer).await?)
    }

    /// The replica set where the open transaction began.
    pub(super) fn first_name(&self) -> String {
        let lease = self.state.lease.as_ref();
        lease.map_or_else(
            || "the first".to_owned(),
            |it| it.place.replica_set.to_string(),
        )
    }

    /// Commits everywhere, without a word to the client.
    pub(super) async fn commit_all(&mut self) -> Result<(), Failure> {
        self.check_participants().await?;
        self.commit_ahead().await?;
        let first = self.first_name();
        if let Err(failure) = self.control("COMMIT").await {
            return Err(self.roll_back_others(first, failure));
        }
        Ok(self.commit_legs(first).await?)
    }

    /// Commits what is open at the other replica sets, when the first has committed.
    async fn commit_legs(&mut self, first: String) -> Result<(), RouterError> {
        let mut committed = vec![first];
        let mut failed = Vec::new();
        for mut leg in std::mem::take(&mut self.legs.others) {
            if !failed.is_empty() || !leg.state.is_in_transaction() {
                failed.extend(
                    leg.state
                        .is_in_transaction()
                        .then(|| leg.replica_set.to_string()),
                );
                settle::release(&self.worker, &mut leg.state);
                continue;
            }
            let mut answer = Vec::new();
            self.stop_interrupts();
            match control(&self.worker, &mut leg.state, b"COMMIT", &mut answer).await {
                Ok(()) => committed.push(leg.replica_set.to_string()),
                Err(reason) => failed.push(format!("{} ({reason})", leg.replica_set)),
            }
        }
        self.legs.last = None;
        if failed.is_empty() {
            return Ok(());
        }
        let failed = failed.join(", ");
        tracing::warn!(
            user = %self.state.user,
            ?committed,
            %failed,
            "a transaction over several replica sets is committed in part"
        );
        Err(RouterError::PartlyCommitted {
            committed: committed.join(", "),
            failed,
        })
    }

    /// Rolls the transaction back everywhere if one of the other replica sets has lost its part, or would refuse to commit it.
    async fn check_participants(&mut self) -> Result<(), RouterError> {
        for leg in &mut self.legs.others {
            if !leg.state.is_in_transaction() || can_commit(&self.worker, leg).await {
                continue;
            }
            let replica_set = leg.replica_set.to_string();
            self.release_legs();
            settle::release(&self.worker, &mut self.state);
            let lost = RouterError::TransactionLost {
                replica_set: replica_set.clone(),
            };
            self.state.end_transaction(Broken::Replaced { replica_set });
            return Err(lost);
        }
        Ok(())
    }

    /// The first COMMIT has failed: rolls the others back. If it may have succeeded all the same, the client must hear that they did not.
    fn roll_back_others(&mut self, first: String, failure: Failure) -> Failure {
        let open = self
            .legs
            .others
            .iter()
            .filter(|it| it.state.is_in_transaction());
        let others: Vec<_> = open.map(|it| it.replica_set.to_string()).collect();
        self.release_legs();
        let is_unknown = matches!(
            failure,
            Failure::Answer(
                RouterError::OutcomeUnknown { .. } | RouterError::TransactionUnknown { .. }
            )
        );
        if !is_unknown || others.is_empty() {
            return failure;
        }
        tracing::warn!(
            user = %self.state.user,
            unknown = %first,
            rolled_back = ?others,
            "a transaction over several replica sets may be committed in part"
        );
        let others = others.join(", ");
        RouterError::FirstCommitUnknown { first, others }.into()
    }
}

/// It asks the server, too: a router's routing may be old, and a connection broken without its knowing.
async fn can_commit(worker: &Worker, leg: &mut Leg) -> bool {
    // A primary that was replaced may still answer, and gets no acknowledgement for a commit.
    let lease = leg.state.lease.as_ref();
    if lease
        .is_some_and(|it| it.place.is_primary() && it.place.is_replaced(&worker.topology.load()))
    {
        return false;
    }
    let mut answer = Vec::new();
    if control(worker, &mut leg.state, IS_CLOSED, &mut answer)
        .await
        .is_err()
    {
        return false;
    }
    let is_at_replica = leg
        .state
        .lease
        .as_ref()
        .is_some_and(|it| !it.place.is_primary());
    let closed = TextResult::parse(&answer, leg.state.shared_capabilities());
    leg.state.is_in_transaction() && (is_at_replica || closed.is_ok_and(|it| it.rows.is_empty()))
}
