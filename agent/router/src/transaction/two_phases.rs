//! Runs the two phases of an atomic commit. `vt_agent_core::atomic_commit` says which steps they have, and what a
//! failure means. Whatever this router leaves prepared, the agent of that primary ends.

use std::cell::RefCell;

use vt_agent_core::atomic_commit::{Action, Outcome, Round, after_failure};
use vt_proto::atomic_commit::{CommitId, GATE, SCHEMA, Xid};
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;
use vt_wire::ServerStatus;
use vt_wire::error_code::ErrorCode;
use vt_wire::scanner::Summary;

use super::branches::{commit_alone, end, literal, run_step, step};
use super::commit::can_commit;
use super::parallel::finish;
use super::{Transaction, first_name};
use crate::backend::{Failure, Request, Worker, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::observe::metrics::CommitOutcome;
use crate::state::{State, Xa};

/// MySQL's XAER_NOTA: an agent has ended the branch already.
const UNKNOWN_XID: ErrorCode = 1397;

/// What the rounds of one commit share.
pub(super) struct Plan {
    pub id: CommitId,
    pub rounds: Vec<Round>,
    pub prepared_at: Vec<ReplicaSetName>,
}

impl Transaction {
    /// `request` is a COMMIT. All of `others` are in the transaction, and none is a side connection.
    pub(super) async fn commit_in_two_phases(
        &mut self,
        worker: &Worker,
        own: &mut State,
        (plan, request): (Plan, &mut Request),
        answer: &mut Vec<u8>,
    ) -> Result<Summary, RouterError> {
        let (first, mut decided) = (first_name(own), Summary::default());
        for round in &plan.rounds {
            own.stop_interrupts();
            let failure = match round[..] {
                [(_, Action::Decide)] => {
                    let done = self.decide(worker, own, request, answer).await;
                    let done = done.map(|summary| decided = summary);
                    done.err().map(|error| (Action::Decide, error))
                }
                _ => self.run_round(worker, own, &plan, round).await,
            };
            let Some((action, error)) = failure else {
                continue;
            };
            let may_have_run = !matches!(error, RouterError::TransactionLost { .. });
            match after_failure(action, may_have_run) {
                Outcome::Committed => {
                    tracing::warn!(id = %plan.id, %error, "a replica set did not confirm its part of an atomic commit; its agent will commit it");
                }
                Outcome::RolledBack => {
                    worker.metrics.count_commit(CommitOutcome::rolled_back);
                    self.roll_back_branches(worker, own).await;
                    return Err(match error {
                        lost @ RouterError::TransactionLost { .. } => lost,
                        other => CommitError::RolledBack(other.to_string()).into(),
                    });
                }
                Outcome::Unknown => {
                    worker.metrics.count_commit(CommitOutcome::unknown);
                    tracing::warn!(id = %plan.id, %error, "the outcome of an atomic commit is unknown; the agents will end its branches");
                    self.release_others(worker);
                    // After an error its transaction may be open, and the agents would wait for its row.
                    self.roll_back_first(worker, own).await;
                    return Err(CommitError::Unknown(first).into());
                }
            }
        }
        worker.metrics.count_commit(CommitOutcome::committed);
        for mut participant in self.others.drain(..) {
            settle::release(worker, &mut participant.state);
        }
        Ok(decided)
    }

    async fn decide(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<Summary, RouterError> {
        let done = self.run_first(worker, own, request, answer).await;
        let summary = done.map_err(internal::error_of)?;
        match summary.error {
            Some(code) => Err(internal::server_error(answer, code)),
            None => Ok(summary),
        }
    }

    /// Runs every step to its end, and returns the first failure.
    async fn run_round(
        &mut self,
        worker: &Worker,
        own: &mut State,
        plan: &Plan,
        round: &Round,
    ) -> Option<(Action, RouterError)> {
        let failure = RefCell::new(None);
        let others = self.others.iter_mut().map(|it| &mut it.state);
        let states = [own].into_iter().chain(others).enumerate();
        let steps = states.filter_map(|(index, state)| {
            let (action, failure) = (round.iter().find(|it| it.0 == index)?.1, &failure);
            Some(Box::pin(async move {
                if let Err(error) = act(worker, state, plan, action).await {
                    failure.borrow_mut().get_or_insert((action, error));
                }
            }))
        });
        finish(steps.collect(), false).await;
        failure.into_inner()
    }

    /// A prepared branch outlives its connection. If its rollback fails too, its agent repeats it.
    async fn roll_back_branches(&mut self, worker: &Worker, own: &mut State) {
        own.stop_interrupts();
        self.roll_back_first(worker, own).await;
        let prepared = self
            .others
            .iter_mut()
            .filter(|it| it.state.pins.xa == Xa::Prepared);
        let rollbacks = prepared.map(|it| {
            Box::pin(async move { drop(end_prepared(worker, &mut it.state, "ROLLBACK").await) })
        });
        finish(rollbacks.collect(), false).await;
        self.release_others(worker);
    }

    /// The session keeps its connection, and so its variables and locks.
    pub(super) async fn roll_back_first(&mut self, worker: &Worker, own: &mut State) {
        let done = run_step(worker, own, "ROLLBACK AND NO CHAIN NO RELEASE").await;
        if done.is_err() {
            settle::release(worker, own);
            own.status = own.status.without(ServerStatus::IN_TRANSACTION);
        }
    }
}

async fn act(
    worker: &Worker,
    state: &mut State,
    plan: &Plan,
    action: Action,
) -> Result<(), RouterError> {
    let lost = RouterError::TransactionLost {
        replica_set: first_name(state),
    };
    match (action, state.xid().cloned()) {
        (Action::LockGate, _) => {
            let sql = format!("SELECT 1 FROM {SCHEMA}.{GATE} WHERE id = 1 LIMIT 1 FOR SHARE");
            run_step(worker, state, &sql).await.map(drop)
        }
        (Action::WriteDecision, _) => {
            run_step(worker, state, &plan.id.insert_decision(&plan.prepared_at)).await?;
            // Otherwise the row is committed already, and nothing may be prepared.
            state.is_in_transaction().then_some(()).ok_or(lost)
        }
        (Action::End, _) => can_commit(worker, state, false)
            .await
            .then_some(())
            .ok_or(lost),
        (Action::Prepare, Some(xid)) => prepare(worker, state, &xid).await,
        (Action::Finish, Some(xid)) if state.pins.xa == Xa::Prepared => {
            commit_prepared(worker, state, &xid).await
        }
        (Action::Finish, _) => commit_alone(worker, state).await,
        (Action::Prepare | Action::Decide, _) => Err(lost),
    }
}

async fn prepare(worker: &Worker, state: &mut State, xid: &Xid) -> Result<(), RouterError> {
    end(worker, state).await?;
    let mut request = step(&format!("XA PREPARE {}", literal(xid)), state)?;
    // The connection stays with the participant, and is closed rather than reset if the branch stays prepared.
    (request.traits, state.pins.xa) = (Traits::XA_PREPARED, Xa::Open);
    let done = internal::run(worker, state, &mut request).await;
    done.map(drop).map_err(internal::error_of)
}

/// On the connection that prepared the branch. That needs no check whether the server is open: a primary that has a
/// prepared transaction ends all sessions before it closes.
async fn end_prepared(worker: &Worker, state: &mut State, verb: &str) -> Result<(), Failure> {
    let xid = state.xid().map(literal).unwrap_or_default();
    let mut request = step(&format!("XA {verb} {xid}"), state)?;
    request.traits = Traits::XA_OVER;
    // The server has detached the branch. Outside a transaction the statement would be held during a switchover, which
    // itself waits for this branch.
    state.status = state.status.with(ServerStatus::IN_TRANSACTION);
    let done = internal::run(worker, state, &mut request).await;
    state.status = state.status.without(ServerStatus::IN_TRANSACTION);
    done.map(drop)
}

/// Follows the branch to a new primary, so that the client's next statement finds its rows.
async fn commit_prepared(worker: &Worker, state: &mut State, xid: &Xid) -> Result<(), RouterError> {
    let target = state.lease_target();
    let mut done = end_prepared(worker, state, "COMMIT").await;
    let is_over = |done: &Result<(), Failure>| match done {
        Err(Failure::Answer(error)) => error.code() == UNKNOWN_XID,
        other => other.is_ok(),
    };
    if !is_over(&done) && target.is_some() {
        settle::release(worker, state);
        *state = state.fork();
        let sql = format!("XA COMMIT {}", literal(xid));
        done = internal::run_at(worker, state, sql.as_bytes(), target)
            .await
            .map(drop);
    }
    match is_over(&done) {
        true => Ok(()),
        false => done.map_err(internal::error_of),
    }
}
