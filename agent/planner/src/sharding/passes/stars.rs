//! Replaces `*` by the names of the columns where rows of several shards are combined by position. While an ALTER TABLE goes
//! from shard to shard, or after one has stopped partway, the shards may have their columns in different orders.

use std::collections::BTreeSet;

use vt_sql::{
    splice::{Splices, quoted},
    syntax::NodeKind,
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::table::{RoutedTable, changed};

/// A query of one shard has no other order of columns to agree with.
pub fn of_query<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let sharded = all.iter().filter(|it| !it.is_copied);
    let shards = sharded.flat_map(|it| it.shards.iter().map(|shard| (it.keyspace.name, shard)));
    if BTreeSet::from_iter(shards).len() < 2 {
        return Ok(Unchanged);
    }
    expand(statement, all)
}

/// An INSERT .. SELECT may run in each shard, so it also gets a list of the columns that it fills.
pub fn of_insert<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if !statement.is_insert() || all.iter().all(|it| it.keyspace.shards.len() < 2) {
        return Ok(Unchanged);
    }
    match with_column_list(statement, all) {
        Some(text) => rewritten(text),
        None => expand(statement, all),
    }
}

fn with_column_list<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let child = |kind| tree.child(tree.root(), |it| it == kind);
    child(NodeKind::Query)?;
    let target = changed(statement, all)
        .next()
        .filter(|it| it.keyspace.shards.len() > 1)?;
    let visible = target.columns(statement).iter().filter(|it| it.is_visible);
    let names = Vec::from_iter(visible.map(|it| quoted(it.name.as_bytes())));
    let list = [b" (", &names.join(&b", "[..])[..], b")"].concat();
    let mut splices = Splices::default();
    match child(NodeKind::Columns) {
        _ if names.is_empty() => return None,
        None => splices.insert(tree.span(child(NodeKind::Table)?).end, list),
        Some(given) if tree.children(given).next().is_none() => {
            splices.replace(tree.span(given), list)
        }
        Some(_) => return None,
    }
    Some(splices.apply(statement.sql).bytes)
}

fn expand<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> PassResult {
    let (tree, resolver) = (statement.tree, ColumnResolver { statement, all });
    let tests = tree
        .descendants(tree.root())
        .filter(|it| tree.kind(*it) == NodeKind::Exists);
    let unread = Vec::from_iter(tests.filter_map(|it| tree.descendants(it).nth(2)));
    let mut splices = Splices::default();
    for block in statement
        .names
        .blocks
        .iter()
        .filter(|it| !unread.contains(&it.query))
    {
        let items = tree.items(block.node, NodeKind::SelectList);
        for star in items.filter(|it| tree.kind(*it) == NodeKind::Star) {
            let columns = resolver.columns_of(star, &block.tables).unwrap_or_default();
            let names = Vec::from_iter(columns.iter().map(|it| resolver.text_of(it.0, it.1)));
            // Tables of different keyspaces may have the same name.
            let are_clear = BTreeSet::from_iter(&names).len() == names.len();
            let are_known = all
                .iter()
                .filter(|it| block.tables.contains(&it.id))
                .all(|it| !it.columns(statement).is_empty());
            if are_clear && are_known && !names.is_empty() {
                splices.replace(tree.span(star), names.join(&b", "[..]));
            }
        }
    }
    rewritten((!splices.is_empty()).then(|| splices.apply(statement.sql).bytes))
}
