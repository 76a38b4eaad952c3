//! Updates a session after a response or a lost connection: which state it keeps, and which error its client gets.
//!
//! It never waits and never retries.

use std::rc::Rc;

use vt_sql::{Kind, Traits};
use vt_wire::ServerStatus;
use vt_wire::error_code::LOCK_DEADLOCK;
use vt_wire::scanner::{Answer, Summary};

use super::{Failure, PreparedUse, Request, Worker};
use crate::error::RouterError;
use crate::pool::align;
use crate::pool::connection::Connection;
use crate::pool::place::ServerPlace;
use crate::pool::settings::Untracked;
use crate::state::{Broken, Lease, State, TransactionEnd, Visibility, Xa};

/// MySQL's ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION.
pub const READ_ONLY_TRANSACTION: u16 = 1792;
/// These come before a statement has locked its tables, and so before it begins a transaction: errors of rights, names,
/// syntax and grouping, the router's refusals (1235), and a write in a read-only transaction.
pub const EARLY_ERRORS: &[u16] = &[
    1044,
    1046,
    1049,
    1052,
    1054,
    1055,
    1064,
    1066,
    1111,
    1136,
    1140,
    1142,
    1143,
    1146,
    1235,
    1305,
    READ_ONLY_TRANSACTION,
];

/// Handles a lost connection on which the statement did not run. Fails if a transaction or session state was lost.
pub fn survive_loss(
    state: &mut State,
    replica_set: String,
    request: &Request,
) -> Result<(), RouterError> {
    if state.is_in_transaction() {
        let may_be_committed = std::mem::take(&mut state.may_have_ended);
        state.status = state.status.without(ServerStatus::IN_TRANSACTION);
        state.pins.cursors.clear();
        state.pins.xa = Xa::None;
        let set = replica_set.clone();
        // A client that sends ROLLBACK is only told that the transaction is lost, not that its outcome is unknown.
        let (broken, error) =
            if may_be_committed && request.ends_transaction != Some(TransactionEnd::Rollback) {
                (
                    Broken::Unknown { replica_set: set },
                    RouterError::TransactionUnknown { replica_set },
                )
            } else {
                (
                    Broken::Replaced { replica_set: set },
                    RouterError::TransactionLost { replica_set },
                )
            };
        // COMMIT and ROLLBACK end the "transaction lost" state. ROLLBACK AND CHAIN keeps it: a transaction is expected.
        if let None | Some(TransactionEnd::RollbackAndChain) = request.ends_transaction {
            state.broken = Some(broken);
        }
        return Err(error);
    }
    if state.is_bound() && request.ends_transaction == Some(TransactionEnd::Rollback) {
        // There is nothing to roll back. The next statement reports the lost session state.
        return Err(RouterError::TransactionLost { replica_set });
    }
    if state.is_bound() {
        state.lose_connection();
        return Err(RouterError::SessionStateLost { replica_set });
    }
    // A prepared XA transaction is replicated, so any session that knows its XID can end it.
    state.pins.xa = Xa::None;
    if std::mem::take(&mut state.pins.diagnostics) && request.traits.intersects(Traits::ASKS_BACK) {
        return Err(RouterError::DiagnosticsLost);
    }
    Ok(())
}

