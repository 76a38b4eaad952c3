//! Statements that the router itself sends on a session's connection, such as COMMIT or SHOW WARNINGS. Their responses
//! are not forwarded to the client.

use vt_sql::Traits;
use vt_wire::Capabilities;
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::response::ErrPacket;
use vt_wire::scanner::{Answer, Summary};

use super::sink::Sink;
use super::{Failure, Request, Target, Worker, settle, single};
use crate::analysis::analyse;
use crate::backend::renamed::packets;
use crate::error::RouterError;
use crate::state::State;

const COM_QUERY: u8 = 3;

/// Builds a COM_QUERY request without analysing the SQL.
pub fn plain_request(sql: &[u8], state: &State) -> Request {
    let mut payload = vec![COM_QUERY];
    if state.has_capability(Capabilities::QUERY_ATTRIBUTES) {
        // Zero query attributes, in one parameter set.
        payload.extend([0, 1]);
    }
    payload.extend_from_slice(sql);
    let mut wire = Vec::with_capacity(payload.len() + HEADER_LENGTH);
    put_packet(&mut wire, 0, &payload);
    Request::new(wire, Answer::Results)
}

/// Builds a COM_QUERY request, analysed as if the session's client had sent it.
pub fn request(sql: &[u8], state: &State) -> Result<Request, RouterError> {
    let mut request = plain_request(sql, state);
    request.describe(&analyse(sql, &state.common.lex)?);
    Ok(request)
}

/// The request for one of the statements that begin a transaction at `target`.
pub fn beginning(
    sql: &[u8],
    state: &State,
    target: Option<&Target>,
) -> Result<Request, RouterError> {
    let mut begin = request(sql, state)?;
    // Drop the XA traits: the router treats its own XA branch as an ordinary transaction until it is prepared.
    begin.traits = begin.traits.without(Traits::OF_XA | Traits::MAY_COMMIT);
    begin.target = target.cloned();
    begin.schemas.clear();
    Ok(begin)
}

/// Runs a statement on the connection that `state` holds, and returns the answer's packets.
pub async fn run_here(
    worker: &Worker,
    state: &mut State,
    sql: &[u8],
) -> Result<Vec<u8>, RouterError> {
    let here = state.lease_target();
    run_at(worker, state, sql, here).await.map_err(error_of)
}

/// Converts the failure of an internal statement, whose response does not go to the client, to an error.
pub fn error_of(failure: Failure) -> RouterError {
    match failure {
        Failure::Answer(error) | Failure::AnswerAfterPart(error, _) => error,
        Failure::Client(error) => RouterError::BackendRefused {
            endpoint: "the server".to_owned(),
            reason: error.to_string(),
        },
    }
}

pub async fn run_at(
    worker: &Worker,
    state: &mut State,
    sql: &[u8],
    target: Option<Target>,
) -> Result<Vec<u8>, Failure> {
    let mut request = request(sql, state)?;
    request.target = target;
    run(worker, state, &mut request).await
}

/// Runs the request and returns the response packets. An error from the server becomes a `Failure`.
pub async fn run(
    worker: &Worker,
    state: &mut State,
    request: &mut Request,
) -> Result<Vec<u8>, Failure> {
    let mut answer = Vec::new();
    let summary = single::run(worker, state, &mut Sink::Kept(&mut answer), request).await?;
    Ok(without_error((summary, answer))?.1)
}

/// Runs a request in a session state that was made only for it, and then releases its connection.
pub async fn run_once(
    worker: &Worker,
    state: &mut State,
    request: &mut Request,
) -> Result<(Summary, Vec<u8>), Failure> {
    let mut answer = Vec::new();
    let mut sink = Sink::Kept(&mut answer);
    let result = Box::pin(single::run(worker, state, &mut sink, request)).await;
    settle::release(worker, state);
    without_error((result?, answer))
}

/// Turns a server's error into a failure.
pub fn without_error((summary, answer): (Summary, Vec<u8>)) -> Result<(Summary, Vec<u8>), Failure> {
    match summary.error {
        Some(code) => Err(server_error(&answer, code).into()),
        None => Ok((summary, answer)),
    }
}

/// Parses the error packet at the end of a response.
pub fn server_error(answer: &[u8], code: ErrorCode) -> RouterError {
    // Column definitions and rows may precede the error packet.
    let (_, payload) = packets(answer).last().unwrap_or_default();
    match ErrPacket::parse(payload) {
        Ok(error) => error.into(),
        Err(_) => RouterError::of_server(code, b"HY000", format!("error {code}")),
    }
}
