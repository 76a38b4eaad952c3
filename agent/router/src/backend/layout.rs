//! Recognises statements that failed because a workflow switched their keyspace from its old shards to new ones.
//!
//! The switch renames the old tables, so a statement planned for them fails without running: with error 1146, or 1049
//! once their schema is dropped. A move between replica sets makes the old copy read-only: error 3989. An online
//! ALTER TABLE that moves foreign keys or triggers gives its table another name for a moment.

use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_wire::error_code::{BAD_DATABASE, ErrorCode, NO_SUCH_TABLE};

use super::{Request, Worker};
use crate::error::{RouterError, WorkflowError};
use crate::state::State;

const INVALID_VIEW: ErrorCode = 1356;
const SCHEMA_READ_ONLY: ErrorCode = 3989;

/// Whether the keyspace had other shards in `before`, or a table that moves between keyspaces has switched since.
#[must_use]
pub fn has_switched(before: &RoutingSnapshot, now: &KeyspaceRoute) -> bool {
    let switches = |it: &KeyspaceRoute| it.workflows.iter().find_map(|it| it.table_switches);
    before.keyspace(now.name.as_str()).is_some_and(|before| {
        let [old, new] = [before, now].map(|it| it.shards.iter().map(|it| &it.schema));
        !std::ptr::eq(before, now) && !old.eq(new) || switches(now) > switches(before).or(Some(0))
    })
}

/// If a workflow's switch of tables may have caused this server error, returns the error that makes the session plan
/// its command again. The router may not have heard of the switch yet.
#[must_use]
pub fn replan_for(
    worker: &Worker,
    state: &State,
    (code, message): (ErrorCode, &[u8]),
    is_replica: bool,
) -> Option<RouterError> {
    let may_be_switch =
        [NO_SUCH_TABLE, INVALID_VIEW, BAD_DATABASE, SCHEMA_READ_ONLY].contains(&code);
    let account = state
        .common
        .account_for_replan()
        .filter(|_| may_be_switch)?;
    if [NO_SUCH_TABLE, INVALID_VIEW].contains(&code) {
        let mut hidden = worker.topology.alters().hidden(is_replica).into_iter();
        if let Some((keyspace, _)) = hidden.find(|it| is_about(it, code, message)) {
            return Some(RouterError::RoutingChanged(keyspace));
        }
    }
    let now = worker.topology.load();
    let mut moving = now.keyspaces.iter().filter(|it| match code {
        SCHEMA_READ_ONLY => it.moving().is_some(),
        _ => it.has_two_layouts() || has_switched(&account.snapshot, it),
    });
    let keyspace =
        moving.find(|it| it.name.as_str() == state.database_name() || mentions(message, it))?;
    Some(RouterError::RoutingChanged(keyspace.name.to_string()))
}

/// Whether the error may mean that this table is missing. That of a view names only the view.
fn is_about((keyspace, table): &(String, String), code: ErrorCode, message: &[u8]) -> bool {
    let message = String::from_utf8_lossy(message).to_lowercase();
    // The message is in the client's character set, in which a name that is not ASCII may be spelled differently.
    let names_table = !table.is_ascii() || message.contains(&format!(".{}'", table.to_lowercase()));
    message.contains(&format!("'{}", keyspace.to_lowercase()))
        && (names_table || code == INVALID_VIEW)
}

/// Refuses an unplanned request if its keyspace has since been resharded: it would run only in the first shard.
pub fn check_request(
    state: &State,
    request: &Request,
    now: &RoutingSnapshot,
) -> Result<(), RouterError> {
    let is_unplanned = request.target.is_none() && request.ends_transaction.is_none();
    let Some(account) = state.common.account.as_ref().filter(|_| is_unplanned) else {
        return Ok(());
    };
    let named = request
        .schemas
        .iter()
        .map(String::as_str)
        .chain([state.database_name()]);
    match named.filter_map(|it| now.keyspace(it)).find(|it| {
        has_switched(&account.snapshot, it)
            || state.is_in_transaction() && !it.handovers_since(&account.snapshot).is_empty()
    }) {
        Some(keyspace) if state.common.may_replan => {
            Err(RouterError::RoutingChanged(keyspace.name.to_string()))
        }
        Some(keyspace) => Err(WorkflowError::SwitchedInStatement(keyspace.name.to_string()).into()),
        None => Ok(()),
    }
}

/// Whether `text` contains the keyspace's name, even inside a string or a longer name.
#[must_use]
pub fn mentions(text: &[u8], keyspace: &KeyspaceRoute) -> bool {
    let name = keyspace.name.as_str().as_bytes();
    text.windows(name.len())
        .any(|it| it.eq_ignore_ascii_case(name))
}
