//! Finds units: query blocks that each shard can compute alone, subqueries and derived tables included, because equal
//! sharding keys tie all their tables together. The joined rows of all shards are then the joined rows of the block.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::syntax::{
    NodeId, NodeKind,
    names::{Block, ColumnName, Owner, Source, TableId},
};

use super::derived::{TableColumn, select_of, star_columns};
use super::joins::{ShardingKey, links, links_without_nulls, sharding_key};
use super::whole_groups::{has_whole_groups, own_order};
use crate::sharding::context::Statement;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, routed};

pub struct Unit<'s, 'a> {
    /// The block, its ORDER BY, and the definitions of its common table expressions.
    pub parts: Vec<NodeId>,
    /// The stored tables of the block, and of its subqueries, derived tables and common table expressions.
    pub tables: Vec<&'s RoutedTable<'a>>,
    /// The table whose shard determines the shard of each joined row. It may be inside a derived table.
    pub anchor: &'s RoutedTable<'a>,
    /// Each use of a common table expression, with its definition. A CTE is listed after any CTE that uses it.
    pub common_tables: Vec<(TableId, NodeId)>,
}

impl<'s, 'a> Unit<'s, 'a> {
    /// Checks that each shard can run the block alone. `None` if it may join across shards, or no shard has rows.
    pub fn of(
        statement: &Statement<'a>,
        all: &'s [RoutedTable<'a>],
        block: &Block,
        order: Option<NodeId>,
    ) -> Option<Self> {
        let names = statement.names;
        let mut parts: Vec<NodeId> = [block.node].into_iter().chain(order).collect();
        let common_tables = common_tables(statement, &parts)?;
        parts.extend(common_tables.iter().map(|it| it.1));
        let is_inside = |node: NodeId| contains(statement, &parts, node);
        let inside = tables_in(statement, &parts);
        let tables = Vec::from_iter(inside.iter().filter_map(|it| routed(all, *it)));
        let keyspace = tables.first()?.keyspace.name;
        let is_foreign = |it: &&RoutedTable<'_>| it.table.is_none() || it.keyspace.name != keyspace;
        // The block must not refer to anything outside itself, and nothing outside may refer to its tables.
        let (index, found) = (statement.index, statement.index.peculiarities());
        let mut columns = parts.iter().flat_map(|it| index.columns_in(*it));
        let is_closed = columns.all(|column| match column.owner {
            Owner::Table(id) => inside.contains(&id),
            Owner::Item(item) => is_inside(item),
            Owner::Unknown => false,
        }) && inside.iter().all(|it| index.columns_of(*it).all(is_inside))
            && (found.unknown_columns.iter()).all(|it| names.block(it.block).node != block.node);
        if tables.iter().any(is_foreign) || !is_closed || found.has_outer_aggregate {
            return None;
        }
        let blocks = parts
            .iter()
            .flat_map(|it| index.blocks_in(statement.tree.span(*it)));
        let own = inside
            .iter()
            .flat_map(|it| index.links_of(*it, || links(statement)));
        let finder = Finder {
            statement,
            all,
            links: own
                .chain(links_without_nulls(statement, all, blocks))
                .collect(),
        };
        let Rows::Sharded(anchor) = finder.joined_rows(block)? else {
            return None;
        };
        (!anchor.shards.is_empty()).then_some(Unit {
            parts,
            tables,
            anchor,
            common_tables,
        })
    }
}

/// Whether all of the block's joined rows that have the same value of this expression are in one shard.
pub fn is_sharded_by(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    block: &Block,
    node: NodeId,
) -> bool {
    TableColumn::of(statement, node).is_some_and(|it| key_in(statement, all, block, &it).is_some())
}

