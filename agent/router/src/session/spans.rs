//! Starts the spans of a session's statements, in the trace that the client names.
//!
//! If tracing is not configured, it never inspects a command.

use vt_sql::TraceParent;
use vt_wire::packet::{HEADER_LENGTH, Header};

use crate::backend::{Request, Worker};
use crate::observe::spans::Named;
use crate::state::{PREPARE_TEXT_OFFSET, State};

/// Whether the command is one packet. Longer ones (16 MiB or more) are not searched for a trace context.
fn is_single(wire: &[u8]) -> bool {
    Header::peek(wire).is_some_and(|header| HEADER_LENGTH + header.length == wire.len())
}

/// Starts the span of a COM_QUERY whose SQL is its last `length` bytes.
pub(super) fn trace_query(worker: &Worker, state: &State, request: &mut Request, length: usize) {
    let Some(sampler) = &worker.sampler else {
        return;
    };
    let wire = &mut request.wire;
    if !is_single(wire) {
        request.span = sampler.begin(None);
        return;
    }
    let text = wire.len() - length;
    let named = Named::by_query(wire, text, &state.common.lex, state.common.capabilities);
    request.span = sampler.begin(named.parent());
    if let Some(span) = &request.span
        && sampler.tracing.tells_server
    {
        named.replace(wire, &span.own);
        named.add_comment(wire, text, &span.own);
    }
}

/// Starts the span of a COM_STMT_PREPARE. Returns the trace context in its SQL, which the first execution also uses.
/// The SQL is not rewritten, because all executions share it.
pub(super) fn trace_preparation(
    worker: &Worker,
    state: &State,
    request: &mut Request,
) -> Option<TraceParent> {
    let sampler = worker.sampler.as_ref()?;
    let wire = &request.wire;
    let parent = is_single(wire)
        .then(|| Named::by_text(wire, PREPARE_TEXT_OFFSET, &state.common.lex).parent())
        .flatten();
    request.span = sampler.begin(parent);
    parent
}

/// Starts the span of a COM_STMT_EXECUTE. `parent` is the trace context from the statement's SQL.
pub(super) fn trace_execution(
    worker: &Worker,
    state: &State,
    request: &mut Request,
    id: u32,
    parent: Option<TraceParent>,
) {
    let (Some(sampler), Some(statement)) = (&worker.sampler, state.statements.get(&id)) else {
        return;
    };
    let wire = &mut request.wire;
    // Do not search for a trace context after long data: it is then unknown which values the packet contains.
    let named = if is_single(wire) && statement.long_data.is_empty() {
        let (count, types) = (statement.parameters, &statement.types);
        Named::by_execution(wire, count, types, state.common.capabilities)
    } else {
        Named::default()
    };
    request.span = sampler.begin(named.parent().or(parent));
    if let Some(span) = &request.span
        && sampler.tracing.tells_server
    {
        named.replace(wire, &span.own);
    }
}
