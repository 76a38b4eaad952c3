//! Joins on sharding keys: carries the shards of one table over to another.

use vt_sql::{
    IgnoreCase,
    syntax::{
        NodeId, NodeKind,
        names::{Block, ColumnName, ConditionPlace, TableId, Value, gathers},
    },
};
use vt_vschema::vindex::{Function, Lookup};

use super::derived::TableColumn;
use super::whole_groups::group_keys;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::sql::clauses::{column_of, only_block};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, place_of, routed};

/// Narrows each table's shards through joins: rows joined on sharding keys with the same vindex are in the same shard.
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
            let find = |table: TableId| place_of(all, table);
            let (Some(one), Some(two)) = (find(column.table), find(other.table)) else {
                continue;
            };
            let is_alike = match (
                sharding_key(statement, &all[one], &column.name.name_of(sql)),
                sharding_key(statement, &all[two], &other.name.name_of(sql)),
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

/// The column pairs in `a = b` and `a IN (SELECT b ..)`. A row matches only if its `a` is among the values of `b`.
pub fn links(statement: &Statement<'_>) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let equal = names.facts.iter().filter_map(|fact| match fact.value {
        Value::Column(other) => Some((fact.column, other)),
        _ => None,
    });
    let own = |node: NodeId| {
        let is_own = !names.is_correlated(names.column(tree.bare(node))?);
        column_of(statement, node).filter(|_| is_own)
    };
    let mut links: Vec<_> = equal.collect();
    let conditions = names.blocks.iter().flat_map(|it| &it.conditions);
    for condition in conditions.filter(|it| it.place == ConditionPlace::Where) {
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
        if !gathers(tree, *right) || is_group_key(statement, *right, inner) {
            links.push((inner, outer));
        }
    }
    links
}

/// The unique lookup vindex on this integer column, which maps each value to one keyspace id.
fn unique_lookup<'a>(
    statement: &Statement<'_>,
    used: &RoutedTable<'a>,
    column: ColumnName,
) -> Option<&'a Lookup> {
    let column = used
        .column(statement, &column.name.name_of(statement.sql))
        .filter(|it| matches!(it.kind, ColumnKind::Integer { .. }))?;
    let vindexes = used
        .table?
        .vindexes
        .iter()
        .filter(|it| matches!(&it.columns[..], [only] if only.eq_ignore_case(&column.name)));
    vindexes
        .filter_map(|it| it.vindex.lookup())
        .find(|it| it.is_unique && !it.write_only)
}

/// The column pairs in `a NOT IN (SELECT b ..)`, and in IN anywhere inside WHERE, if neither column can be NULL. Then
/// only the subquery's rows with `b = a` decide the result.
pub fn links_without_nulls<'b>(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    blocks: impl IntoIterator<Item = &'b Block>,
) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let not_null = |node: NodeId, block: &Block| {
        let column = TableColumn::of(statement, node)?;
        let stored = routed(all, column.table)?;
        let (table, name) = (column.table, tree.span(tree.children(node).last()?));
        (block.tables.contains(&table)
            && !names.table(table).null_supplied
            && !stored.column(statement, &column.name)?.is_nullable)
            .then_some(ColumnName { table, name })
    };
    let link = |node: NodeId, block: &Block| {
        let (left, subquery) = (tree.children(node).next()?, tree.children(node).last()?);
        let inner = only_block(statement, subquery)?;
        let item = tree
            .children(tree.child(inner.node, |it| it == NodeKind::SelectList)?)
            .next()?;
        let pair = (
            not_null(value_of(tree, item), inner)?,
            not_null(tree.bare(left), block)?,
        );
        (!gathers(tree, subquery) || is_group_key(statement, subquery, pair.0)).then_some(pair)
    };
    let mut links = Vec::new();
    for block in blocks {
        let filter = tree.child(block.node, |it| it == NodeKind::Where);
        let nodes = filter.into_iter().flat_map(|it| tree.descendants(it));
        let tests = nodes.filter(|it| matches!(tree.kind(*it), NodeKind::In { .. }));
        links.extend(tests.filter_map(|it| link(it, block)));
    }
    links
}

/// Whether the subquery groups by the column, so that omitting the rows of one value does not change its other groups.
pub fn is_group_key(statement: &Statement<'_>, subquery: NodeId, column: ColumnName) -> bool {
    let Statement { tree, sql, .. } = statement;
    let crosses_groups = |it| {
        matches!(
            tree.kind(it),
            NodeKind::Limit { .. } | NodeKind::Over | NodeKind::UserVariable
        )
    };
    let name = column.name.name_of(sql);
    let is_it =
        |it: ColumnName| it.table == column.table && it.name.name_of(sql).eq_ignore_case(&name);
    let keys = only_block(statement, subquery).and_then(|it| group_keys(statement, it));
    let mut keys = keys.into_iter().flatten();
    keys.any(|it| column_of(statement, it).is_some_and(is_it))
        && !tree.descendants(subquery).any(crosses_groups)
}

/// A column that alone decides in which shard a row lies. If two such columns have equal `ShardingKey`s, then values that MySQL
/// compares as equal lie in the same shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardingKey<'a> {
    pub function: &'a Function,
    values: Values,
}

/// Types whose values are equal only if a vindex gets the same input for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Values {
    Integers,
    Bytes,
    /// A BINARY column of this length.
    PaddedBytes(usize),
    /// VARCHAR with `utf8mb4_0900_bin`. Other collations ignore case, accents or trailing spaces, and the
    /// `unicode_loose` vindexes do not match them, because they follow another version of Unicode.
    ExactText,
}

/// The column as a sharding key. `None` if it is not the table's whole key, or equal values may be in different shards.
pub fn sharding_key<'a>(
    statement: &Statement<'_>,
    used: &RoutedTable<'a>,
    name: &[u8],
) -> Option<ShardingKey<'a>> {
    sharding_key_of(used, used.column(statement, name)?)
}

/// Like `sharding_key`, for a column from the catalog.
pub fn sharding_key_of<'a>(used: &RoutedTable<'a>, column: &Column) -> Option<ShardingKey<'a>> {
    let primary = used.table?.primary()?;
    if !matches!(&primary.columns[..], [only] if only.eq_ignore_case(&column.name)) {
        return None;
    }
    let values = match column.kind {
        ColumnKind::Integer { .. } => Values::Integers,
        ColumnKind::Binary => Values::Bytes,
        ColumnKind::FixedBinary(length) => Values::PaddedBytes(length),
        ColumnKind::Text if column.collation == "utf8mb4_0900_bin" => Values::ExactText,
        _ => return None,
    };
    let function = primary.vindex.function()?;
    Some(ShardingKey { function, values })
}
