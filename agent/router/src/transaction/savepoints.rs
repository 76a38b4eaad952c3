//! Savepoints across all participants: the client's, and the router's own, which undoes a statement that fails in one
//! of its shards. Rolling back to one keeps the locks and the snapshot of every participant, as on one server.

use vt_proto::ids::ReplicaSetName;
use vt_sql::Kind;
use vt_wire::error_code::ErrorCode;

use super::{Transaction, first_name};
use crate::analysis::analyse;
use crate::backend::deferred::ENLIST_INNODB;
use crate::backend::sink::Sink;
use crate::backend::{Failure, Request, Savepoint, Worker, deferred, internal, settle};
use crate::error::RouterError;
use crate::state::{Broken, State, Xa};

const NO_SUCH_SAVEPOINT: ErrorCode = 1305;
/// A participant that joins after a savepoint lacks that one, and rolls back to its own instead.
pub(super) const ON_JOINING: [&[u8]; 2] = [ENLIST_INNODB, b"SAVEPOINT `vitrail joined`"];
const BACK_TO_JOINING: &[u8] = b"ROLLBACK TO `vitrail joined`";

/// The transaction's state before a statement, to be restored if the statement is rolled back.
pub struct BeforeStatement {
    writer: Option<ReplicaSetName>,
}

/// Whether the request is a SAVEPOINT that begins a transaction. A server keeps such a savepoint, but reports no open
/// transaction, so the session would give up the connection, or later send a START TRANSACTION that drops it.
pub(super) fn needs_beginning(own: &State, request: &Request) -> bool {
    request.savepoint == Some(Savepoint::Mark)
        && !(own.is_autocommit() || own.is_in_transaction() || own.pins.has_table_locks)
        && own.pins.xa == Xa::None
}

impl Transaction {
    pub(super) fn has_savepoints(&self) -> bool {
        self.start.has_savepoints
    }

    /// Call before a savepoint that must keep the locks which the session's own connection takes afterwards.
    pub async fn before_savepoint(
        &mut self,
        worker: &Worker,
        own: &mut State,
    ) -> Result<(), Failure> {
        if own.has_written || !own.is_in_transaction() {
            return Ok(());
        }
        let mut request = internal::beginning(ENLIST_INNODB, own, own.lease_target().as_ref())?;
        request.may_wait = true;
        internal::run(worker, own, &mut request).await.map(drop)
    }

    pub(super) async fn begin_for_savepoint(
        &mut self,
        worker: &Worker,
        own: &mut State,
        savepoint: &Request,
    ) -> Result<(), Failure> {
        let mut begin = internal::request(b"START TRANSACTION", own)?;
        begin.target.clone_from(&savepoint.target);
        let mut answer = Vec::new();
        let summary = self
            .run(worker, own, &mut Sink::Kept(&mut answer), &mut begin)
            .await?;
        internal::without_error((summary, answer)).map(drop)
    }

    /// Repeats a savepoint statement, which the session's own connection has run, at all other participants.
    pub async fn spread_savepoint(
        &mut self,
        worker: &Worker,
        own: &mut State,
        sql: &[u8],
        what: Savepoint,
    ) -> Result<(), RouterError> {
        let analysis = analyse(sql, &own.common.lex)?;
        if let Kind::RollbackToSavepoint { name } = analysis.first.kind
            && self.start.is_before_all(&name.name_of(sql))
        {
            self.roll_back_others(worker, None).await;
            self.end_view(worker, own);
        }
        for mut participant in std::mem::take(&mut self.others) {
            let state = &mut participant.state;
            if !state.is_in_transaction() {
                settle::release(worker, state);
                continue;
            }
            let mut request = internal::plain_request(sql, state);
            request.describe(&analysis);
            request.target = state.lease_target();
            request.may_wait = what == Savepoint::BeforeStatement;
            let done = internal::run(worker, state, &mut request).await;
            let mut done = done.map_err(internal::error_of);
            let lacks_it = |it: &RouterError| it.code() == NO_SUCH_SAVEPOINT;
            if what == Savepoint::RollBack && done.as_ref().is_err_and(lacks_it) {
                done = internal::run_here(worker, state, BACK_TO_JOINING).await;
                state.has_written = false;
            }
            match done {
                // Fail the whole transaction: this participant's work is lost, or can no longer be split at the
                // savepoint.
                Err(error) if what == Savepoint::RollBack || !lacks_it(&error) => {
                    let replica_set = participant.replica_set.to_string();
                    settle::release(worker, state);
                    settle::release(worker, own);
                    own.end_transaction(Broken::Replaced { replica_set });
                }
                _ => self.others.push(participant),
            }
        }
        self.last = None;
        let Some(error) = own.broken_error() else {
            return Ok(());
        };
        self.release_others(worker);
        Err(error)
    }

    #[must_use]
    pub fn before_statement(&self) -> BeforeStatement {
        let writer = self.writer.clone();
        BeforeStatement { writer }
    }

    /// Call when the statement has ended, in whatever way.
    pub fn after_statement(&mut self, own: &mut State) {
        let others = self.others.iter_mut().map(|it| &mut it.state);
        others.chain([own]).for_each(deferred::forget_savepoint);
    }

    /// Call after undoing a failed statement. If the undo failed, rolls back the whole transaction, so that a partly
    /// applied statement is never committed.
    pub fn after_undo(
        &mut self,
        worker: &Worker,
        own: &mut State,
        before: BeforeStatement,
        is_undone: bool,
    ) {
        if !is_undone {
            let replica_set = first_name(own);
            self.abort(worker, own, Broken::Replaced { replica_set });
        }
        self.writer = before.writer;
    }
}