/// Handles a statement that was sent but whose response was lost. Returns `Ok` if it may be retried.
pub fn after_loss(
    state: &mut State,
    replica_set: String,
    request: &Request,
    sent_any: bool,
    boundary: Option<u8>,
) -> Result<(), Failure> {
    let commits = request.ends_transaction == Some(TransactionEnd::Commit)
        || request
            .traits
            .intersects(Traits::IMPLICIT_COMMIT | Traits::MAY_COMMIT);
    // SET changes only session state, unless it ends a transaction.
    let only_sets = request.visibility == Visibility::Nothing
        && request.ends_transaction.is_none()
        && !state.is_in_transaction()
        && !state.may_have_ended;
    // MySQL rolls back the open transaction of a lost connection, which without autocommit includes this statement.
    let is_harmless = only_sets
        || !commits && (request.is_read_only || request.only_ends || !state.is_autocommit());
    let in_transaction = state.is_in_transaction() && !state.may_have_ended;
    let error = match survive_loss(state, replica_set.clone(), request) {
        Err(error) if is_harmless || (in_transaction && !commits) => error,
        Ok(()) if is_harmless && !sent_any => return Ok(()),
        lost => {
            // Only one error is returned now. The next statement reports the lost session state.
            state.pins.state |= matches!(lost, Err(RouterError::SessionStateLost { .. }));
            if state.broken.is_some() {
                let replica_set = replica_set.clone();
                state.broken = Some(Broken::Unknown { replica_set });
            }
            RouterError::OutcomeUnknown { replica_set }
        }
    };
    match (sent_any, boundary) {
        (false, _) => Err(error.into()),
        (true, Some(sequence)) => Err(Failure::AnswerAfterPart(error, sequence)),
        (true, None) => Err(Failure::Client(std::io::ErrorKind::UnexpectedEof.into())),
    }
}

/// Updates the session's state after a response, and keeps or releases its connection.
pub fn settle(
    worker: &Worker,
    state: &mut State,
    lease: Lease,
    request: &Request,
    summary: &Summary,
) {
    let Lease {
        mut connection,
        place,
    } = lease;
    state.answered += 1;
    connection.answered = state.answered;
    state.was_at_replica = !place.is_primary();
    if summary.results > 0 {
        let kept = ServerStatus::IN_TRANSACTION
            .with(ServerStatus::AUTOCOMMIT)
            .with(ServerStatus::NO_BACKSLASH_ESCAPES)
            .with(ServerStatus::IN_TRANSACTION_READONLY);
        state.status = ServerStatus(summary.status.0 & kept.0);
        state.common.lex.no_backslash_escapes =
            state.status.contains(ServerStatus::NO_BACKSLASH_ESCAPES);
        state.may_have_ended = false;
        // After a lost transaction, only a ROLLBACK is sent to a server, so a response ends that error state.
        if request.answer == Answer::Results {
            state.broken = None;
        }
    }
    if let Some(code) = summary.error {
        state.may_have_ended = true;
        connection.note_error(code);
        // An error has no status flags. Without autocommit, the statement has begun a transaction, which keeps its locks.
        if !state.is_autocommit()
            && !EARLY_ERRORS.contains(&code)
            && code != LOCK_DEADLOCK
            && request.visibility != Visibility::Nothing
            && !request
                .traits
                .intersects(Traits::IMPLICIT_COMMIT | Traits::MAY_COMMIT)
        {
            state.status = state.status.with(ServerStatus::IN_TRANSACTION);
        }
    }
    if summary.last_insert_id != 0 && !request.keeps_insert_id
        || request.traits.intersects(Traits::SETS_LAST_INSERT_ID)
    {
        connection.insert_id = state.common.insert_id.change(summary.last_insert_id);
    }
    note_writes(state, request, summary);
    let had_state = state.pins.state;
    pin(state, request, summary);
    // LOCK TABLES on another replica set does not pin the session: it must return to its keyspace after UNLOCK TABLES.
    if place.schema.is_none()
        && state.common.database.is_some()
        && summary.error.is_none()
        && request.committing_kind(state) == Some(Kind::LockTables)
    {
        state.pins.state = had_state;
    }
    let has_set_clock = state.note_clock(request.untracked == Untracked::Clock);
    if state.chooses_reports && state.note_autocommit() || has_set_clock {
        connection.settings = Rc::clone(&state.common.settings);
    }
    // If session state was lost with the connection, the next statement detects that.
    keep_if_whole(worker, state, connection, place);
}

/// Whether only the connection that the session holds knows its LAST_INSERT_ID().
pub fn has_unread_insert_id(state: &State) -> bool {
    let lease = state.lease.as_ref();
    lease.is_some_and(|it| it.connection.insert_id.is_unread())
}

