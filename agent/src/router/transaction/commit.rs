//! Commits a transaction over several replica sets. All participants are checked first. Lookups commit next, so that no
//! row is ever without its lookup row. The others then commit in the order in which they joined: only a failure between
//! those commits leaves a partly committed transaction.

use vt_planner::Traits;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::{Transaction, first_name};
use crate::router::backend::sink::Sink;
use crate::router::backend::xa::IS_CLOSED;
use crate::router::backend::{Failure, Request, Worker, internal, settle};
use crate::router::error::RouterError;
use crate::router::state::{Broken, State};

/// Who has sent the statement that commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Committer {
    Client,
    Router,
}

impl Transaction {
    /// Commits at all participants. `request` is COMMIT, or a statement that may commit implicitly. The session's own connection runs it,
    /// and its answer goes into `answer`. Also returns whether the transaction is committed.
    pub async fn commit(
        &mut self,
        worker: &Worker,
        own: &mut State,
        (request, committer): (&mut Request, Committer),
        answer: &mut Vec<u8>,
    ) -> Result<(Summary, bool), Failure> {
        if let Err(error) = self.check_participants(worker, own).await {
            if committer == Committer::Client && request.ends_transaction.is_some() {
                // The client's COMMIT ends the transaction, and with it the error.
                own.broken = None;
            }
            return Err(error.into());
        }
        self.commit_lookups(worker, own).await?;
        let first = first_name(own);
        let summary = match self.run_first(worker, own, request, answer).await {
            Ok(summary) => summary,
            Err(failure) => return Err(self.after_failed_commit(worker, own, first, failure)),
        };
        if !request.traits.intersects(Traits::IMPLICIT_COMMIT) {
            if request.ends_transaction.is_some() && summary.error.is_some() {
                self.release_others(worker);
                return Ok((summary, false));
            }
            // SET autocommit commits only when it switches autocommit on.
            if request.ends_transaction.is_none() && own.is_in_transaction() {
                return Ok((summary, false));
            }
        }
        self.commit_others(worker, own, first).await?;
        Ok((summary, true))
    }

    /// Runs the client's ROLLBACK, and rolls the other participants back whatever becomes of it.
    pub async fn roll_back(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<Summary, Failure> {
        let result = self.run_first(worker, own, request, answer).await;
        self.release_others(worker);
        result
    }

    /// Runs a request on the session's own connection. The others stay out of it until its outcome is known.
    async fn run_first(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<Summary, Failure> {
        self.last = None;
        let others = std::mem::take(&mut self.others);
        let result = self
            .run(worker, own, &mut Sink::Kept(answer), request)
            .await;
        self.others = others;
        result
    }

    /// Rolls everything back if one of the other participants has lost its part, or would refuse to commit it.
    async fn check_participants(
        &mut self,
        worker: &Worker,
        own: &mut State,
    ) -> Result<(), RouterError> {
        for participant in &mut self.others {
            let state = &mut participant.state;
            if !state.is_in_transaction() || can_commit(worker, state).await {
                continue;
            }
            let replica_set = participant.replica_set.to_string();
            let lost = RouterError::TransactionLost {
                replica_set: replica_set.clone(),
            };
            self.abort(worker, own, Broken::Replaced { replica_set });
            return Err(lost);
        }
        Ok(())
    }

    /// If one of them fails, the client's transaction is rolled back.
    async fn commit_lookups(
        &mut self,
        worker: &Worker,
        own: &mut State,
    ) -> Result<(), RouterError> {
        while let Some(index) = self.others.iter().position(|it| it.is_side_connection) {
            self.last = None;
            let mut participant = self.others.remove(index);
            let state = &mut participant.state;
            let done = match state.is_in_transaction() {
                true => internal::run_here(worker, state, b"COMMIT").await.map(drop),
                false => Ok(()),
            };
            settle::release(worker, state);
            let Err(error) = done else {
                continue;
            };
            own.stop_interrupts();
            self.release_others(worker);
            if let Ok(mut request) = internal::request(b"ROLLBACK", own) {
                request.target = own.lease_target();
                // If this fails too, the connection is gone, and the transaction with it.
                let _ = self
                    .roll_back(worker, own, &mut request, &mut Vec::new())
                    .await;
            }
            return Err(match error {
                // Whatever became of the lookups, none of the client's rows is committed.
                RouterError::OutcomeUnknown { .. } | RouterError::TransactionUnknown { .. } => {
                    let replica_set = participant.replica_set.to_string();
                    RouterError::TransactionLost { replica_set }
                }
                error => error,
            });
        }
        Ok(())
    }

    /// After the replica set `first` has committed. Those behind a failure are rolled back.
    async fn commit_others(
        &mut self,
        worker: &Worker,
        own: &State,
        first: String,
    ) -> Result<(), RouterError> {
        let mut committed = vec![first];
        let mut failed = Vec::new();
        for mut participant in std::mem::take(&mut self.others) {
            let (name, state) = (participant.replica_set, &mut participant.state);
            if !failed.is_empty() || !state.is_in_transaction() {
                failed.extend(state.is_in_transaction().then(|| name.to_string()));
                settle::release(worker, state);
                continue;
            }
            own.stop_interrupts();
            match internal::run_here(worker, state, b"COMMIT").await {
                Ok(_) => committed.push(name.to_string()),
                Err(reason) => failed.push(format!("{name} ({reason})")),
            }
        }
        self.last = None;
        if failed.is_empty() {
            return Ok(());
        }
        let failed = failed.join(", ");
        tracing::warn!(
            user = %own.user,
            ?committed,
            %failed,
            "a transaction over several replica sets was only partly committed"
        );
        Err(RouterError::PartlyCommitted {
            committed: committed.join(", "),
            failed,
        })
    }

    /// The first COMMIT has failed: rolls the others back. If it may have succeeded all the same, the client must hear that they did not.
    fn after_failed_commit(
        &mut self,
        worker: &Worker,
        own: &State,
        first: String,
        failure: Failure,
    ) -> Failure {
        let open = self.others.iter().filter(|it| it.state.is_in_transaction());
        let others: Vec<_> = open.map(|it| it.replica_set.to_string()).collect();
        self.release_others(worker);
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
            user = %own.user,
            unknown = %first,
            rolled_back = ?others,
            "a transaction over several replica sets may be only partly committed"
        );
        let others = others.join(", ");
        RouterError::FirstCommitUnknown { first, others }.into()
    }
}

/// It asks the server too: a router's routing may be old, and a connection may have broken unnoticed.
async fn can_commit(worker: &Worker, state: &mut State) -> bool {
    // A primary that was replaced may still answer, but gets no acknowledgement for a commit.
    let lease = state.lease.as_ref();
    if lease
        .is_some_and(|it| it.place.is_primary() && it.place.is_replaced(&worker.topology.load()))
    {
        return false;
    }
    let Ok(answer) = internal::run_here(worker, state, IS_CLOSED).await else {
        return false;
    };
    let is_at_replica = state
        .lease
        .as_ref()
        .is_some_and(|it| !it.place.is_primary());
    let closed = TextResult::parse(&answer, state.shared_capabilities());
    state.is_in_transaction() && (is_at_replica || closed.is_ok_and(|it| it.rows.is_empty()))
}
