//! INSERT .. SELECT. It runs inside each shard if the rows stay in their shard. Otherwise the rows
//! are read first and inserted as VALUES, in batches if they are many.

use vt_sql::{
    splice::Splices,
    syntax::{
        NodeId, NodeKind,
        names::{Owner, Source, TableId},
    },
};

use super::constants::with_clock;
use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::dml::enum_errors;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_batches::Batches;
use crate::sharding::dml::insert_source::target_columns;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answer, Route};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::reads_snapshot;

/// Replaces NOW() in INSERT .. SELECT by a literal, or each shard and each batch would use a different time.
pub fn clock(insert: &Insert<'_, '_>) -> PassResult {
    let mut sources = insert.all.iter().filter(|it| it.id != insert.table.id);
    if insert.spreads_query() && sources.any(|it| it.shards.len() > 1 && !it.is_copied) {
        return rewritten(with_clock(insert.statement)?);
    }
    Ok(Unchanged)
}

/// Runs the query of INSERT .. SELECT, and rewrites the statement with its rows as VALUES.
pub fn run(insert: &Insert<'_, '_>) -> PassResult {
    let statement = insert.statement;
    let Some(query) = insert.query() else {
        return Ok(Unchanged);
    };
    check_duplicates(insert)?;
    let (names, reading) = reading(insert, query);
    if let Some(batches) = Batches::of(insert) {
        let mut first_try = reading.clone();
        first_try.rows_max = batches.rows_max();
        match statement.questions.attempt(first_try)? {
            Answer::Rows(rows) => return with_rows(insert, query, &names, rows),
            Answer::TooLarge if reads_snapshot(statement, insert.all) => {
                return rewritten(statement.source().all_shared());
            }
            Answer::TooLarge => {
                if let Some(steps) = batches.steps()? {
                    return planned(Route::Steps(steps));
                }
            }
            _ => {}
        }
    }
    with_rows(insert, query, &names, statement.questions.rows(reading)?)
}

/// For a query without locks, which each shard would read from another snapshot. Its rows are read at once if they are few.
/// Otherwise it gets locks, which keep them from changing between the shards.
pub fn at_once_or_locked(insert: &Insert<'_, '_>) -> PassResult {
    let statement = insert.statement;
    if let (Some(query), Ok(())) = (insert.query(), check_duplicates(insert)) {
        let (names, mut reading) = reading(insert, query);
        reading.rows_max = statement.catalog.batch_rows();
        if let Answer::Rows(rows) = statement.questions.attempt(reading)? {
            match with_rows(insert, query, &names, rows) {
                Err(Refusal::Construct(_)) => {}
                outcome => return outcome,
            }
        }
    }
    rewritten(statement.source().all_shared())
}

/// The columns that the statement fills, and the query for their values.
fn reading(insert: &Insert<'_, '_>, query: NodeId) -> (Vec<Vec<u8>>, Query) {
    let (statement, names) = (insert.statement, target_columns(insert));
    let targets = names.iter().map(|it| insert.table.column(statement, it));
    let items = targets.map(|it| Item::Computed(it.cloned())).collect();
    let mut source = statement.source().query();
    let reading = (source.node(query).without_options(statement.options)).finish(items);
    (names, reading)
}

/// Rewrites INSERT .. SELECT with `rows`, for the columns `names`, in place of its query.
fn with_rows(
    insert: &Insert<'_, '_>,
    query: NodeId,
    names: &[Vec<u8>],
    rows: &[Vec<Vec<u8>>],
) -> PassResult {
    let statement = insert.statement;
    if rows.is_empty() {
        return planned(Route::Steps(Vec::new()));
    }
    if rows[0].len() != names.len() {
        return Err(Refusal::ColumnCount(1));
    }
    for (place, name) in names.iter().enumerate() {
        if let Some(column) = insert.table.column(statement, name) {
            let values = rows.iter().map(|it| &it[place][..]);
            enum_errors::check_copy(column, values, || {
                enum_errors::is_in_query(insert, place, locks_of_source(insert, query))
            })?;
        }
    }
    let rows = rows
        .iter()
        .map(|row| [b"(", &row.join(&b", "[..])[..], b")"].concat());
    let rows: Vec<_> = rows.collect();
    let mut splices = Splices::default();
    let values = [b"VALUES ", &rows.join(&b", "[..])[..]].concat();
    splices.replace(statement.tree.span(query), values);
    rewritten(splices.apply(statement.sql).bytes)
}

/// Refuses ON DUPLICATE KEY UPDATE that names columns of the query, because the query is replaced by its rows.
fn check_duplicates(insert: &Insert<'_, '_>) -> Result<(), Refusal> {
    let statement = insert.statement;
    let tree = statement.tree;
    let Some(changes) = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate) else {
        return Ok(());
    };
    let is_of_query = |node: &NodeId| {
        let column = statement.names.column(*node);
        match column.map(|it| (it.owner, it.block.0)) {
            Some((Owner::Table(table), 0)) => statement.names.table(table).block.0 != 0,
            Some((_, block)) => block == 0,
            None => tree.kind(*node) == NodeKind::Column,
        }
    };
    match tree.descendants(changes).find(is_of_query) {
        Some(column) => construct(format!(
            "ON DUPLICATE KEY UPDATE that reads {}, a column of the INSERT's SELECT; use VALUES(column)",
            String::from_utf8_lossy(statement.text(column))
        )),
        None => Ok(()),
    }
}

/// The locking clause to append to the query, if any.
fn locks_of_source(insert: &Insert<'_, '_>, query: NodeId) -> &'static [u8] {
    let locks = insert.all.len() > 1 && insert.statement.source().locks_all_reads();
    if locks && may_lock(insert, query) {
        b" FOR SHARE"
    } else {
        b""
    }
}

/// Whether FOR SHARE may be appended to the query.
fn may_lock(insert: &Insert<'_, '_>, query: NodeId) -> bool {
    let Insert { statement, .. } = insert;
    let tree = statement.tree;
    let is_stored = |it: &TableId| {
        let source = statement.names.table(*it).source;
        matches!(source, Source::Stored { .. })
    };
    let mut blocks = statement.names.blocks.iter();
    tree.child(query, |it| {
        matches!(it, NodeKind::Lock { .. } | NodeKind::Into)
    })
    .is_none()
        && blocks.any(|block| {
            matches!(tree.kind(block.node), NodeKind::Select { .. })
                && tree.children(query).any(|it| it == block.node)
                && !block.tables.is_empty()
                && block.tables.iter().all(is_stored)
        })
}