/// Tracks whether the transaction has written. Failed statements count: a procedure or batch keeps earlier writes.
fn note_writes(state: &mut State, request: &Request, summary: &Summary) {
    let is_over = match summary.error {
        None => {
            !state.is_in_transaction() || request.only_ends && request.ends_transaction.is_some()
        }
        Some(_) => !state.is_in_transaction() && state.is_autocommit(),
    };
    // A refused write must not count, because a read-only transaction could not record an atomic commit's decision.
    let is_read_only = summary.error == Some(READ_ONLY_TRANSACTION);
    if !is_over && request.writes() {
        if !state.has_written {
            state.written.clear();
        }
        request.reach.iter().for_each(|it| state.written.add(it));
    }
    state.has_written = !is_over && (state.has_written || request.writes() && !is_read_only);
    // A function may have locked rows, and its snapshot cannot be opened again either.
    let locks = request.runs_program || request.traits.intersects(Traits::LOCKING_READ);
    state.has_locked = !is_over && (state.has_locked || locks);
    let is_another = request.traits.intersects(Traits::IMPLICIT_COMMIT) && summary.error.is_none();
    state.has_view &= !(is_over || is_another || summary.error == Some(LOCK_DEADLOCK));
}

fn pin(state: &mut State, request: &Request, summary: &Summary) {
    let until_reset = Traits::INTO_VARIABLE
        | Traits::ASSIGNS_USER_VARIABLE
        | Traits::TEMPORARY_TABLE
        | Traits::TABLE_LOCK
        | Traits::HANDLER
        | Traits::TEXT_PREPARE
        | Traits::STORED_FUNCTION
        | Traits::PROCEDURE;
    let is_error = summary.error.is_some();
    state.pins.xa = match request.traits {
        _ if is_error => state.pins.xa,
        traits if traits.contains(Traits::XA) => Xa::Open,
        traits if traits.contains(Traits::XA_PREPARED) => Xa::Prepared,
        traits if traits.contains(Traits::XA_OVER) => Xa::None,
        _ => state.pins.xa,
    };
    if request.untracked > Untracked::Nothing || request.traits.intersects(until_reset) {
        state.pins.state = true;
    }
    state.pins.has_temporary_table |= request.traits.contains(Traits::TEMPORARY_TABLE);
    pin_locks(state, request, is_error);
    // Keep the connection while a SET TRANSACTION may be pending. It outlasts statements without tables, UNLOCK TABLES
    // and early DDL errors, which cannot be told from statements that use it up.
    let is_over = request.ends_transaction.is_some() && !is_error;
    state.pins.next_transaction = !state.is_in_transaction()
        && (request.traits.intersects(Traits::NEXT_TRANSACTION)
            || (state.pins.next_transaction && !is_over));
    state.chooses_reports |= request.untracked == Untracked::Reports && !is_error;
    let asks_only = request.traits.intersects(Traits::DIAGNOSTICS);
    state.pins.diagnostics = is_error
        || summary.warnings > 0
        || request.traits.intersects(Traits::SQL_CALC_FOUND_ROWS)
        || keeps_insert_id_to_itself(request, summary)
        || (asks_only && state.pins.diagnostics);
    if let Some(PreparedUse::Execute(id) | PreparedUse::Continue(id)) = request.prepared {
        let is_open = summary.status.contains(ServerStatus::CURSOR_EXISTS)
            && !summary.status.contains(ServerStatus::LAST_ROW_SENT)
            && (request.wants_cursor() || state.pins.cursors.contains(&id))
            && !is_error;
        if is_open {
            state.pins.cursors.insert(id);
        } else {
            state.pins.cursors.remove(&id);
        }
    }
}

/// Whether a planned statement has set LAST_INSERT_ID() without telling the value, which another replica set may need next.
fn keeps_insert_id_to_itself(request: &Request, summary: &Summary) -> bool {
    request.traits.intersects(Traits::SETS_LAST_INSERT_ID)
        && request.target.is_some()
        && summary.last_insert_id == 0
}

