//! An UPDATE below REPEATABLE READ whose new values read other shards. MySQL opens their snapshot only when it has locked a
//! row, so they include the changes of whoever held that row. Here they would be read first, so the rows are locked before that.

use vt_sql::syntax::{NodeKind, names::can_run_in_parts};

use super::pass::{PassOutcome::Unchanged, PassResult};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::Change;
use crate::sharding::dml::in_place::InPlace;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::table::{RoutedTable, only_changed};

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let (Some(table), tree) = (only_changed(statement, all), statement.tree) else {
        return Ok(Unchanged);
    };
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
        statement.questions.attempt(query)?;
    }
    Ok(Unchanged)
}
