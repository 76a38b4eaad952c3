//! Optimizer hints for the router's own queries.

use crate::state::State;

/// The session's `max_join_size` is meant for its own queries, not for those by which the router checks a key.
pub(super) fn without_size_limit(state: &State, sql: Vec<u8>) -> Vec<u8> {
    match state.setting(b"max_join_size") {
        Some(_) => with_hint(sql, b"SET_VAR(sql_big_selects = ON)"),
        None => sql,
    }
}

/// Adds an optimizer hint to the first SELECT. It joins an existing hint comment, because MySQL reads only one.
pub(super) fn with_hint(sql: Vec<u8>, hint: &[u8]) -> Vec<u8> {
    const SELECT: &[u8] = b"SELECT";
    let Some(at) = sql.windows(SELECT.len()).position(|it| it == SELECT) else {
        return sql;
    };
    let (head, rest) = sql.split_at(at + SELECT.len());
    match rest.trim_ascii_start().strip_prefix(b"/*+") {
        Some(others) => [head, b" /*+ ", hint, b" ", others].concat(),
        None => [head, b" /*+ ", hint, b" */", rest].concat(),
    }
}
