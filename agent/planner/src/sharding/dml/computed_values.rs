//! Evaluates expressions of an INSERT once and replaces them by literals, so that the row, the
//! choice of its shard and its lookup rows see the same UUID() or NOW().

use std::collections::BTreeMap;

use vt_sql::{
    splice::Splices,
    syntax::{NodeId, NodeKind, names::can_run_in_parts},
};

use super::insert::Insert;
use super::insert_rows::InsertRows;
use crate::sharding::catalog::Isolation;
use crate::sharding::context::Statement;
use crate::sharding::plan::query::Item;
use crate::sharding::refusal::{Refusal, construct};

/// The most values per query. They pass through a temporary table, and InnoDB allows at most 1,017 columns.
const VALUES_PER_QUERY: usize = 250;

/// Evaluates `values`, and returns the INSERT with literals in their place. `None` if `values` is empty.
pub fn with_literals(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
    values: &[NodeId],
) -> Result<Option<Vec<u8>>, Refusal> {
    if values.is_empty() {
        return Ok(None);
    }
    let statement = insert.statement;
    let rows = given.rows.iter();
    let targets: BTreeMap<_, _> = rows
        .flat_map(|it| it.values.iter().zip(&given.names))
        .collect();
    let item = |value: &NodeId| {
        let target = targets
            .get(value)
            .and_then(|it| insert.table.column(statement, it));
        Item::Computed(target.cloned())
    };
    let (mut splices, mut source) = (Splices::default(), statement.source().query());
    for values in values.chunks(VALUES_PER_QUERY) {
        for value in values {
            check(statement, *value)?;
        }
        for (place, value) in values.iter().enumerate() {
            let lead = if place == 0 { "SELECT " } else { ", " };
            source.text(lead).node(*value);
        }
        let query = source.finish(values.iter().map(item).collect());
        if needs_locks_first(insert, values) {
            statement.questions.new_rows(query.clone())?;
        }
        let rows = statement.questions.new_rows(query)?;
        let Some(row) = rows.first().filter(|it| it.len() == values.len()) else {
            return Err(Refusal::Confused);
        };
        for (value, literal) in values.iter().zip(row) {
            splices.replace(statement.tree.span(*value), literal.clone());
        }
    }
    Ok(Some(splices.apply(statement.sql).bytes))
}

/// MySQL runs subqueries in turn, so each sees the rows of a transaction that an earlier one has waited for. Replica sets run
/// theirs at the same time. Without gap locks, they therefore run twice: first to wait, and then for their values.
fn needs_locks_first(insert: &Insert<'_, '_>, values: &[NodeId]) -> bool {
    let statement = insert.statement;
    let tables = values.iter().flat_map(|it| statement.index.tables_in(*it));
    statement.catalog.isolation() == Isolation::ReadCommitted
        && tables.count() > 1
        && can_run_in_parts(statement.tree, statement.sql)
}

/// Refuses an expression that cannot be evaluated separately, because it reads other columns of the row.
fn check(statement: &Statement<'_>, value: NodeId) -> Result<(), Refusal> {
    let Statement { tree, names, .. } = statement;
    let mut nodes = tree.descendants(value);
    let own = nodes.find(|node| {
        tree.kind(*node) == NodeKind::Column
            && names
                .column(*node)
                .is_none_or(|it| it.block.0 == 0 || names.is_correlated(it))
    });
    match own {
        Some(column) => construct(format!(
            "an INSERT value that is computed from column {} of the same row; write the value itself",
            String::from_utf8_lossy(statement.text(column))
        )),
        None => Ok(()),
    }
}
