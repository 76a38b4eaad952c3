//! Runs the two phases of an atomic commit. `vt_agent_core::atomic_commit` defines the steps, and what a failure means.
//! If this router leaves a branch prepared, the agent of that primary ends it.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use vt_agent_core::atomic_commit::{Action, CLEANING_MS, FailureOutcome, Round, after_failure};
use vt_proto::atomic_commit::{CommitId, Xid};
use vt_proto::ids::ReplicaSetName;
use vt_sql::Traits;
use vt_wire::ServerStatus;
use vt_wire::error_code::ErrorCode;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::branches::{commit_alone, end, literal, run_step, step};
use super::commit::can_commit;
use super::notes::Marking;
use super::together::finish;
use super::{Transaction, first_name};
use crate::backend::own_account::{OwnAccount, WITHOUT_INTERNAL_TABLE};
use crate::backend::{Failure, Request, Target, Worker, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::observe::metrics::CommitOutcome;
use crate::state::{State, Xa};

/// MySQL's XAER_NOTA: another connection has committed or rolled back the branch, or is doing so.
const UNKNOWN_XID: ErrorCode = 1397;
/// How long to wait for the row that proves an XA branch committed, while another connection is committing it.
const RECEIPT_WAIT_SECONDS: &str = "5";

/// The plan of one two-phase commit: its id, its rounds of steps, and the replica sets that prepare a branch.
pub(super) struct Plan {
    pub id: CommitId,
    pub rounds: Vec<Round>,
    pub prepared_at: Vec<ReplicaSetName>,
    pub marking: Marking,
}

impl Transaction {
    /// Commits in two phases. `request` is a COMMIT. All `others` are in the transaction; none is a side connection.
    pub(super) async fn commit_in_two_phases(
        &mut self,
        worker: &Worker,
        own: &mut State,
        (plan, request): (Plan, &mut Request),
        answer: &mut Vec<u8>,
    ) -> Result<Summary, RouterError> {
        let (first, mut decided) = (first_name(own), Summary::default());
        let began = Instant::now();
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
                FailureOutcome::Committed => {
                    worker.metrics.count_commit(CommitOutcome::unknown);
                    self.release_others(worker);
                    // If the statement was COMMIT AND CHAIN, roll back the new transaction that it began.
                    if own.is_in_transaction() {
                        self.roll_back_first(worker, own).await;
                    }
                    let may_be_deleted = began.elapsed().as_millis() >= u128::from(CLEANING_MS);
                    return Err(match error {
                        RouterError::PartlyCommitted { .. } if may_be_deleted => {
                            CommitError::Unproven(first).into()
                        }
                        other => other,
                    });
                }
                FailureOutcome::RolledBack => {
                    worker.metrics.count_commit(CommitOutcome::rolled_back);
                    self.roll_back_branches(worker, own).await;
                    return Err(match error {
                        lost @ RouterError::TransactionLost { .. } => lost,
                        other => CommitError::RolledBack(other.to_string()).into(),
                    });
                }
                FailureOutcome::Unknown => {
                    worker.metrics.count_commit(CommitOutcome::unknown);
                    tracing::warn!(id = %plan.id, %error, "the outcome of an atomic commit is unknown; the agents will end its branches");
                    self.release_others(worker);
                    // Roll back the first participant: if its transaction is still open, agents wait for its decision
                    // row.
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

    /// Runs all steps of one round of a two-phase commit. Returns the first failure, unless a later one is worse.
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
                    let mut failure = failure.borrow_mut();
                    if failure.is_none() || matches!(error, RouterError::PartlyCommitted { .. }) {
                        *failure = Some((action, error));
                    }
                }
            }))
        });
        finish(steps.collect(), false).await;
        failure.into_inner()
    }

    /// Rolls back explicitly, as a prepared branch outlives its connection. If that fails, the branch's agent retries.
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

    /// Rolls back on the session's own connection, which keeps its variables and locks.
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
        (Action::LockGate, _) => run_step(worker, state, &plan.marking.lock).await.map(drop),
        (Action::WriteDecision, _) => {
            write_marked(
                worker,
                state,
                plan,
                &plan.id.insert_decision(&plan.prepared_at),
            )
            .await?;
            // Fail if no transaction is open: the decision row was then committed too early to prepare any branch.
            state.is_in_transaction().then_some(()).ok_or(lost)
        }
        (Action::End | Action::EndWithReceipt, xid) => {
            if let Some(xid) = xid.filter(|_| action == Action::EndWithReceipt) {
                write_marked(worker, state, plan, &xid.insert_receipt()).await?;
            }
            can_commit(worker, state, false)
                .await
                .then_some(())
                .ok_or(lost)
        }
        (Action::Prepare, Some(xid)) => prepare(worker, state, &xid).await,
        (Action::Finish, Some(xid)) if state.pins.xa == Xa::Prepared => {
            commit_prepared(worker, state, &xid).await
        }
        // This participant has only read, so its failure does not affect the transaction.
        (Action::Finish, _) => commit_alone(worker, state).await.or(Ok(())),
        (Action::Prepare | Action::Decide, _) => Err(lost),
    }
}

