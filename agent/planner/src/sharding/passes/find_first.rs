//! UPDATE and DELETE that read tables of other shards. Inside the statement, such a table would be a
//! union without indexes that every shard copies again. So one locking SELECT finds the rows and
//! computes the values of subqueries, and the rows are then changed by key.

use vt_sql::{
    IgnoreCase,
    syntax::{
        NodeKind,
        names::{Owner, can_run_in_parts},
    },
};

use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, assigned};
use crate::sharding::dml::in_place::InPlace;
use crate::sharding::plan::Answer;
use crate::sharding::sql::clauses::{aggregates_rows, has_subquery};
use crate::sharding::table::{RoutedTable, keys, only_changed};

/// Plans the write as a locking SELECT plus changes by key. Leaves it to a later pass if that is not possible.
pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let (Some(table), tree) = (only_changed(statement, all), statement.tree) else {
        return Ok(Unchanged);
    };
    // A join or a LIMIT that shards cannot run independently is left to `by_key`.
    let gains = has_subquery(tree, tree.root()) || InPlace::of(statement, all).is_some();
    if !gains
        || statement.catalog.has_safe_updates()
        || !means_the_same_as_select(statement, all, table)
    {
        return Ok(Unchanged);
    }
    let assigned = assigned(statement, table);
    let gets_subquery = |column: &str| {
        assigned.iter().any(|(name, value)| {
            name.eq_ignore_case(column) && has_subquery(statement.tree, *value)
        })
    };
    let change = Change::of(statement, all, table, &gets_subquery)?;
    change.check_order()?;
    // Leave DELETE .. ORDER BY alone if foreign keys refer to the table: deleting by key would lose an order that they
    // may need.
    let has_order = tree
        .child(tree.root(), |it| it == NodeKind::OrderBy)
        .is_some();
    if change.is_delete() && has_order && !keys(statement, table)?.referencing.is_empty() {
        return Ok(Unchanged);
    }
    let Answer::Rows(rows) = statement.questions.attempt(change.rows_query(&[])?)? else {
        return Ok(Unchanged);
    };
    let rows = change.matched(rows, 0)?;
    nested_writes(statement, Vec::new(), change.by_key(&rows)?, Vec::new())
}

/// Whether a SELECT would compute the same values as the write, and would hide none of MySQL's errors for it.
fn means_the_same_as_select(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    table: &RoutedTable<'_>,
) -> bool {
    let Statement { tree, names, .. } = statement;
    let block = names.block(names.table(table.id).block);
    let has = |is_it: fn(NodeKind) -> bool| tree.child(tree.root(), is_it).is_some();
    let assigned = assigned(statement, table);
    let assignments = tree.child(tree.root(), |it| it == NodeKind::Assignments);
    let sets_known_columns = assignments.map_or(0, |it| tree.children(it).count())
        == assigned.len()
        && assigned
            .iter()
            .all(|(name, _)| table.column(statement, name).is_some());
    // A SELECT would see a generated column's old value, even if an earlier assignment of the UPDATE changes it.
    let later_values = assigned.iter().skip(1);
    let reads_generated = later_values
        .flat_map(|(_, value)| tree.descendants(*value))
        .filter_map(|it| table.column(statement, &statement.column_name(it)?))
        .any(|it| it.is_generated);
    // A sharded table that reads itself was already refused by `check_targets`, with MySQL's error 1093.
    let may_read_itself = table.table.is_none()
        && all
            .iter()
            .any(|it| it.id != table.id && it.name == table.name);
    let limits_join = block.tables.len() > 1
        && has(|it| matches!(it, NodeKind::OrderBy | NodeKind::Limit { .. }));
    let may_differ =
        reads_generated || may_read_itself || limits_join || aggregates_rows(statement, block);
    sets_known_columns
        && !may_differ
        && names.columns.iter().all(|it| it.owner != Owner::Unknown)
        && can_run_in_parts(tree, statement.sql)
}
