//! Handles long IN lists. A shard looks up every value of the list that it gets, so the cost of the full list is
//! multiplied by the number of shards.

use std::collections::BTreeMap;

use vt_sql::{
    Span,
    syntax::{NodeKind, names::Value},
};
use vt_vschema::vindex::Destination;

use crate::sharding::context::Statement;
use crate::sharding::route::joins::sharding_key_of;
use crate::sharding::sql::literal::Key;
use crate::sharding::table::{RoutedTable, identity, owners};

/// An IN list with at least this many values counts as long, and is worth optimising.
pub const LONG_LIST: usize = 8;

/// The shards that can have rows with this sharding key. `None` if that is unknown.
pub fn shards_of(table: &RoutedTable<'_>, key: Key<'_>) -> Option<Vec<usize>> {
    let id = identity::id_of(table.table?.primary()?, &[key]).ok()?;
    Some(owners(table, Destination::One(id)))
}

/// Splits IN lists of sharding keys so that each shard gets only its own values, and records other long lists.
pub fn divide(statement: &Statement<'_>, table: &mut RoutedTable<'_>) {
    let Statement { tree, sql, .. } = statement;
    if table.is_copied || table.shards.len() < 2 {
        return;
    }
    let (id, facts) = (table.id, statement.index.facts_of(table.id));
    for (_, fact) in facts.filter(|it| it.1.column.table == id) {
        let Value::OneOf(list) = fact.value else {
            continue;
        };
        let values: Vec<_> = tree.children(list).collect();
        let column = table.column(statement, &fact.column.name.name_of(sql));
        let (Some(column), true) = (column, values.len() >= LONG_LIST) else {
            continue;
        };
        // MySQL compares a list that mixes numbers and strings differently than its sublists, so do not split it.
        let kind = tree.kind(values[0]);
        let is_uniform =
            matches!(kind, NodeKind::Literal(_)) && values.iter().all(|it| tree.kind(*it) == kind);
        let mut by_shard: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
        let is_divided = is_uniform
            && sharding_key_of(table, column).is_some()
            && values.iter().all(|value| {
                let shards = shards_of(table, statement.literals().read(*value, column.kind));
                for shard in shards.iter().flatten() {
                    by_shard
                        .entry(*shard)
                        .or_default()
                        .push(statement.text(*value));
                }
                shards.is_some()
            });
        table.reduction.has_long_list |=
            !is_divided || by_shard.values().any(|it| it.len() >= LONG_LIST);
        let span = Span::new(
            tree.span(values[0]).start,
            tree.span(values[values.len() - 1]).end,
        );
        for (shard, values) in by_shard.into_iter().filter(|_| is_divided) {
            table
                .reduction
                .lists
                .entry(shard)
                .or_default()
                .replace(span, values.join(&b", "[..]));
        }
    }
}
