//! INSERT .. SELECT. It runs inside each shard if the rows stay in their shard. Otherwise the rows
//! are read first and inserted as VALUES, in batches if they are many.

use vt_sql::{
    splice::Splices,
    syntax::{
        NodeId, NodeKind, Operator,
        names::{Owner, Source, TableId},
    },
};

use super::constants::with_clock;
use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::dml::enum_errors;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_batches::Batches;
use crate::sharding::dml::insert_source::{SourceQuery, target_columns};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answer, Route, StepKind, WriteStep};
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
    let columns = columns_of_query(insert);
    if !columns.is_empty() {
        return row_by_row(insert, query, &columns);
    }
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
    if let Some(query) = insert
        .query()
        .filter(|_| columns_of_query(insert).is_empty())
    {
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
    if rows.is_empty() {
        return planned(Route::Steps(Vec::new()));
    }
    check_values(insert, query, names, rows)?;
    let rows = Vec::from_iter(rows.iter().map(Vec::as_slice));
    rewritten(
        as_values(insert, query, &rows)
            .apply(insert.statement.sql)
            .bytes,
    )
}

/// Fails if `rows`, of which there is one at least, are not what the columns `names` would get on one server.
fn check_values(
    insert: &Insert<'_, '_>,
    query: NodeId,
    names: &[Vec<u8>],
    rows: &[impl AsRef<[Vec<u8>]>],
) -> Result<(), Refusal> {
    let statement = insert.statement;
    if rows[0].as_ref().len() != names.len() {
        return Err(Refusal::ColumnCount(1));
    }
    for (place, name) in names.iter().enumerate() {
        if let Some(column) = insert.table.column(statement, name) {
            let values = rows.iter().map(|it| &it.as_ref()[place][..]);
            enum_errors::check_copy(column, values, || {
                enum_errors::is_in_query(insert, place, locks_of_source(insert, query))
            })?;
        }
    }
    Ok(())
}

fn as_values(insert: &Insert<'_, '_>, query: NodeId, rows: &[&[Vec<u8>]]) -> Splices {
    let rows = rows
        .iter()
        .map(|row| [b"(", &row.join(&b", "[..])[..], b")"].concat());
    let rows: Vec<_> = rows.collect();
    let mut splices = Splices::default();
    let values = [b"VALUES ", &rows.join(&b", "[..])[..]].concat();
    splices.replace(insert.statement.tree.span(query), values);
    splices
}

/// Upserts each row by itself, with its values in place of the query's `columns` in ON DUPLICATE KEY UPDATE.
fn row_by_row(insert: &Insert<'_, '_>, query: NodeId, columns: &[NodeId]) -> PassResult {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let block = SourceQuery::of(insert).map(|it| it.block);
    let is_known = |it: &NodeId| {
        let owner = statement.names.column(*it).map(|it| it.owner);
        matches!((owner, block), (Some(Owner::Table(table)), Some(block)) if block.tables.contains(&table))
    };
    let list = block.and_then(|it| tree.child(it.node, |it| it == NodeKind::SelectList));
    let is_distinct = SourceQuery::of(insert).is_some_and(SourceQuery::is_distinct);
    let Some(list) = list.filter(|_| columns.iter().all(is_known) && !is_distinct) else {
        return construct(
            "ON DUPLICATE KEY UPDATE that reads a column of a DISTINCT query or a UNION, or one that is unknown; use VALUES(column)",
        );
    };
    let names = target_columns(insert);
    let targets = names.iter().map(|it| insert.table.column(statement, it));
    let assigned = Vec::from_iter(columns.iter().map(|it| assigned_column(insert, *it)));
    let targets = targets.chain(assigned.iter().copied());
    let items = targets.map(|it| Item::Computed(it.cloned())).collect();
    let mut source = statement.source().query();
    let source = source.select_too(list, columns).node(query);
    let rows =
        (statement.questions).rows(source.without_options(statement.options).finish(items))?;
    let (rows, values): (Vec<_>, Vec<_>) = rows.iter().map(|it| it.split_at(names.len())).unzip();
    if !rows.is_empty() {
        check_values(insert, query, &names, &rows)?;
    }
    // A literal has neither the collation nor the type of its column. Only a number computes alike without them.
    for (place, column) in columns
        .iter()
        .enumerate()
        .filter(|it| assigned[it.0].is_none())
    {
        let is_number =
            |it: &[u8]| it == b"NULL" || it.iter().all(|it| b"0123456789.+-e".contains(it));
        if !is_computed_as_number(statement, *column)
            || !values.iter().all(|it| is_number(&it[place]))
        {
            return construct(format!(
                "ON DUPLICATE KEY UPDATE that computes with {}, a column of the INSERT's SELECT, other than as a number; use VALUES(column)",
                String::from_utf8_lossy(statement.text(*column))
            ));
        }
    }
    let steps = rows.iter().zip(values).map(|(row, values)| {
        let mut splices = as_values(insert, query, &[row]);
        for (column, value) in columns.iter().zip(values) {
            splices.replace(tree.span(*column), [b"(", &value[..], b")"].concat());
        }
        WriteStep::new(
            StepKind::Statement(splices.apply(statement.sql).bytes),
            true,
        )
    });
    planned(Route::Steps(steps.collect()))
}

/// The column to which ON DUPLICATE KEY UPDATE assigns this value as it is.
fn assigned_column<'a>(insert: &Insert<'_, 'a>, value: NodeId) -> Option<&'a Column> {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let mut assignments = tree
        .descendants(tree.root())
        .filter(|it| tree.kind(*it) == NodeKind::Assignment);
    let assignment =
        assignments.find(|it| tree.children(*it).nth(1).map(|it| tree.bare(it)) == Some(value))?;
    let name = tree.children(tree.children(assignment).next()?).last()?;
    insert
        .table
        .column(statement, &tree.span(name).name_of(statement.sql))
}

/// Whether no function around the column could read it as a string, which a FLOAT or a ZEROFILL prints in its own way.
fn is_computed_as_number(statement: &Statement<'_>, column: NodeId) -> bool {
    const OF_NUMBERS: &str = "ABS COALESCE GREATEST IF IFNULL LEAST ROUND";
    let tree = statement.tree;
    let mut around = tree
        .descendants(tree.root())
        .filter(|it| tree.descendants(*it).any(|it| it == column));
    around.all(|node| match tree.kind(node) {
        NodeKind::Call { .. } => statement.calls(node, OF_NUMBERS),
        kind => !matches!(
            kind,
            NodeKind::Like { .. } | NodeKind::Regexp { .. } | NodeKind::Operator(Operator::Concat)
        ),
    })
}

/// The columns of the query that ON DUPLICATE KEY UPDATE reads.
fn columns_of_query(insert: &Insert<'_, '_>) -> Vec<NodeId> {
    let statement = insert.statement;
    let tree = statement.tree;
    let Some(changes) = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate) else {
        return Vec::new();
    };
    let is_of_query = |node: &NodeId| {
        let column = statement.names.column(*node);
        match column.map(|it| (it.owner, it.block.0)) {
            Some((Owner::Table(table), 0)) => statement.names.table(table).block.0 != 0,
            Some((_, block)) => block == 0,
            None => tree.kind(*node) == NodeKind::Column,
        }
    };
    tree.descendants(changes).filter(is_of_query).collect()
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
