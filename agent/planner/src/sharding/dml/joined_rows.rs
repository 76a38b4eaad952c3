//! The rows of a write that may change several tables.

use std::collections::BTreeSet;

use super::by_key::{Change, MatchedRow};
use crate::sharding::catalog::Isolation;
use crate::sharding::context::Statement;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::{RoutedTable, changed};

/// Finds the rows of each changed table, by one query for each. Without gap locks, a later query may see a new row that an
/// earlier one has missed, so the earlier ones are asked again, and the statement is repeated if they have changed.
pub fn rows_of_each<'s, 'a>(
    statement: &'s Statement<'a>,
    all: &'s [RoutedTable<'a>],
) -> Result<Vec<(Change<'s, 'a>, Vec<MatchedRow<'a>>)>, Refusal> {
    let mut found = Vec::new();
    for used in changed(statement, all) {
        let change = Change::of(statement, all, used, &|_| false)?;
        let rows = change.rows(&[])?;
        found.push((change, rows));
    }
    let locks_gaps = statement.catalog.isolation() > Isolation::ReadCommitted;
    for (change, rows) in found.iter().rev().skip(1).filter(|_| !locks_gaps) {
        let query = change.rows_query(&[])?.anew();
        let again = change.matched(statement.questions.rows(query)?, 0)?;
        let known = BTreeSet::from_iter(change.keys(rows).1);
        if change.keys(&again).1.iter().any(|it| !known.contains(it)) {
            return Err(Refusal::Overtaken);
        }
    }
    Ok(found)
}
