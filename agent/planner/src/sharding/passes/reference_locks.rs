//! FOR UPDATE on a reference table. The query reads one copy, but others read theirs, so its rows are first locked in all.

use vt_sql::{
    splice::quoted,
    syntax::{NodeKind, names::can_run_in_parts},
    value::is_null,
};

use super::pass::{PassOutcome::Unchanged, PassResult};
use crate::sharding::context::Statement;
use crate::sharding::dml::copies;
use crate::sharding::plan::Answer;
use crate::sharding::plan::query::source::RowLock;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::scan::{self, Scan};
use crate::sharding::select::union_branches::rows_needed;
use crate::sharding::sql::clauses::{aggregates_rows, order_by};
use crate::sharding::table::{RoutedTable, identity};

pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    // The planner's own queries are followed by a write to all copies.
    if statement.catalog.is_inner_query() {
        return Ok(Unchanged);
    }
    for copied in all.iter().filter(|it| it.is_copied && it.shards.len() > 1) {
        if statement.source().lock(copied.id) == Some(RowLock::Exclusive)
            && !lock_by_key(statement, all, copied)?
        {
            let scan = Scan::of(statement, copied);
            copies::lock(statement, copied, |it| {
                scan.select(b"COUNT(*)", it, b"", false)
            })?;
        }
    }
    Ok(Unchanged)
}

/// Locks just the rows that the query returns. False if they cannot be listed.
fn lock_by_key(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> Result<bool, Refusal> {
    let columns = match identity::columns(statement, copied) {
        Err(Refusal::Construct(_)) => return Ok(false),
        columns => columns?,
    };
    let Some((keys, locks)) = keys_query(statement, copied, &columns) else {
        return Ok(false);
    };
    let query = |locks: &[u8]| {
        let items = Item::all(copied.columns(statement), &columns);
        Query::new([&keys[..], locks].concat(), items)
    };
    let lock = |answer: &Answer| {
        let Answer::Rows(rows) = answer else {
            return Ok(false);
        };
        let rows = rows.iter().filter(|row| !row.iter().any(|it| is_null(it)));
        let mut rows = Vec::from_iter(rows.map(Vec::as_slice));
        rows.sort_unstable();
        rows.dedup();
        let clause = scan::lock(statement, copied);
        copies::lock_rows(statement, copied, (&columns, &rows), &clause).map(|()| true)
    };
    // A join locks the copy in its own shard. Two that each began there would then wait for each other.
    let skips = locks.to_ascii_uppercase().ends_with(b"LOCKED");
    if all.iter().any(|it| !it.is_copied) && !skips && statement.catalog.may_claim_rows() {
        lock(statement.questions.uncommitted(query(b""))?)?;
    }
    lock(statement.questions.attempt(query(&locks))?)
}

/// The query for the keys of the table's rows in the result, and its locking clauses. `None` unless the table is in the
/// statement's outermost block.
fn keys_query(
    statement: &Statement<'_>,
    copied: &RoutedTable<'_>,
    columns: &[String],
) -> Option<(Vec<u8>, Vec<u8>)> {
    let Statement { tree, names, .. } = *statement;
    let block = names.block(names.table(copied.id).block);
    let is_outermost = tree.children(tree.root()).any(|it| it == block.node);
    if !is_outermost || !can_run_in_parts(tree, statement.sql) {
        return None;
    }
    let text = |parent, is_it: fn(NodeKind) -> bool| {
        let node = tree.child(parent, is_it);
        node.map_or(Vec::new(), |it| [b" ", statement.text(it)].concat())
    };
    let alias = identity::alias(statement, copied);
    let list = columns.iter().map(|it| quoted(it.as_bytes()));
    let list = Vec::from_iter(list.map(|it| [&alias[..], b".", &it].concat()));
    let is_grouping = |it| matches!(it, NodeKind::GroupBy { .. } | NodeKind::Having);
    let reads_all = matches!(tree.kind(block.node), NodeKind::Select { distinct, calculates_rows } if distinct || calculates_rows)
        || tree.child(block.node, is_grouping).is_some()
        || aggregates_rows(statement, block);
    let page = match (
        tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. })),
        reads_all,
    ) {
        (Some(limit), false) => {
            let count = format!(" LIMIT {}", rows_needed(statement, limit)?);
            [order_by(statement, block)?, count.into_bytes()].concat()
        }
        _ => Vec::new(),
    };
    let query = [
        text(tree.root(), |it| matches!(it, NodeKind::With { .. })),
        [b" SELECT ", &list.join(&b", "[..])[..], b" FROM"].concat(),
        text(block.node, |it| it == NodeKind::From),
        text(block.node, |it| it == NodeKind::Where),
        page,
    ];
    let locks = block
        .locks
        .iter()
        .map(|it| [b" ", statement.text(*it)].concat());
    Some((
        query.concat().trim_ascii().to_vec(),
        locks.flatten().collect(),
    ))
}