fn pin_locks(state: &mut State, request: &Request, is_error: bool) {
    if request
        .traits
        .contains(Traits::TABLE_LOCK | Traits::IMPLICIT_COMMIT)
    {
        state.pins.has_table_locks = !is_error;
    } else if state.pins.has_table_locks && !is_error {
        let unlocks = matches!(
            request.committing_kind(state),
            Some(Kind::UnlockTables | Kind::Begin(_))
        );
        state.pins.has_table_locks = !unlocks;
    }
    let is_counted = request.lock.as_ref().is_some_and(|change| {
        // With `sql_select_limit = 0`, MySQL evaluates no function, even in DO, so no GET_LOCK() has run.
        let limit = state.setting(b"sql_select_limit");
        let has_run = !is_error && limit.is_none_or(|it| it != b"0");
        state.pins.locks.note(change, has_run)
    });
    state.pins.state |= request.traits.contains(Traits::ADVISORY_LOCK) && !is_counted;
}

pub fn keep_if_whole(
    worker: &Worker,
    state: &mut State,
    connection: Box<Connection>,
    place: Rc<ServerPlace>,
) {
    if !connection.is_at_boundary() {
        return;
    }
    if state.is_pinned() {
        state.lease = Some(Lease { connection, place });
    } else {
        worker.pool.put_back(&place.bucket, connection);
    }
}

/// Returns a connection to the pool that the session keeps only for its last warnings. Otherwise the clients whose
/// statements are refused or stopped would use up the pool.
pub fn release_diagnostics(worker: &Worker, state: &mut State) {
    if state.is_bound() || state.pins.xa != Xa::None {
        return;
    }
    if let Some(lease) = state.lease.take() {
        put_back_unbound(worker, state, lease);
        state.pins.diagnostics = false;
    }
}

/// Gives up a connection on which the session has at most left its last warnings, which no other session may read.
pub fn put_back_unbound(worker: &Worker, state: &mut State, mut lease: Lease) {
    if state.may_have_ended && !state.is_autocommit() {
        // Even an early error leaves metadata locks, which must not wait in the pool for the connection's next use.
        state.lease = Some(lease);
        return release(worker, state);
    }
    lease.connection.needs_reset |= state.pins.diagnostics;
    worker.pool.put_back(&lease.place.bucket, lease.connection);
}

/// Releases the session's connection. It is reset in the background, and then returned to the pool.
pub fn release(worker: &Worker, state: &mut State) {
    let Some(Lease {
        mut connection,
        place,
    }) = state.lease.take()
    else {
        return;
    };
    // Before MySQL 8.0.29, only a disconnect detaches a prepared XA transaction from its connection.
    if !connection.is_at_boundary() || state.pins.xa == Xa::Prepared {
        return;
    }
    // After a deadlock in an XA transaction, even a reset connection answers error 1614 to every later transaction.
    if state
        .xid()
        .map_or(state.pins.xa != Xa::None, |_| state.may_have_ended)
    {
        return;
    }
    let pool = Rc::clone(&worker.pool);
    let collation = state.common.collation;
    tokio::task::spawn_local(async move {
        if align::reset(&mut connection, collation).await.is_ok() {
            pool.put_back(&place.bucket, connection);
        }
    });
}