/// Writes a decision or receipt, with the mark by which readers tell whether their snapshots of two writers both have it.
async fn write_marked(
    worker: &Worker,
    state: &mut State,
    plan: &Plan,
    sql: &str,
) -> Result<(), RouterError> {
    let mut request = step(sql, state)?;
    let own = state.lease.as_ref().map(|it| &it.place.replica_set);
    let mark = own.and_then(|it| plan.marking.statement_at(it));
    let marked = mark.map(|it| request.put_after(it));
    let written = internal::run(worker, state, &mut request).await;
    written.map_err(internal::error_of)?;
    match marked.map(|mut it| it.try_recv().unwrap_or(Err(RouterError::Interrupted))) {
        Some(Err(error)) if !WITHOUT_INTERNAL_TABLE.contains(&error.code()) => Err(error),
        _ => Ok(()),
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

/// Sends XA COMMIT or XA ROLLBACK on the connection that prepared the branch. The server need not be checked: a primary
/// with a prepared transaction ends all sessions before it stops accepting writes.
async fn end_prepared(worker: &Worker, state: &mut State, verb: &str) -> Result<(), Failure> {
    let xid = state.xid().map(literal).unwrap_or_default();
    let mut request = step(&format!("XA {verb} {xid}"), state)?;
    request.traits = Traits::XA_OVER;
    // After XA PREPARE the server reports no transaction. Pretend there is one, or this statement would wait for a
    // switchover that is itself waiting for this branch.
    state.status = state.status.with(ServerStatus::IN_TRANSACTION);
    let done = internal::run(worker, state, &mut request).await;
    state.status = state.status.without(ServerStatus::IN_TRANSACTION);
    done.map(drop)
}

/// Commits a prepared branch, on a new primary if necessary, so that the client's next statement finds its rows.
/// Succeeds only if the branch is known to be committed.
async fn commit_prepared(worker: &Worker, state: &mut State, xid: &Xid) -> Result<(), RouterError> {
    let (name, target) = (first_name(state), state.lease_target());
    let mut done = end_prepared(worker, state, "COMMIT").await;
    let is_over = |done: &Result<(), Failure>| match done {
        Err(Failure::Answer(error)) => error.code() == UNKNOWN_XID,
        other => other.is_ok(),
    };
    if !is_over(&done) && target.is_some() {
        settle::release(worker, state);
        *state = state.fork();
        let sql = format!("XA COMMIT {}", literal(xid));
        done = internal::run_at(worker, state, sql.as_bytes(), target.clone())
            .await
            .map(drop);
    }
    let is_committed = if done.is_err() && is_over(&done) {
        Box::pin(has_receipt(worker, state, xid, target)).await
    } else {
        done.map(|()| true).map_err(internal::error_of)
    };
    match is_committed {
        Ok(true) => Ok(()),
        Ok(false) => {
            tracing::error!(%xid, replica_set = name, "a branch of a committed transaction is gone, and nothing shows that it was committed");
            Err(RouterError::PartlyCommitted {
                committed: xid.decider.to_string(),
                failed: format!(
                    "{name} (its prepared part is gone, probably by XA ROLLBACK or `vtctl xa`)"
                ),
            })
        }
        Err(error) => {
            tracing::warn!(%xid, %error, "a replica set did not confirm its part of an atomic commit; its agent will commit it");
            Err(CommitError::Unknown(name).into())
        }
    }
}

/// Whether the row that proves an XA branch committed exists. Uses the router's account: users cannot read the table.
async fn has_receipt(
    worker: &Worker,
    branch: &State,
    xid: &Xid,
    target: Option<Target>,
) -> Result<bool, RouterError> {
    let (process, side) = (&branch.process, worker.side());
    let mut state = OwnAccount { worker, process }.session();
    let limit = (
        "innodb_lock_wait_timeout".into(),
        RECEIPT_WAIT_SECONDS.into(),
    );
    state.common.settings = Rc::new([limit].into());
    let answer = internal::run_at(side, &mut state, xid.select_receipt().as_bytes(), target).await;
    settle::release(side, &mut state);
    let answer = answer.map_err(internal::error_of)?;
    Ok(!TextResult::parse(&answer, state.shared_capabilities())?
        .rows
        .is_empty())
}
