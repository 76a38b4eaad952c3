//! Reads a user variable from the session's own connection.

use std::time::Duration;

use tokio::time::timeout;
use vt_wire::command::encode_query;
use vt_wire::packet::put_packet;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;

use crate::backend::Request;
use crate::backend::settle::survive_loss;
use crate::error::RouterError;
use crate::pool::connection::Connection;
use crate::state::State;

/// The timeout for reading a user variable. It is short, because the server answers from memory.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Reads a user variable. Returns nothing if the session holds no connection, as it has then set no variable. A
/// connection that does not answer is dropped, with the variable, as its next response would be unpredictable.
pub async fn read_variable(state: &mut State, name: &[u8]) -> Result<Vec<u8>, RouterError> {
    let Some(mut lease) = state.lease.take() else {
        return Ok(Vec::new());
    };
    let asked = timeout(ANSWER_TIME, ask(&mut lease.connection, name)).await;
    if let Ok(Some(value)) = asked {
        state.lease = Some(lease);
        return Ok(value);
    }
    let replica_set = lease.place.replica_set.to_string();
    let request = Request::new(Vec::new(), Answer::Results);
    survive_loss(state, replica_set, &request)?;
    Ok(Vec::new())
}

/// Queries the variable's value. Empty for NULL, and after a server error, because PREPARE then fails too.
async fn ask(connection: &mut Connection, name: &[u8]) -> Option<Vec<u8>> {
    // LIMIT overrides a `sql_select_limit` of 0. CAST bypasses `character_set_results`, which may not suit SQL text.
    let sql = [b"SELECT CAST(", name, b" AS BINARY) LIMIT 1"].concat();
    let payload = encode_query(&sql, connection.capabilities);
    let mut commands = std::mem::take(&mut connection.outstanding);
    put_packet(&mut commands, 0, &payload);
    let answers = connection.exchange(&commands, &[Answer::Results]).await;
    let answer = answers.ok()?.into_iter().next()?;
    if answer.error.is_some() {
        return Some(Vec::new());
    }
    let result = TextResult::parse(&answer.wire, connection.capabilities).ok()?;
    let value = result.rows.into_iter().next()?.into_iter().next()?;
    Some(value.unwrap_or_default())
}
