//! Joins on sharding keys: carries the shards of one table over to another.

use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::table::RoutedTable;
use crate::syntax::names::{ColumnName, Owner, Place, TableId, Value, gathers};
use crate::syntax::{NodeId, NodeKind};
use crate::vindex::{Function, Lookup};

/// Rows that are joined by their keys lie in the same shard, where both tables are sharded by them in the same way.
pub fn follow_joins(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) {
    let links = links(statement);
    loop {
        let mut has_changed = false;
        for &(column, other) in &links {
            let Statement {
                sql, tree, names, ..
            } = statement;
            let (column, other) = (
                names.limited(tree, sql, column),
                names.origin(tree, sql, other),
            );
            let find = |table: TableId| all.iter().position(|it| it.id == table);
            let (Some(one), Some(two)) = (find(column.table), find(other.table)) else {
                continue;
            };
            let is_alike = match (
                key(statement, &all[one], column),
                key(statement, &all[two], other),
            ) {
                (Some(one), Some(two)) => one == two,
                _ => unique_lookup(statement, &all[one], column)
                    .is_some_and(|it| Some(it) == unique_lookup(statement, &all[two], other)),
            };
            if !is_alike || all[one].keyspace.name != all[two].keyspace.name {
                continue;
            }
            if all[two].is_narrowed && !all[one].is_narrowed {
                all[one].is_narrowed = true;
                has_changed = true;
            }
            let others = all[two].shards.clone();
            let before = all[one].shards.len();
            all[one].shards.retain(|shard| others.contains(shard));
            has_changed |= all[one].shards.len() < before;
        }
        if !has_changed {
            return;
        }
    }
}

/// Pairs of columns: a row of the first matters only with a value that the second has. From `a = b` and `a IN (SELECT b ..)`.
pub fn links(statement: &Statement<'_>) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let equal = names.facts.iter().filter_map(|fact| match fact.value {
        Value::Column(other) => Some((fact.column, other)),
        _ => None,
    });
    let own = |node: NodeId| {
        let column = names
            .column(tree.bare(node))
            .filter(|it| !names.is_correlated(it))?;
        let Owner::Table(table) = column.owner else {
            return None;
        };
        Some(ColumnName {
            table,
            name: tree.span(tree.children(column.node).last()?),
        })
    };
    let mut links: Vec<_> = equal.collect();
    let conditions = names.blocks.iter().flat_map(|it| &it.conditions);
    for condition in conditions.filter(|it| it.place == Place::Where) {
        let sides: Vec<NodeId> = tree.children(condition.node).collect();
        let (NodeKind::In { negated: false }, [left, right]) =
            (tree.kind(condition.node), &sides[..])
        else {
            continue;
        };
        let is_query = tree.kind(*right) == NodeKind::Subquery;
        let (true, Some(outer), Some(inner)) = (is_query, own(*left), names.listed(tree, *right))
        else {
            continue;
        };
        links.push((outer, inner));
        if !gathers(tree, *right) {
            links.push((inner, outer));
        }
    }
    links
}

/// The lookup vindex that has one place for each number of the column.
fn unique_lookup<'a>(
    statement: &Statement<'_>,
    used: &RoutedTable<'a>,
    column: ColumnName,
) -> Option<&'a Lookup> {
    let column = used
        .column(statement, &column.name.name_of(statement.sql))
        .filter(|it| matches!(it.kind, ColumnKind::Integer { .. }))?;
    let vindexes =
        used.table?.vindexes.iter().filter(
            |it| matches!(&it.columns[..], [only] if only.eq_ignore_ascii_case(&column.name)),
        );
    vindexes
        .filter_map(|it| it.vindex.lookup())
        .find(|it| it.is_unique && !it.write_only)
}

/// What makes a key of the column, if it alone decides where a row lies. Equal numbers have equal ids; equal texts need not.
pub fn key<'a>(
    statement: &Statement<'_>,
    used: &RoutedTable<'a>,
    column: ColumnName,
) -> Option<&'a Function> {
    let primary = used.table?.primary()?;
    let name = column.name.name_of(statement.sql);
    let [only] = &primary.columns[..] else {
        return None;
    };
    let is_it = only.as_bytes().eq_ignore_ascii_case(&name);
    let is_number = matches!(
        used.column(statement, only.as_bytes())?.kind,
        ColumnKind::Integer { .. }
    );
    primary.vindex.function().filter(|_| is_it && is_number)
}
