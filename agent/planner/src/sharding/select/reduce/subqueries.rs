//! Conditions that a shard can evaluate with its own tables: the client's subqueries on the sharding key, and
//! semi-joins that the planner adds.

use std::collections::BTreeSet;

use vt_sql::{
    splice::{Splices, qualified},
    syntax::{
        NodeId, NodeKind,
        names::{ConditionPlace, Owner, TableId, is_repeatable_with_subqueries},
    },
};

use super::edges::{Edge, End};
use super::keys::column_name;
use crate::sharding::context::Statement;
use crate::sharding::select::scan::Scan;
use crate::sharding::table::{RoutedTable, path, place_of, unqualify};

/// Moves WHERE conditions with shard-local subqueries into the shards' queries. Returns the subqueries' tables.
pub fn absorb(
    statement: &Statement<'_>,
    all: &mut [RoutedTable<'_>],
    edges: &[Edge<'_>],
    pushed: &BTreeSet<TableId>,
) -> Vec<usize> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let mut absorbed = Vec::new();
    for block in &names.blocks {
        for condition in block
            .conditions
            .iter()
            .filter(|it| it.place == ConditionPlace::Where)
        {
            let Some((outer, inner)) = tables_of(statement, all, condition.node) else {
                continue;
            };
            let table = &all[outer];
            if !block.tables.contains(&table.id)
                || names.table(table.id).null_supplied
                || table.is_copied
                || table.shards.len() < 2
                || pushed.contains(&table.id)
                || absorbed.contains(&outer)
                || !is_tied(all, edges, outer, &inner)
            {
                continue;
            }
            for shard in table.shards.clone() {
                let mut splices = Splices::default();
                unqualify(statement, all, &mut splices);
                for table in inner.iter().map(|it| &all[*it]) {
                    let name = qualified(&table.keyspace.shards[shard].schema, &table.name);
                    splices.replace(path(statement, names.table(table.id).node), name);
                }
                let text = splices.within(sql, tree.span(condition.node)).bytes;
                all[outer]
                    .reduction
                    .subquery_texts
                    .entry(shard)
                    .or_default()
                    .push(text);
            }
            all[outer].reduction.subqueries.push(condition.node);
            all[outer].reduction.is_required = true;
            absorbed.extend(inner);
        }
    }
    absorbed
}

/// The single outer table that a condition reads, and the tables of its subqueries.
fn tables_of(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    condition: NodeId,
) -> Option<(usize, Vec<usize>)> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let is_inside = |node: NodeId| tree.span(condition).contains(tree.span(node));
    let index = |id: TableId| place_of(all, id);
    let inner = names
        .tables
        .iter()
        .enumerate()
        .filter(|(_, it)| is_inside(it.node));
    let inner: Vec<usize> = inner
        .map(|(id, _)| index(TableId(id)))
        .collect::<Option<_>>()?;
    if inner.is_empty() || !is_repeatable_with_subqueries(tree, sql, condition) {
        return None;
    }
    let mut outer = None;
    for node in tree.descendants(condition) {
        // Give up on an aggregate of outer columns: it belongs to an outer block, so a shard cannot compute it here.
        if let NodeKind::Call { function, .. } = tree.kind(node)
            && function.is_aggregate()
            && tree
                .descendants(node)
                .filter_map(|it| names.column(it))
                .any(|it| names.is_correlated(it))
        {
            return None;
        }
        if tree.kind(node) != NodeKind::Column {
            continue;
        }
        match names.column(node)?.owner {
            Owner::Table(id) if is_inside(names.table(id).node) => {}
            Owner::Table(id) if *outer.get_or_insert(id) == id => {}
            Owner::Item(item) if is_inside(item) => {}
            _ => return None,
        }
    }
    Some((index(outer?)?, inner))
}

/// Whether all inner rows that can match a row of the outer table are in that row's shard.
fn is_tied(all: &[RoutedTable<'_>], edges: &[Edge<'_>], outer: usize, inner: &[usize]) -> bool {
    let mut tied = vec![outer];
    while let Some(edge) = edges.iter().find(|it| {
        let (source, target) = (it.source.table, it.target.table);
        it.is_in_shard
            && tied.contains(&source)
            && inner.contains(&target)
            && !tied.contains(&target)
            && !all[target].is_copied
    }) {
        tied.push(edge.target.table);
    }
    inner.iter().all(|it| {
        tied.contains(it)
            || all[*it].is_copied && all[*it].keyspace.name == all[outer].keyspace.name
    })
}

/// Builds `(a, b) IN (SELECT a, b FROM source WHERE ..)` for each shard of the target.
pub fn semi_join<'a>(
    statement: &Statement<'a>,
    source: &RoutedTable<'a>,
    target: &RoutedTable<'a>,
    edges: &[&Edge<'a>],
) -> Vec<(usize, Vec<u8>)> {
    let list = |table: &RoutedTable<'_>, end: fn(&Edge<'a>) -> End<'a>| {
        let names = edges
            .iter()
            .map(|it| column_name(statement, table, end(it).column));
        names.collect::<Vec<_>>().join(&b", "[..])
    };
    let (inner, outer) = (list(source, |it| it.source), list(target, |it| it.target));
    let scan = Scan::of(statement, source);
    let condition = |shard| {
        [
            b"(",
            &outer[..],
            b") IN ",
            &scan.select(&inner, shard, b"", false),
        ]
        .concat()
    };
    target
        .shards
        .iter()
        .map(|it| (*it, condition(*it)))
        .collect()
}
