//! Finds the column pairs that may pass on join keys: a target row is needed only if the source table has its value.

use vt_sql::{
    syntax::{
        NodeId, NodeKind, Operator,
        names::{Block, ColumnName, ConditionPlace, Source, Value},
    },
    value::Form,
};

use super::alternatives::common_equalities;

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::route::joins::{is_group_key, links, links_without_nulls, sharding_key_of};
use crate::sharding::sql::clauses::{column_of, only_block};

use crate::sharding::catalog::keys::Keys;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::{RoutedTable, keys, place_of};

/// Longer strings are not used as keys.
const KEY_LENGTH_MAX: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct End<'a> {
    /// An index into the statement's routed tables.
    pub table: usize,
    pub column: &'a Column,
    /// Whether the column alone is a unique key.
    pub is_unique: bool,
}

#[derive(PartialEq, Eq)]
pub struct Edge<'a> {
    pub source: End<'a>,
    pub target: End<'a>,
    /// Whether the source rows that can match a target row are always in the same shard as that row.
    pub is_in_shard: bool,
}

pub fn find<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
) -> Result<Vec<Edge<'a>>, Refusal> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let mut pairs = [
        links(statement),
        links_without_nulls(statement, all, &names.blocks),
    ]
    .concat();
    for block in &names.blocks {
        for condition in block
            .conditions
            .iter()
            .filter(|it| it.place == ConditionPlace::Where)
        {
            pairs.extend(of_subquery(statement, block, condition.node));
            pairs.extend(common_equalities(statement, block, condition.node));
        }
    }
    let keys: Vec<&Keys> = all
        .iter()
        .map(|it| keys(statement, it))
        .collect::<Result<_, _>>()?;
    let mut edges = Vec::new();
    for (target, source) in pairs {
        let target = end(statement, all, &keys, innermost(statement, target));
        let source = end(statement, all, &keys, names.origin(tree, sql, source));
        let Some((target, source)) = target.zip(source) else {
            continue;
        };
        let is_in_shard = is_in_shard(all, source, target);
        let edge = Edge {
            source,
            target,
            is_in_shard,
        };
        if source.table != target.table
            && compare_alike(source.column, target.column)
            && !edges.contains(&edge)
        {
            edges.push(edge);
        }
    }
    Ok(edges)
}

fn end<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    keys: &[&Keys],
    name: ColumnName,
) -> Option<End<'a>> {
    let table = place_of(all, name.table)?;
    let column = all[table].column(statement, &name.name.name_of(statement.sql))?;
    let is_unique = keys[table]
        .unique
        .iter()
        .any(|it| it.columns.len() == 1 && it.is_plain && it.has(&column.name));
    Some(End {
        table,
        column,
        is_unique,
    })
}

fn is_in_shard(all: &[RoutedTable<'_>], source: End<'_>, target: End<'_>) -> bool {
    let (from, to) = (&all[source.table], &all[target.table]);
    let key = sharding_key_of(from, source.column);
    from.keyspace.name == to.keyspace.name
        && (from.is_copied || key.is_some() && key == sharding_key_of(to, target.column))
}

/// Whether the column can be a join key: a literal of its value must match exactly the rows with that value.
pub fn is_key(column: &Column) -> bool {
    match column.kind {
        ColumnKind::Integer { .. } | ColumnKind::Decimal => true,
        ColumnKind::Date | ColumnKind::DateTime => column.form != Form::Timestamp,
        kind => {
            kind.is_string() && is_short(column) && matches!(column.form, Form::Text | Form::Bytes)
        }
    }
}

fn is_short(column: &Column) -> bool {
    !column.kind.is_string() || column.size(0).is_some_and(|it| it <= KEY_LENGTH_MAX)
}

/// Whether `target = <literal of source's value>` gives the same result as `target = source`.
pub fn compare_alike(source: &Column, target: &Column) -> bool {
    is_key(source)
        && is_key(target)
        && source.form == target.form
        && source.collation == target.collation
}

/// The (target, source) column pairs that the subquery of a WHERE condition adds to those of [`links`].
fn of_subquery(
    statement: &Statement<'_>,
    block: &Block,
    condition: NodeId,
) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let own = |node| column_of(statement, node).filter(|it| block.tables.contains(&it.table));
    let inner = |node| {
        (tree.kind(node) == NodeKind::Subquery)
            .then(|| names.listed(tree, node))
            .flatten()
    };
    let sides: Vec<NodeId> = tree.children(condition).collect();
    match (tree.kind(condition), &sides[..]) {
        (NodeKind::Exists, &[subquery]) => correlations(statement, block, subquery),
        (NodeKind::Operator(Operator::Equal), &[left, right]) => {
            let pair = own(left).zip(inner(right)).or(own(right).zip(inner(left)));
            pair.into_iter().collect()
        }
        _ => Vec::new(),
    }
}

/// The column pairs of `EXISTS (.. WHERE inner.a = outer.a)`, unless an aggregate yields a row for empty input.
fn correlations(
    statement: &Statement<'_>,
    outer: &Block,
    subquery: NodeId,
) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let Some(inner) = only_block(statement, subquery) else {
        return Vec::new();
    };
    let mut calls = tree.descendants(subquery).map(|it| tree.kind(it));
    if calls.any(|it| matches!(it, NodeKind::Call { function, .. } if function.is_aggregate())) {
        return Vec::new();
    }
    let facts = names
        .facts
        .iter()
        .filter(|it| it.condition.place == ConditionPlace::Where);
    let pairs = facts.filter_map(|fact| match fact.value {
        Value::Column(other) if outer.tables.contains(&other.table) => Some((other, fact.column)),
        _ => None,
    });
    pairs
        .filter(|it| inner.tables.contains(&it.1.table))
        .collect()
}

/// Resolves a column of a derived table to the innermost column that a condition on it can be pushed to.
fn innermost(statement: &Statement<'_>, column: ColumnName) -> ColumnName {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let column = names.limited(tree, sql, column);
    let source = names.table(column.table).source;
    let Source::Query { definition, .. } = source else {
        return column;
    };
    let origin = names.origin(tree, sql, column);
    let subquery = tree.child(definition, |it| it == NodeKind::Subquery);
    let is_used_once = names.tables.iter().filter(|it| it.source == source).count() == 1;
    if is_used_once && subquery.is_some_and(|it| is_group_key(statement, it, origin)) {
        origin
    } else {
        column
    }
}
