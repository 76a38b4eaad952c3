//! INSERT and REPLACE: sends each row to the shard of its sharding key.

use std::collections::BTreeMap;

use vt_sql::{IgnoreCase, splice::Splices, syntax::NodeKind};

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use super::{keys_of_insert, lookup_writes};
use crate::sharding::context::Statement;
use crate::sharding::dml::insert::{Insert, with_steps};
use crate::sharding::dml::insert_rows::{Duplicates, InsertRows, Row};
use crate::sharding::dml::{computed_values, keyspace_ids};
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::literal::Key;
use crate::sharding::table::{RoutedTable, changed, shard_of};

pub fn column_list(statement: &Statement<'_>) -> PassResult {
    if !statement.is_insert() {
        return Ok(Unchanged);
    }
    rewritten(with_empty_list(statement))
}

/// Normalises the column list, so that a missing list means all columns and an empty list none: `INSERT INTO t VALUES
/// ()` gets an empty list, and `INSERT INTO t () VALUES (1)` loses it. `None` if no change is needed.
fn with_empty_list(statement: &Statement<'_>) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let child = |kind| tree.child(tree.root(), |it| it == kind);
    let is_empty = |node| tree.children(node).next().is_none();
    let are_empty = tree.children(child(NodeKind::Values)?).all(is_empty);
    let mut splices = Splices::default();
    match child(NodeKind::Columns) {
        None if are_empty => splices.insert(tree.span(child(NodeKind::Table)?).end, " ()"),
        Some(list) if !are_empty && is_empty(list) => splices.replace(tree.span(list), " "),
        _ => return None,
    }
    Some(splices.apply(statement.sql).bytes)
}

pub fn unsharded(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) -> PassResult {
    if !statement.is_insert() {
        return Ok(Unchanged);
    }
    match changed(statement, all).next() {
        None => construct("INSERT into a system table; insert only into tables of a keyspace"),
        Some(table) if table.table.is_some() => Ok(Unchanged),
        Some(table) => {
            let target = Target::at(&table.keyspace, 0);
            planned(Route::One(target.part(statement, all, Some(0))?))
        }
    }
}

/// Refuses an INSERT into an unknown table, unless it may be temporary.
pub fn unknown_table(insert: &Insert<'_, '_>) -> PassResult {
    let table = insert.table;
    if !table.columns(insert.statement).is_empty() {
        return Ok(Unchanged);
    }
    match insert.home().filter(|_| table.is_unlisted()) {
        // Pass an unknown table on to the server: it may be a temporary table, which only the server knows.
        Some(shard) => planned(insert.whole(shard)?),
        None => Err(Refusal::UnknownTable {
            keyspace: table.keyspace.name.to_owned(),
            table: insert.name(),
        }),
    }
}

/// Plans an INSERT into a table pinned to one shard, unless its SELECT's rows first need ids or checks of their keys.
pub fn pinned(insert: &Insert<'_, '_>) -> PassResult {
    let Some(shard) = insert.home().filter(|_| !insert.table.is_copied) else {
        return Ok(Unchanged);
    };
    if insert.query().is_some()
        && (insert.vschema.auto_increment.is_some() || keys_of_insert::needs_rows(insert)?)
    {
        return Ok(Unchanged);
    }
    planned(insert.whole(shard)?)
}

/// Replaces the expressions in vindex columns by their values.
pub fn vindex_values(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    let computed = given.computed(insert.statement, |column| {
        let mut columns = insert.vschema.vindexes.iter().flat_map(|it| &it.columns);
        columns.any(|it| it.eq_ignore_case(column))
    });
    rewritten(computed_values::with_literals(insert, given, &computed)?)
}

/// The last pass for an INSERT. Subqueries are computed first if the rows go to several shards.
pub fn by_rows(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    let tree = insert.statement.tree;
    let ids = keyspace_ids::of_rows(insert, given)?;
    let mut by_shard: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
    for (row, id) in given.rows.iter().zip(&ids) {
        let shard = shard_of(insert.table, id.clone())?;
        by_shard.entry(shard).or_default().push(row);
    }
    let reading = given.values(|_, value| {
        let mut nodes = tree.descendants(value);
        nodes.any(|it| tree.kind(it) == NodeKind::Subquery)
    });
    if !reading.is_empty() && by_shard.len() > 1 {
        return rewritten(computed_values::with_literals(insert, given, &reading)?);
    }
    let mut parts = Vec::new();
    for (shard, rows) in by_shard {
        if reading.is_empty() {
            insert.blocks(given, shard, &rows, &mut parts)?;
        } else {
            parts.push(insert.part(given, shard, None)?);
        }
    }
    let numbered = insert
        .table
        .columns(insert.statement)
        .iter()
        .find(|it| it.is_numbered);
    if let Some((column, row)) = numbered.zip(given.rows.last())
        && parts.len() > 1
        && !insert.statement.is_upsert()
        && let Key::Integer(id) = given.key(insert.statement, row, &column.name)
    {
        insert
            .statement
            .questions
            .last_row_id
            .set(id.try_into().ok());
    }
    let lookups = match given.duplicates {
        Duplicates::UpdatedInShard | Duplicates::ReplacedInShard => Vec::new(),
        _ => lookup_writes::inserted(insert, given, &ids)?,
    };
    let has_lookups = !lookups.is_empty();
    let route = with_steps(lookups, parts);
    match given.duplicates {
        Duplicates::NoneSoFar => {
            let mut steps = route.into_steps()?;
            for step in &mut steps {
                step.inserts_one = step.counts;
            }
            // After a guess, a row that IGNORE skips counts as one that another session has overtaken.
            if insert.ignores() && !insert.may_guess_new() {
                steps = row_before_entries(steps);
            }
            planned(Route::Steps(steps))
        }
        Duplicates::LeftToShard if has_lookups && insert.ignores() => {
            planned(Route::Steps(row_before_entries(route.into_steps()?)))
        }
        _ => planned(route),
    }
}

/// IGNORE also skips a row that breaks a foreign key or a check, and then its lookup entries must not be stored. Those of
/// a consistent lookup still come first: without a row they do no harm.
fn row_before_entries(mut steps: Vec<WriteStep>) -> Vec<WriteStep> {
    steps.sort_by_key(|it| matches!(it.what, StepKind::Statement(_)));
    for step in &mut steps {
        step.may_be_skipped = step.counts;
    }
    steps
}
