//! An UPDATE below REPEATABLE READ whose new values read other shards. MySQL opens their snapshot only when it has locked a
//! row, so they include the changes of whoever held that row. Here they would be read first, so the rows are locked before that.
//!
//! The same goes for a DELETE of parents that reads other shards. Until a parent is locked it can get a child, which the
//! condition would not see.

use vt_sql::syntax::{NodeKind, names::can_run_in_parts};

use super::pass::{PassOutcome::Unchanged, PassResult};
use crate::sharding::catalog::Isolation;
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::Change;
use crate::sharding::dml::copies;
use crate::sharding::dml::in_place::InPlace;
use crate::sharding::plan::Answer;
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::table::{RoutedTable, identity, keys, only_changed};

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let (Some(table), tree) = (only_changed(statement, all), statement.tree) else {
        return Ok(Unchanged);
    };
    if all.len() > 1 && statement.catalog.isolation() == Isolation::ReadCommitted {
        lock_parents(statement, all, table)?;
    }
    if all.len() == 1 || statement.source().locks_all_reads() {
        return Ok(Unchanged);
    }
    // A subquery in another clause opens the snapshot before any wait.
    let is_free = |it| matches!(tree.kind(it), NodeKind::Assignments | NodeKind::With { .. });
    let mut clauses = tree.children(tree.root());
    if clauses.all(|it| is_free(it) || !has_subquery(tree, it))
        && can_run_in_parts(tree, statement.sql)
        && InPlace::of(statement, all)
            .is_none_or(|it| it.reads_other_shards() || it.mixes_snapshots(statement))
    {
        let query = Change::of(statement, all, table, &|_| false)?.keys_query()?;
        let answer = statement.questions.attempt(query)?;
        // A reader may hold the row in another copy than the first.
        if let (Answer::Rows(rows), true) = (answer, table.is_copied) {
            let columns = identity::columns(statement, table)?;
            let rows = Vec::from_iter(rows.iter().map(Vec::as_slice));
            copies::lock_rows(statement, table, (&columns, &rows), b" FOR UPDATE")?;
        }
    }
    Ok(Unchanged)
}

fn lock_parents(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    table: &RoutedTable<'_>,
) -> Result<(), Refusal> {
    let tree = statement.tree;
    if matches!(tree.kind(tree.root()), NodeKind::Delete { .. })
        && can_run_in_parts(tree, statement.sql)
        && InPlace::of(statement, all).is_none_or(|it| it.reads_other_shards())
        && !keys(statement, table)?.referencing.is_empty()
    {
        let query = Change::of(statement, all, table, &|_| false)?.keys_query()?;
        // A later pass asks the same, and must not get this answer.
        statement.questions.attempt(query.anew())?;
    }
    Ok(())
}
