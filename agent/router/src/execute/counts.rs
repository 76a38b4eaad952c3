//! `ROW_COUNT()` and `FOUND_ROWS()` inside a sharded statement. That may run on another connection than the previous one,
//! or after statements of the router, so the router fetches the counts first and writes them into its SQL.

use vt_planner::sharding::Refusal;
use vt_sql::Traits;

use super::{Executor, ServerStatement};
use crate::analysis::Analysis;
use crate::backend::Failure;
use crate::backend::diagnostics::Diagnostics;
use crate::users::Needs;

/// As ASCII bytes, whatever the session's character sets are.
const QUESTION: &str = "SELECT CAST(CAST(CONCAT_WS(SPACE(1), ROW_COUNT(), FOUND_ROWS(), @@warning_count, @@error_count) \
    AS CHAR CHARACTER SET ascii) AS BINARY) LIMIT 1";

fn parse(answer: &[u8]) -> Option<Diagnostics> {
    let mut counts = std::str::from_utf8(answer).ok()?.split(' ');
    Some(Diagnostics {
        // The count is -1 after a query with rows.
        affected_rows: counts.next()?.parse().ok(),
        found_rows: counts.next()?.parse().ok(),
        warnings: counts.next()?.parse().unwrap_or(u16::MAX),
        is_error: counts.next()? != "0",
        ..Diagnostics::default()
    })
}

/// Keeps the previous statement's counts in the router, unless this one can simply go to the same connection.
pub async fn fetch_counts(executor: &mut Executor<'_>, analysis: &Analysis) -> Result<(), Failure> {
    let may_go_elsewhere = analysis.needs != Needs::NONE
        || analysis.traits.intersects(Traits::USER_VARIABLES)
            && executor.transaction.is_distributed();
    let is_needed = may_go_elsewhere
        && executor.context.diagnostics.is_none()
        && analysis.first.kind.computes_now()
        && analysis.first.rest.is_none()
        && (executor.transaction.is_distributed() || executor.catalog_for(analysis).is_some());
    if is_needed {
        let (target, sql) = (executor.transaction.last_target(), QUESTION.into());
        let result = executor.result_of(&ServerStatement { target, sql }).await?;
        let answer = result.rows.concat().pop().flatten();
        let counts = answer.and_then(|it| parse(&it)).ok_or(Refusal::Confused)?;
        executor.context.keep_diagnostics(counts);
    }
    Ok(())
}