/// The column as a sharding key of the block's joined rows. `None` if an outer join can make it NULL, because such rows
/// occur in every shard.
fn key_in<'a>(
    statement: &Statement<'_>,
    all: &[RoutedTable<'a>],
    block: &Block,
    column: &TableColumn,
) -> Option<ShardingKey<'a>> {
    let is_kept =
        block.tables.contains(&column.table) && !statement.names.table(column.table).null_supplied;
    key_of(statement, all, column).filter(|_| is_kept)
}

/// A column of a stored or derived table as a sharding key, if it is one.
fn key_of<'a>(
    statement: &Statement<'_>,
    all: &[RoutedTable<'a>],
    column: &TableColumn,
) -> Option<ShardingKey<'a>> {
    match routed(all, column.table) {
        Some(table) if table.is_copied => None,
        Some(table) => sharding_key(statement, table, &column.name),
        None if is_lateral(statement, column.table) => None,
        None => {
            let block = select_of(statement, column.table)?;
            key_in(statement, all, block, &column.source(statement, all)?)
        }
    }
}

/// How the rows of a table or join are spread over the shards.
#[derive(Clone, Copy)]
enum Rows<'s, 'a> {
    /// Every shard has all the rows that a join can need.
    Everywhere,
    /// Each shard has only the rows that come from its part of this table.
    Sharded(&'s RoutedTable<'a>),
}

struct Finder<'f, 's, 'a> {
    statement: &'f Statement<'a>,
    all: &'s [RoutedTable<'a>],
    links: Vec<(ColumnName, ColumnName)>,
}

impl<'s, 'a> Finder<'_, 's, 'a> {
    /// How a block's joined rows are spread over the shards. `None` if it may join rows of different shards.
    fn joined_rows(&self, block: &Block) -> Option<Rows<'s, 'a>> {
        let mut sharded = Vec::new();
        for table in self.tables_of(block) {
            if let Rows::Sharded(anchor) = self.rows(table)? {
                sharded.push((table, anchor));
            }
        }
        if sharded.is_empty() {
            return Some(Rows::Everywhere);
        }
        let tables: Vec<TableId> = sharded.iter().map(|it| it.0).collect();
        let anchors = sharded.into_iter().filter(|(table, _)| {
            block.tables.contains(table)
                && !self.statement.names.table(*table).null_supplied
                && self.ties_all(&tables, *table)
        });
        let anchor = anchors.map(|it| it.1).min_by_key(|it| it.shards.len())?;
        Some(Rows::Sharded(anchor))
    }

    /// The tables of a block and of its subqueries. A derived table counts as one table, unless it is LATERAL and so a subquery.
    fn tables_of(&self, block: &Block) -> Vec<TableId> {
        let Statement { tree, names, .. } = self.statement;
        let parts: Vec<_> = [block.node]
            .into_iter()
            .chain(own_order(tree, block))
            .collect();
        let mut tables = tables_in(self.statement, &parts);
        let derived = tables.iter().map(|it| names.table(*it).node);
        let derived = derived.filter(|it| tree.kind(*it) == NodeKind::Derived { lateral: false });
        let queries: Vec<NodeId> = derived.filter_map(|it| tree.children(it).next()).collect();
        tables = &tables - &tables_in(self.statement, &queries);
        Vec::from_iter(tables)
    }

    fn rows(&self, table: TableId) -> Option<Rows<'s, 'a>> {
        match routed(self.all, table) {
            Some(stored) if stored.is_copied => Some(Rows::Everywhere),
            Some(stored) => Some(Rows::Sharded(stored)),
            None if is_lateral(self.statement, table) => Some(Rows::Everywhere),
            None => self.derived_rows(select_of(self.statement, table)?),
        }
    }

    /// How a derived table's rows are spread over the shards. `None` if it is not the union of the shards' results.
    fn derived_rows(&self, block: &Block) -> Option<Rows<'s, 'a>> {
        let (statement, all) = (self.statement, self.all);
        let Statement { tree, names, .. } = statement;
        let is_inside = |node| contains(statement, &[block.query], node);
        let mut columns = statement.index.columns_in(block.query);
        let is_correlated = columns
            .any(|it| matches!(it.owner, Owner::Table(id) if !is_inside(names.table(id).node)));
        let limit = tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. }));
        if is_correlated || limit.is_some() {
            return None;
        }
        let is_key = |node| is_sharded_by(statement, all, block, node);
        let lists_key = |item| match tree.kind(item) {
            NodeKind::Star => {
                let columns = star_columns(statement, all, block, item).unwrap_or_default();
                columns
                    .iter()
                    .any(|it| key_in(statement, all, block, it).is_some())
            }
            _ => is_key(value_of(tree, item)),
        };
        let rows = self.joined_rows(block)?;
        let is_distinct = tree.is_distinct(block.node) == Some(true);
        let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
        let is_whole = match rows {
            // With a window function the rows do not count as identical copies: each shard might number ties
            // differently.
            Rows::Everywhere => !tree
                .descendants(block.query)
                .any(|it| tree.kind(it) == NodeKind::Over),
            Rows::Sharded(_) => {
                has_whole_groups(statement, block, is_key)
                    && (!is_distinct || tree.children(list).any(lists_key))
            }
        };
        is_whole.then_some(rows)
    }

    /// Whether all `tables` are joined to `anchor` on equal sharding keys, so that matching rows are in the same shard.
    fn ties_all(&self, tables: &[TableId], anchor: TableId) -> bool {
        let key = |column: &ColumnName| {
            let (table, name) = (
                column.table,
                column.name.name_of(self.statement.sql).into_owned(),
            );
            key_of(self.statement, self.all, &TableColumn { table, name })
        };
        let (mut tied, mut open) = (BTreeSet::from([anchor]), vec![anchor]);
        let mut followers = BTreeMap::<TableId, Vec<TableId>>::new();
        for (column, other) in &self.links {
            if tables.binary_search(&column.table).is_ok()
                && key(column).is_some_and(|it| Some(it) == key(other))
            {
                followers.entry(other.table).or_default().push(column.table);
            }
        }
        while let Some(table) = open.pop() {
            let next = followers.remove(&table).unwrap_or_default();
            open.extend(next.into_iter().filter(|it| tied.insert(*it)));
        }
        tied.len() == tables.len()
    }
}

