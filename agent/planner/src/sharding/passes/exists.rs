//! Gives an uncorrelated `EXISTS` the `LIMIT 1` that it implies, so that each shard stops at its
//! first row. MySQL would read the whole union of the shards before it looks for one.

use vt_sql::{
    splice::Splices,
    syntax::{NodeKind, names::Block},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::route::unit::Unit;
use crate::sharding::select::listing::combines_rows;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::RoutedTable;

pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Statement { tree, sql, .. } = statement;
    let nodes = tree.descendants(tree.root());
    let tests = nodes.filter(|it| tree.kind(*it) == NodeKind::Exists);
    let queries = tests.filter_map(|it| tree.children(tree.children(it).next()?).next());
    let mut splices = Splices::default();
    for query in queries {
        // Skip a query with its own LIMIT or locking clause, which shows as further children beside its SELECT.
        let is_whole = |block: &&Block| tree.children(query).eq([block.node]);
        if let Some(block) = statement.index.blocks_in(tree.span(query)).find(is_whole)
            && matches!(tree.kind(block.node), NodeKind::Select { .. })
            && !combines_rows(statement, block)
            && Unit::of(statement, all, block, None).is_some()
        {
            splices.insert(tree.span(query).end, " LIMIT 1");
            // EXISTS needs no columns, and `SELECT *` would transfer them all.
            let list = tree.child(block.node, |it| it == NodeKind::SelectList);
            if let Some(list) = list.filter(|it| statement.text(*it) == b"*") {
                splices.replace(tree.span(list), " 1 ");
            }
        }
    }
    if splices.is_empty() {
        return Ok(Unchanged);
    }
    keep_names(tree, sql, &mut splices);
    rewritten(splices.apply(sql).bytes)
}
