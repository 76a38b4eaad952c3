//! Writes the values of a COM_STMT_EXECUTE into the text of its statement.

use std::collections::BTreeMap;

use vt_planner::sharding::with_names_of_parameters;
use vt_sql::{Lexer, Span, TokenKind};
use vt_wire::Malformed;
use vt_wire::command::Command;
use vt_wire::packet::{HEADER_LENGTH, Header};
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters};
use vt_wire::values::Value;

use super::literal::{Writer, as_derived};
use crate::error::RouterError;
use crate::state::State;

/// A statement's text with the values of one execution.
pub struct Bound {
    pub sql: Vec<u8>,
    /// The offset of the first substituted value. Up to there, `sql` equals the client's text.
    pub first: usize,
    /// Where each value is in `sql`.
    pub values: Vec<Span>,
    pub wants_cursor: bool,
}

/// Writes the parameter values of a COM_STMT_EXECUTE (`payload`) into `sql`, the text of prepared statement `id`.
pub fn bind(state: &State, payload: &[u8], id: u32, sql: &[u8]) -> Result<Bound, RouterError> {
    let (mut values, flags) = values(state, payload, id)?;
    let types = state.statements.get(&id).map(|it| &it.derived_types);
    for (value, derived) in values.iter_mut().zip(types.into_iter().flatten()) {
        if let Some(converted) = as_derived(value, *derived) {
            *value = converted;
        }
    }
    let length = sql.len();
    let named = with_names_of_parameters(sql, &state.common.lex, state.modes());
    let (sql, values) = with_values(state, named.as_deref().unwrap_or(sql), &values);
    Ok(Bound {
        sql,
        // A space precedes each value.
        first: values.first().map_or(length, |it| it.start - 1),
        values,
        wants_cursor: flags & !PARAMETER_COUNT_AVAILABLE != 0,
    })
}

/// The values and the flags of an execution.
pub(super) fn values(
    state: &State,
    payload: &[u8],
    id: u32,
) -> Result<(Vec<Value>, u8), RouterError> {
    let (statement, capabilities) = (state.statements.get(&id), state.common.capabilities);
    let statement = statement.ok_or(RouterError::UnknownStatement(id))?;
    let Command::StmtExecute {
        flags, parameters, ..
    } = Command::parse(payload, capabilities)?
    else {
        return Err(RouterError::UnknownStatement(id));
    };
    let count = statement.parameters;
    let Some(parsed) = Parameters::parse(parameters, count, flags, capabilities)? else {
        return Ok((Vec::new(), flags));
    };
    let types = parsed.types.unwrap_or(&statement.types);
    let long = long_data(&statement.long_data)?;
    Ok((parsed.values(count, types, &long, capabilities)?, flags))
}

/// The SQL with each `?` replaced by its value, and where these values are.
fn with_values(state: &State, sql: &[u8], values: &[Value]) -> (Vec<u8>, Vec<Span>) {
    let mut spans = Vec::with_capacity(values.len());
    let charset = state.charset();
    let writer = Writer {
        options: state.common.lex,
        charset: &charset,
    };
    let mut out = Vec::with_capacity(sql.len() + 16 * values.len());
    let (mut at, mut values) = (0, values.iter());
    for token in Lexer::new(sql, &state.common.lex) {
        if token.kind != TokenKind::Placeholder {
            continue;
        }
        out.extend_from_slice(&sql[at..token.span.start]);
        // Add a space, so that `-?` with a negative value does not become `--`, the start of a comment.
        out.push(b' ');
        let start = out.len();
        out.extend(
            values
                .next()
                .map_or_else(Vec::new, |value| writer.value(value)),
        );
        spans.push(Span::new(start, out.len()));
        at = token.span.end;
    }
    out.extend_from_slice(&sql[at..]);
    (out, spans)
}

/// The long data sent before the execution, by parameter index.
fn long_data(wire: &[u8]) -> Result<BTreeMap<u16, Vec<u8>>, Malformed> {
    let mut found: BTreeMap<u16, Vec<u8>> = BTreeMap::new();
    let (mut rest, mut last) = (wire, None);
    while let Some(header) = Header::peek(rest) {
        let end = (HEADER_LENGTH + header.length).min(rest.len());
        let payload = &rest[HEADER_LENGTH..end];
        match last {
            // This packet continues a command that spans several packets.
            Some(parameter) => found
                .entry(parameter)
                .or_default()
                .extend_from_slice(payload),
            None => {
                let mut reader = vt_wire::PayloadReader::new(payload);
                reader.u8()?;
                reader.u32()?;
                let parameter = reader.u16()?;
                found
                    .entry(parameter)
                    .or_default()
                    .extend_from_slice(reader.rest());
                last = Some(parameter);
            }
        }
        if header.length < vt_wire::packet::PAYLOAD_LENGTH_MAX {
            last = None;
        }
        rest = &rest[end..];
    }
    Ok(found)
}