/// The common table expressions that these parts use, directly or indirectly. `None` if the statement uses one twice.
fn common_tables(statement: &Statement<'_>, parts: &[NodeId]) -> Option<Vec<(TableId, NodeId)>> {
    let Statement { tree, names, .. } = statement;
    let uses = |part| {
        let tables = statement.index.tables_in(part);
        tables.filter_map(|table| match names.table(table).source {
            Source::Query { definition, .. } if tree.kind(definition) == NodeKind::CommonTable => {
                Some((table, definition))
            }
            _ => None,
        })
    };
    let mut open = BTreeSet::from_iter(parts.iter().flat_map(|it| uses(*it)));
    let mut found = Vec::new();
    while let Some((table, definition)) = open.pop_first() {
        if statement.index.peculiarities().uses[&definition] > 1 {
            return None;
        }
        found.push((table, definition));
        open.extend(uses(definition).filter(|it| !found.contains(it)));
    }
    Some(found)
}

fn contains(statement: &Statement<'_>, parts: &[NodeId], node: NodeId) -> bool {
    let tree = statement.tree;
    parts
        .iter()
        .any(|it| tree.span(*it).contains(tree.span(node)))
}

fn is_lateral(statement: &Statement<'_>, table: TableId) -> bool {
    statement.tree.kind(statement.names.table(table).node) == NodeKind::Derived { lateral: true }
}

fn tables_in(statement: &Statement<'_>, parts: &[NodeId]) -> BTreeSet<TableId> {
    parts
        .iter()
        .flat_map(|it| statement.index.tables_in(*it))
        .collect()
}