/// Like `release`, for a connection that has only run the router's own queries. A ROLLBACK costs less than a reset.
pub fn release_after_reads(worker: &Worker, state: &mut State) {
    let is_plain = |it: &mut Lease| {
        it.connection.is_at_boundary() && it.connection.deferred.statements.is_empty()
    };
    let Some(Lease {
        mut connection,
        place,
    }) = state.lease.take_if(is_plain)
    else {
        return release(worker, state);
    };
    let pool = Rc::clone(&worker.pool);
    tokio::task::spawn_local(async move {
        if align::roll_back(&mut connection).await.is_ok() {
            pool.put_back(&place.bucket, connection);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::observe::processlist::Processlist;

    /// The kind of statement that is running when the connection breaks, before any response.
    #[derive(Debug, Clone, Copy)]
    enum Asked {
        Read,
        Write,
        Commit,
        Rollback,
        RollbackAndChain,
        WriteThenRollback,
        /// SET autocommit and similar statements.
        Set,
    }

    fn request(asked: Asked) -> Request {
        let ends = match asked {
            Asked::Read | Asked::Write | Asked::Set => None,
            Asked::Commit => Some(TransactionEnd::Commit),
            Asked::Rollback | Asked::WriteThenRollback => Some(TransactionEnd::Rollback),
            Asked::RollbackAndChain => Some(TransactionEnd::RollbackAndChain),
        };
        Request {
            is_read_only: matches!(asked, Asked::Read),
            ends_transaction: ends,
            only_ends: !matches!(
                asked,
                Asked::Read | Asked::Write | Asked::WriteThenRollback | Asked::Set
            ),
            visibility: match asked {
                Asked::Set => Visibility::Nothing,
                _ => Visibility::All,
            },
            traits: match asked {
                Asked::Set => Traits::MAY_COMMIT,
                _ => Traits::NONE,
            },
            ..Request::new(Vec::new(), Answer::Results)
        }
    }

    #[test]
    fn losing_a_connection_loses_an_xa_transaction_only_if_it_is_not_yet_prepared() {
        let steps = [Traits::XA, Traits::XA_PREPARED, Traits::XA_OVER];
        for (count, is_bound, is_pinned) in [(1, true, true), (2, false, true), (3, false, false)] {
            let list = Arc::new(Processlist::default());
            let listed = list.enter(1, "127.0.0.1:1".parse().unwrap());
            let mut state = State::new(1, Arc::clone(listed.process()));
            for traits in steps.into_iter().take(count) {
                let request = Request {
                    traits,
                    ..Request::new(Vec::new(), Answer::Results)
                };
                pin(&mut state, &request, &Summary::default());
            }
            let kept = (state.is_bound(), state.is_pinned());
            assert_eq!(kept, (is_bound, is_pinned), "after {count} steps");
            let next = Request::new(Vec::new(), Answer::Results);
            let survives = survive_loss(&mut state, "main".into(), &next).is_ok();
            assert_eq!(survives, !is_bound, "after {count} steps");
            assert!(!state.is_pinned());
        }
    }

    #[test]
    fn a_lost_response_is_retried_or_reported_by_statement_kind_and_transaction_state() {
        #[derive(Debug, PartialEq)]
        enum Told {
            Repeated,
            TransactionLost,
            TransactionUnknown,
            OutcomeUnknown,
        }
        use Told::*;
        // The three cases: outside a transaction, inside one, and after an error that may have ended it.
        for (asked, expected) in [
            (Asked::Read, [Repeated, TransactionLost, TransactionUnknown]),
            (
                Asked::Write,
                [OutcomeUnknown, TransactionLost, OutcomeUnknown],
            ),
            (
                Asked::Commit,
                [OutcomeUnknown, OutcomeUnknown, OutcomeUnknown],
            ),
            // Whatever was not committed is rolled back with the connection.
            (
                Asked::Rollback,
                [Repeated, TransactionLost, TransactionLost],
            ),
            (Asked::Set, [Repeated, OutcomeUnknown, OutcomeUnknown]),
            // The client must learn that no new transaction has begun.
            (
                Asked::RollbackAndChain,
                [Repeated, TransactionLost, TransactionUnknown],
            ),
            (
                Asked::WriteThenRollback,
                [OutcomeUnknown, TransactionLost, OutcomeUnknown],
            ),
        ] {
            let told = [(false, false), (true, false), (true, true)].map(|(is_open, erred)| {
                let list = Arc::new(Processlist::default());
                let listed = list.enter(1, "127.0.0.1:1".parse().unwrap());
                let mut state = State::new(1, Arc::clone(listed.process()));
                if is_open {
                    state.status = state.status.with(ServerStatus::IN_TRANSACTION);
                }
                state.may_have_ended = erred;
                match after_loss(&mut state, "main".into(), &request(asked), false, None) {
                    Ok(()) => Repeated,
                    Err(Failure::Answer(RouterError::TransactionLost { .. })) => TransactionLost,
                    Err(Failure::Answer(RouterError::TransactionUnknown { .. })) => {
                        TransactionUnknown
                    }
                    Err(Failure::Answer(RouterError::OutcomeUnknown { .. })) => OutcomeUnknown,
                    Err(other) => panic!("{asked:?}: {other:?}"),
                }
            });
            assert_eq!(told, expected, "{asked:?}");
        }
    }
}
