//! Defers the router's START TRANSACTION and SAVEPOINT: the session counts them as run, and `neighbours` sends them with
//! the next statement on their connection.

use vt_wire::ServerStatus;
use vt_wire::scanner::Summary;

use super::Request;
use crate::pool::connection::Connection;
use crate::state::State;

/// Makes InnoDB a part of the transaction, without a lock or a snapshot. For a savepoint from before that, MySQL rolls
/// InnoDB's transaction back as a whole, and so gives up its locks and its snapshot.
pub const ENLIST_INNODB: &[u8] = b"DO (SELECT 1 FROM information_schema.character_sets LIMIT 0)";

/// Keeps the request for the connection's next statement, and returns the response that a server would give. `None`
/// if it has to be sent now.
pub(super) fn defer(
    state: &State,
    connection: &mut Connection,
    request: &Request,
) -> Option<Summary> {
    request.may_wait.then_some(())?;
    let sql = request.sql(state.common.capabilities)?;
    let (status, begins) = effect(sql, state.status)?;
    // A connection that holds anything else could not be replaced if beginning fails.
    let is_fit = if begins {
        connection.deferred.begins || !state.is_bound()
    } else {
        state.is_in_transaction()
    };
    if !is_fit || connection.channel.is_disturbed() {
        return None;
    }
    // A statement may set a savepoint for each of its rows, and leave this connection unused.
    let statements = &mut connection.deferred.statements;
    if begins || !statements.iter().any(|it| it == sql) {
        statements.push(sql.to_vec());
    }
    connection.deferred.begins |= begins;
    Some(Summary {
        status,
        results: 1,
        ..Summary::default()
    })
}

/// The server's status after a statement that can be deferred, and whether that is part of beginning a transaction.
fn effect(sql: &[u8], before: ServerStatus) -> Option<(ServerStatus, bool)> {
    let open = before.with(ServerStatus::IN_TRANSACTION);
    match sql {
        _ if sql.contains(&b';') => None,
        b"START TRANSACTION" => Some((open, true)),
        b"START TRANSACTION READ ONLY" => {
            Some((open.with(ServerStatus::IN_TRANSACTION_READONLY), true))
        }
        _ if sql.starts_with(b"XA START ") => Some((open, true)),
        _ if sql.starts_with(b"SET TRANSACTION ") => Some((before, true)),
        _ if sql.starts_with(b"SAVEPOINT ") || sql == ENLIST_INNODB => Some((before, false)),
        _ => None,
    }
}

/// Drops the deferred savepoint of a statement that has ended without using this connection.
pub fn forget_savepoint(state: &mut State) {
    if let Some(lease) = state
        .lease
        .as_mut()
        .filter(|it| !it.connection.deferred.begins)
    {
        lease.connection.deferred.statements.clear();
    }
}
