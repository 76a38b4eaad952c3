//! `FOUND_ROWS()` after a query whose OFFSET or `SQL_CALC_FOUND_ROWS` a server has applied, but whose result the router ends.

use vt_planner::sharding::Route;
use vt_sql::LexOptions;
use vt_sql::syntax::{Modes, NodeKind, parse};

use super::{Executor, Reply};
use crate::backend::Failure;
use crate::error::RouterError;
use crate::rights::has;

impl Executor<'_> {
    /// Adds the rows that the server has skipped to those that it has sent.
    pub(super) async fn count_offset(
        &mut self,
        mut reply: Reply,
        route: &Route,
        sql: &[u8],
    ) -> Result<Reply, Failure> {
        let (Reply::EndOfRows(diagnostics, _), [part], false) =
            (&mut reply, route.parts(), matches!(route, Route::Merged(_)))
        else {
            return Ok(reply);
        };
        if !has(sql, b"sql_calc_found_rows") {
            let Some(offset @ 1..) = offset(sql, &self.state.common.lex, self.state.modes()) else {
                return Ok(reply);
            };
            if diagnostics.sent_rows > 0 {
                diagnostics.found_rows = Some(offset.saturating_add(diagnostics.sent_rows));
                return Ok(reply);
            }
        }
        // Only the server knows how many rows there were after a page, or before an empty one.
        let question = self.statement_at(
            Some(part),
            b"SELECT CAST(FOUND_ROWS() AS BINARY) LIMIT 1".to_vec(),
        )?;
        diagnostics.found_rows = match self.result_of(&question).await {
            Ok(result) => {
                let count = result.rows.concat().pop().flatten();
                count.and_then(|it| String::from_utf8(it).ok()?.parse().ok())
            }
            Err(Failure::Answer(RouterError::DiagnosticsLost)) => None,
            Err(failure) => return Err(failure),
        };
        Ok(reply)
    }
}

/// The offset in the LIMIT of the whole query.
fn offset(sql: &[u8], options: &LexOptions, modes: Modes) -> Option<u64> {
    let tree = parse(sql, options, modes).ok()?;
    let limit = tree.child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }))?;
    let numbers = Vec::from_iter(tree.children(limit));
    let offset = match (&numbers[..], tree.kind(limit)) {
        ([offset, _], NodeKind::Limit { offset_first: true }) | ([_, offset], _) => *offset,
        _ => return None,
    };
    std::str::from_utf8(tree.span(offset).of(sql))
        .ok()?
        .parse()
        .ok()
}
