//! Commits a transaction over several replica sets. Lookups commit first, so that no row is ever without its lookup row.
//! The participants then commit in two phases if they can and must. Otherwise they commit in the order in which they
//! joined, and a failure between two that have written leaves a partly committed transaction.

use std::cell::RefCell;

use vt_agent_core::atomic_commit::{Participant as Member, Protocol, protocol};
use vt_sql::{Kind, Scope, Traits, classify, unquote};
use vt_wire::error_code::SYNTAX_ERROR;
use vt_wire::scanner::Summary;

use super::branches::{commit_alone, end, rows_of_step, step};
use super::notes::Marking;
use super::together::finish;
use super::two_phases::Plan;
use super::{COMMIT, ROLLBACK, Transaction, first_name};
use crate::backend::sink::Sink;
use crate::backend::xa::IS_CLOSED;
use crate::backend::{Failure, Request, Worker, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::state::{Broken, State, TransactionEnd};

/// Who issued the committing statement: the client, or the router itself.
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
        if !self.moves.is_empty() && commits(worker, own, request).await.unwrap_or(true) {
            let counting = std::mem::take(&mut self.moves).count(worker, own, &mut self.others);
            if let Err(error) = Box::pin(counting).await {
                self.roll_back_with_error(worker, own);
                return Err(error.into());
            }
        }
        self.enlist_readers(own);
        let chosen = self.protocol(own);
        let unlocks_nothing =
            !own.pins.has_table_locks && request.committing_kind(own) == Some(Kind::UnlockTables);
        if unlocks_nothing || chosen != Protocol::InTurn && !commits(worker, own, request).await? {
            return Ok((self.run_first(worker, own, request, answer).await?, false));
        }
        let (first, done) = match chosen {
            Protocol::InTurn => match self.check_participants(worker, own, request).await {
                Ok(()) => return self.commit_in_turn(worker, own, request, answer).await,
                Err(error) => (None, Err(error)),
            },
            _ => {
                self.commit_lookups(worker, own).await?;
                let first = first_name(own);
                let done = Box::pin(self.commit_atomically(worker, own, request, answer)).await;
                (Some(first), done)
            }
        };
        let is_commit = request.ends_transaction.is_some();
        match done {
            Ok(summary) if is_commit => Ok((summary, true)),
            // The statement commits implicitly, which the router cannot observe, so it runs after the two-phase commit.
            Ok(_) => Ok((self.run_first(worker, own, request, answer).await?, true)),
            Err(error) => {
                let broken = first.map(|replica_set| match error {
                    RouterError::Commit(CommitError::Unknown(_) | CommitError::Unproven(_))
                    | RouterError::PartlyCommitted { .. } => Broken::Unknown { replica_set },
                    _ => Broken::Replaced { replica_set },
                });
                // After the client's own COMMIT the transaction is over, so later statements do not get the error.
                let stays = committer == Committer::Router || !is_commit;
                own.broken = broken.or(own.broken.take()).filter(|_| stays);
                Err(error.into())
            }
        }
    }

    /// If a foreign key relies on locks, makes every participant prepare as a writer does. A primary that was replaced
    /// cannot do that, and so cannot vouch for a parent row that its successor has deleted.
    fn enlist_readers(&mut self, own: &mut State) {
        let members = || self.others.iter().filter(|it| is_member(it));
        let has_writer = own.has_written || members().any(|it| it.state.has_written);
        let are_branches = members().all(|it| it.state.xid().is_some());
        if std::mem::take(&mut own.relies_on_locks) && has_writer && are_branches {
            // A server that has not even got the START TRANSACTION has locked nothing.
            let is_unused = own
                .lease
                .as_ref()
                .is_some_and(|it| it.connection.deferred.begins);
            own.has_written |= !is_unused;
            self.others
                .iter_mut()
                .filter(|it| is_member(it))
                .for_each(|it| it.state.has_written = true);
        }
    }

    /// Chooses between one-phase and two-phase commit. Indexes in the result count only [`is_member`] participants.
    fn protocol(&self, own: &State) -> Protocol {
        if !self.may_be_atomic() {
            return Protocol::InTurn;
        }
        let others = || self.others.iter().filter(|it| is_member(it));
        let must_be_atomic =
            others().any(|it| it.state.joined.as_ref().is_some_and(|it| it.must_be_atomic));
        // The commit decision row needs an open transaction (a procedure may have ended it) and no LOCK TABLES.
        let can_decide =
            (own.is_in_transaction() || !own.is_autocommit()) && !own.pins.has_table_locks;
        let first = own
            .lease
            .as_ref()
            .filter(|_| can_decide)
            .map(|it| &it.place.replica_set);
        let members = others().map(|it| Member {
            replica_set: (*it.replica_set).clone(),
            has_written: it.state.has_written,
            is_branch: it
                .state
                .xid()
                .is_some_and(|xid| Some(&xid.decider) == first),
        });
        let mut members = Vec::from_iter(members);
        let Some(replica_set) = first.or(members.first().map(|it| &it.replica_set)).cloned() else {
            return Protocol::InTurn;
        };
        let first = Member {
            replica_set,
            has_written: own.has_written,
            is_branch: false,
        };
        members.insert(0, first);
        protocol(&members, must_be_atomic)
    }

    /// Commits all participants atomically. After a failure, no part of the transaction is left open.
    async fn commit_atomically(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<Summary, RouterError> {
        self.last = None;
        for mut idle in self.others.extract_if(.., |it| !is_member(it)) {
            settle::release(worker, &mut idle.state);
        }
        let (rounds, prepared_at) = match self.protocol(own) {
            Protocol::TwoPhases {
                rounds,
                prepared_at,
            } => (rounds, prepared_at),
            refused => {
                let index = if let Protocol::Refused(index) = refused {
                    index - 1
                } else {
                    0
                };
                let sets = (first_name(own), self.others[index].replica_set.to_string());
                self.release_others(worker);
                self.roll_back_first(worker, own).await;
                return Err(CommitError::Unsupported(sets.0, sets.1).into());
            }
        };
        let states = self.others.iter().map(|it| &it.state).chain([&*own]);
        let writers = Vec::from_iter(states.filter(|it| it.has_written));
        let marking = Marking::of(&writers, &worker.topology.load().cluster_id);
        let plan = Plan {
            id: self.commit_id(),
            marking,
            rounds,
            prepared_at,
        };
        if request.ends_transaction.is_some() {
            return self
                .commit_in_two_phases(worker, own, (plan, request), answer)
                .await;
        }
        let mut commit = step(COMMIT, own)?;
        commit.ends_transaction = Some(TransactionEnd::Commit);
        self.commit_in_two_phases(worker, own, (plan, &mut commit), &mut Vec::new())
            .await
    }

    async fn commit_in_turn(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<(Summary, bool), Failure> {
        self.commit_lookups(worker, own).await?;
        let first = first_name(own);
        let has_written = own.has_written || request.writes();
        let summary = match self.run_first(worker, own, request, answer).await {
            Ok(summary) => summary,
            Err(failure) => {
                return Err(self.after_failed_commit(worker, own, (first, has_written), failure));
            }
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
        self.commit_others(worker, own, has_written.then_some(first))
            .await?;
        Ok((summary, true))
    }

    /// Runs the client's ROLLBACK, and rolls the other participants back unless it has a syntax error.
    pub async fn roll_back(
        &mut self,
        worker: &Worker,
        own: &mut State,
        request: &mut Request,
        answer: &mut Vec<u8>,
    ) -> Result<Summary, Failure> {
        let result = self.run_first(worker, own, request, answer).await;
        let is_misspelt = |it: &Summary| it.error == Some(SYNTAX_ERROR) && it.results == 0;
        if !result.as_ref().is_ok_and(is_misspelt) {
            self.roll_back_others(worker, None).await;
        }
        result
    }

    /// Runs a request on the session's own connection, leaving the other participants untouched until it returns.
    pub(super) async fn run_first(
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
        request: &Request,
    ) -> Result<(), RouterError> {
        let writers = self
            .others
            .iter()
            .filter(|it| is_member(it) && it.state.has_written);
        let may_tear = writers.count() + usize::from(own.has_written) > 1;
        // Check without XA END if several participants have written, or if the request may not end the transaction.
        let stays_open = may_tear || request.ends_transaction.is_none();
        for participant in &mut self.others {
            let state = &mut participant.state;
            if !state.is_in_transaction() || can_commit(worker, state, stays_open).await {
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

    /// Fails, and rolls back everywhere, unless each replica set still has the transaction and so its locks.
    pub async fn confirm_locks(
        &mut self,
        worker: &Worker,
        own: &mut State,
    ) -> Result<(), RouterError> {
        own.stop_interrupts();
        let lost = &RefCell::new(None);
        let members = self.others.iter_mut().filter(|it| !it.is_side_connection);
        let all = members.map(|it| &mut it.state).chain([&mut *own]);
        let checks = all.filter(|it| it.is_in_transaction()).map(|state| {
            let replica_set = first_name(state);
            Box::pin(async move {
                if !can_commit(worker, state, true).await {
                    lost.replace(Some(replica_set));
                }
            })
        });
        finish(checks.collect(), false).await;
        let Some(replica_set) = lost.take() else {
            return Ok(());
        };
        let error = RouterError::TransactionLost {
            replica_set: replica_set.clone(),
        };
        self.abort(worker, own, Broken::Replaced { replica_set });
        Err(error)
    }

    /// Commits the separate transactions on lookup vindex tables. If one fails, the client's is rolled back.
    async fn commit_lookups(
        &mut self,
        worker: &Worker,
        own: &mut State,
    ) -> Result<(), RouterError> {
        while let Some(index) = self.others.iter().position(|it| it.is_side_connection) {
            self.last = None;
            let mut participant = self.others.remove(index);
            let state = &mut participant.state;
            let done = if state.is_in_transaction() {
                internal::run_here(worker, state, COMMIT.as_bytes())
                    .await
                    .map(drop)
            } else {
                Ok(())
            };
            settle::release(worker, state);
            let Err(error) = done else {
                continue;
            };
            own.stop_interrupts();
            self.release_others(worker);
            if let Ok(mut request) = internal::request(ROLLBACK.as_bytes(), own) {
                request.target = own.lease_target();
                // Ignore a failed ROLLBACK: the connection is then lost, which also ends the transaction.
                let _ = self
                    .roll_back(worker, own, &mut request, &mut Vec::new())
                    .await;
            }
            return Err(if is_unknown(&error) {
                // The lookup commit's outcome is unknown, but the client's rows are certainly not committed.
                RouterError::TransactionLost {
                    replica_set: participant.replica_set.to_string(),
                }
            } else {
                error
            });
        }
        Ok(())
    }

    /// Commits the other participants in turn; on failure, the rest roll back. `first` names the first if it wrote.
    async fn commit_others(
        &mut self,
        worker: &Worker,
        own: &State,
        first: Option<String>,
    ) -> Result<(), RouterError> {
        let (mut committed, mut rolled_back) = (Vec::from_iter(first), Vec::new());
        let mut failure = None;
        for mut participant in std::mem::take(&mut self.others) {
            let (name, state) = (participant.replica_set.to_string(), &mut participant.state);
            let has_written = state.is_in_transaction() && state.has_written;
            if failure.is_some() || !state.is_in_transaction() {
                rolled_back.extend(has_written.then_some(name));
                settle::release(worker, state);
                continue;
            }
            own.stop_interrupts();
            match commit_alone(worker, state).await {
                _ if !has_written => {}
                Ok(()) => committed.push(name),
                Err(reason) => failure = Some((name, reason)),
            }
            settle::release(worker, state);
        }
        self.last = None;
        let Some((name, reason)) = failure else {
            return Ok(());
        };
        if committed.is_empty() {
            return Err(after_first_writer(own, name, reason, &rolled_back));
        }
        rolled_back.insert(0, format!("{name} ({reason})"));
        let failed = rolled_back.join(", ");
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

    /// The first COMMIT has failed: rolls the others back.
    fn after_failed_commit(
        &mut self,
        worker: &Worker,
        own: &State,
        (first, has_written): (String, bool),
        failure: Failure,
    ) -> Failure {
        let writers = self
            .others
            .iter()
            .filter(|it| is_member(it) && it.state.has_written);
        let others = Vec::from_iter(writers.map(|it| it.replica_set.to_string()));
        self.release_others(worker);
        match failure {
            Failure::Answer(error) if is_unknown(&error) && !has_written && !others.is_empty() => {
                RouterError::TransactionLost { replica_set: first }.into()
            }
            Failure::Answer(error) => after_first_writer(own, first, error, &others).into(),
            other => other,
        }
    }
}

fn is_member(participant: &super::Participant) -> bool {
    participant.state.is_in_transaction() && !participant.is_side_connection
}

fn is_unknown(error: &RouterError) -> bool {
    matches!(
        error,
        RouterError::OutcomeUnknown { .. } | RouterError::TransactionUnknown { .. }
    )
}

/// The error for a failed COMMIT of the first writer. If its outcome is unknown, adds that the others did not commit.
fn after_first_writer(
    own: &State,
    first: String,
    error: RouterError,
    others: &[String],
) -> RouterError {
    if !is_unknown(&error) || others.is_empty() {
        return error;
    }
    tracing::warn!(
        user = %own.user,
        unknown = %first,
        rolled_back = ?others,
        "a transaction over several replica sets may be only partly committed"
    );
    let others = others.join(", ");
    RouterError::FirstCommitUnknown { first, others }
}

/// Whether a statement such as SET autocommit will commit. Needed in advance: a two-phase commit cannot be undone.
async fn commits(worker: &Worker, own: &mut State, request: &Request) -> Result<bool, RouterError> {
    if request.ends_transaction.is_some() {
        return request
            .only_ends
            .then_some(true)
            .ok_or(CommitError::NotAlone.into());
    }
    if request.traits.intersects(Traits::IMPLICIT_COMMIT) || own.is_autocommit() {
        return Ok(request.traits.intersects(Traits::IMPLICIT_COMMIT));
    }
    let sql = request
        .sql(own.common.capabilities)
        .ok_or(CommitError::NotAlone)?;
    let Kind::Set(assignments) = classify(sql, &own.common.lex).kind else {
        return Err(CommitError::NotAlone.into());
    };
    let wanted = assignments
        .iter()
        .filter(|it| it.scope == Scope::Session && it.name == b"autocommit");
    let mut values = wanted.map(|it| it.value.of(sql).trim_ascii());
    let Some(value) = values.clone().next_back() else {
        return Ok(false);
    };
    let is_on = |value: &[u8]| match &unquote(value).to_ascii_lowercase()[..] {
        b"1" | b"on" | b"true" | b"default" => Some(true),
        b"0" | b"off" | b"false" => Some(false),
        _ => None,
    };
    // Refuse a SET that may commit and has other assignments: if one of them failed, MySQL would not commit.
    if assignments.len() > 1 && values.any(|it| is_on(it) != Some(false)) {
        return Err(CommitError::NotAlone.into());
    }
    if let Some(is_on) = is_on(value) {
        return Ok(is_on);
    }
    let query = format!(
        "SELECT CAST(CONVERT(({}) USING ascii) AS BINARY) LIMIT 1",
        String::from_utf8_lossy(value)
    );
    let rows = rows_of_step(worker, own, &query).await?.rows;
    // Only a value that turns autocommit on commits. MySQL refuses invalid values and commits nothing.
    Ok(rows
        .iter()
        .flatten()
        .flatten()
        .next()
        .and_then(|it| is_on(it))
        == Some(true))
}

/// Whether a participant can still commit. It also asks the server, because the routing may be stale or the connection
/// broken. For an XA branch that check is XA END, unless it `stays_open`.
pub(super) async fn can_commit(worker: &Worker, state: &mut State, stays_open: bool) -> bool {
    // A replaced primary cannot commit: it may still answer, but no replica acknowledges its transactions.
    let lease = state.lease.as_ref();
    if lease
        .is_some_and(|it| it.place.is_primary() && it.place.is_replaced(&worker.topology.load()))
    {
        return false;
    }
    if state.xid().is_some() && !stays_open {
        return end(worker, state).await.is_ok();
    }
    let Ok(closed) = rows_of_step(worker, state, IS_CLOSED).await else {
        return false;
    };
    let is_at_replica = state
        .lease
        .as_ref()
        .is_some_and(|it| !it.place.is_primary());
    state.is_in_transaction() && (is_at_replica || closed.rows.is_empty())
}
