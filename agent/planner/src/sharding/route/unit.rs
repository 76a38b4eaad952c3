//! Finds units: query blocks that each shard can compute alone, subqueries included, because equal sharding keys tie all their tables
//! together. The rows of all shards are then the rows of the block.

use super::joins::{key, links};
use crate::sharding::context::Statement;
use crate::sharding::table::RoutedTable;
use crate::syntax::names::{Block, ColumnName, Owner, TableId};
use crate::syntax::{NodeId, NodeKind};

pub struct Unit<'s, 'a> {
    /// Those of the block and of its subqueries.
    pub tables: Vec<&'s RoutedTable<'a>>,
    /// Each row of the block has one row of this table, and comes from that row's shard.
    pub anchor: &'s RoutedTable<'a>,
}

impl<'s, 'a> Unit<'s, 'a> {
    /// `order` is the ORDER BY of the block alone. None: rows of several shards may meet, or only one shard has any.
    pub fn of(
        statement: &Statement<'a>,
        all: &'s [RoutedTable<'a>],
        block: &Block,
        order: Option<NodeId>,
    ) -> Option<Self> {
        let Statement { tree, names, .. } = statement;
        let is_inside = |node: NodeId| {
            let mut parts = [block.node].into_iter().chain(order);
            parts.any(|it| tree.span(it).contains(tree.span(node)))
        };
        let inside = names.tables.iter().enumerate();
        let inside = inside.filter(|(_, it)| is_inside(it.node));
        let tables = inside.map(|(index, _)| all.iter().find(|it| it.id == TableId(index)));
        let tables: Vec<_> = tables.collect::<Option<_>>()?;
        let keyspace = tables.first()?.keyspace.name;
        let is_foreign = |it: &&RoutedTable<'_>| it.table.is_none() || it.keyspace.name != keyspace;
        // It may name nothing outside itself, and nothing outside may name its tables.
        let is_closed = names.columns.iter().all(|column| match column.owner {
            Owner::Table(id) => tables.iter().any(|it| it.id == id) == is_inside(column.node),
            Owner::Item(item) => is_inside(item) || !is_inside(column.node),
            Owner::Unknown => !is_inside(column.node) && names.block(column.block) != block,
        });
        if tables.iter().any(is_foreign) || !is_closed || has_outer_aggregate(statement) {
            return None;
        }
        let links = links(statement);
        let anchor = *tables.iter().find(|it| {
            block.tables.contains(&it.id)
                && !it.is_copied
                && !names.table(it.id).null_supplied
                && ties_all(statement, &tables, &links, it.id)
        })?;
        (anchor.shards.len() > 1).then_some(Unit { tables, anchor })
    }

    /// Whether all rows of the block with the same value in this column lie in one shard.
    pub fn is_sharded_by(&self, statement: &Statement<'_>, block: &Block, node: NodeId) -> bool {
        let Statement { tree, names, .. } = statement;
        let (Some(Owner::Table(table)), Some(name)) = (
            names.column(node).map(|it| it.owner),
            tree.children(node).last(),
        ) else {
            return false;
        };
        let name = tree.span(name);
        block.tables.contains(&table)
            && !names.table(table).null_supplied
            && self.tables.iter().any(|it| {
                it.id == table
                    && !it.is_copied
                    && key(statement, it, ColumnName { table, name }).is_some()
            })
    }
}

/// Whether the only rows of each table that matter to a row of the anchor lie in that row's shard.
fn ties_all(
    statement: &Statement<'_>,
    tables: &[&RoutedTable<'_>],
    links: &[(ColumnName, ColumnName)],
    anchor: TableId,
) -> bool {
    let key_of = |column: ColumnName| {
        let table = tables
            .iter()
            .find(|it| it.id == column.table && !it.is_copied)?;
        key(statement, table, column)
    };
    let mut tied = vec![anchor];
    while let Some((column, _)) = links.iter().find(|(column, other)| {
        !tied.contains(&column.table)
            && tied.contains(&other.table)
            && key_of(*column).is_some_and(|it| Some(it) == key_of(*other))
    }) {
        tied.push(column.table);
    }
    tables
        .iter()
        .all(|it| it.is_copied || tied.contains(&it.id))
}

/// In `SELECT (SELECT SUM(t.a)) FROM t` the sum belongs to the outer block, where nobody would look for it.
fn has_outer_aggregate(statement: &Statement<'_>) -> bool {
    let Statement { tree, names, .. } = statement;
    let is_aggregate = |it: &NodeId| matches!(tree.kind(*it), NodeKind::Call { function, .. } if function.is_aggregate());
    let is_correlated = |it| names.column(it).is_some_and(|it| names.is_correlated(it));
    let mut aggregates = tree.descendants(tree.root()).filter(is_aggregate);
    aggregates.any(|call| tree.descendants(call).any(is_correlated))
}
