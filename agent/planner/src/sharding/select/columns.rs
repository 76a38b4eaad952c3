//! Resolves `*`, aliases and ORDER BY positions to table columns.

use vt_sql::{
    IgnoreCase,
    splice::quoted,
    syntax::{
        Literal, NodeId, NodeKind,
        names::{Block, Owner, Source, TableId},
    },
};

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, identity, routed};

/// Resolves the columns of a statement, given its stored tables.
pub struct ColumnResolver<'s, 'a> {
    pub statement: &'s Statement<'a>,
    pub all: &'s [RoutedTable<'a>],
}

impl<'a> ColumnResolver<'_, 'a> {
    /// A column's name, qualified by its table's alias or name.
    pub fn text_of(&self, table: TableId, column: &Column) -> Vec<u8> {
        let alias = self.statement.names.table(table).alias;
        let alias = alias.map(|it| it.name_of(self.statement.sql).into_owned());
        let own = routed(self.all, table);
        let name = alias.or(own.map(|it| it.name.clone())).unwrap_or_default();
        [&quoted(&name)[..], b".", &quoted(column.name.as_bytes())].concat()
    }

    /// The columns that a `*` expands to. `None` if they cannot be listed.
    pub fn columns_of(
        &self,
        star: NodeId,
        tables: &[TableId],
    ) -> Option<Vec<(TableId, &'a Column)>> {
        let Statement {
            tree, names, sql, ..
        } = self.statement;
        let table = tree
            .children(star)
            .last()
            .map(|it| tree.span(it).name_of(sql));
        let is_meant = |it: &&TableId| {
            let alias = names.table(**it).alias.map(|it| it.name_of(sql));
            let own = routed(self.all, **it);
            let name = alias.as_deref().or(own.map(|it| &it.name[..]));
            // Only a keyspace with a vschema knows whether the servers ignore case.
            let is_same = |name, table| {
                self.all
                    .iter()
                    .any(|it| it.keyspace.is_same_table(name, table))
            };
            table
                .as_deref()
                .is_none_or(|table| name.is_some_and(|name| name == table || is_same(name, table)))
        };
        let found = self.statement.index.peculiarities();
        if table.is_none() && tables.len() > 1 && (found.has_using || found.has_natural_join) {
            return None;
        }
        let mut columns = Vec::new();
        for table in tables.iter().filter(is_meant) {
            let Source::Stored { .. } = names.table(*table).source else {
                return None;
            };
            let used = routed(self.all, *table)?;
            let visible = used.columns(self.statement).iter();
            columns.extend(visible.filter(|it| it.is_visible).map(|it| (*table, it)));
        }
        // A server reports a name that no table has.
        (!columns.is_empty()).then_some(columns)
    }

    /// The stored column that a node refers to, directly or through an alias in the select list.
    pub fn stored(&self, node: NodeId) -> Option<(TableId, &'a Column)> {
        let Statement { tree, names, .. } = self.statement;
        let mut node = tree.bare(node);
        if let Owner::Item(item) = names.column(node)?.owner {
            node = value_of(tree, item);
        }
        let Owner::Table(table) = names.column(node)?.owner else {
            return None;
        };
        let used = routed(self.all, table)?;
        Some((
            table,
            used.column(self.statement, &self.statement.column_name(node)?)?,
        ))
    }

    /// Whether to add a column to GROUP BY, because ANY_VALUE would change its type and `keys` determine its row.
    pub fn joins_group(&self, (table, column): (TableId, &Column), keys: &[NodeId]) -> bool {
        let changes = matches!(
            column.kind,
            ColumnKind::Integer { .. }
                | ColumnKind::Year
                | ColumnKind::Named
                | ColumnKind::FixedText
                | ColumnKind::FixedBinary(_)
                | ColumnKind::Bit
        );
        changes && self.has_row_key(keys, table)
    }

    /// Whether one of the expressions is this column of the table.
    pub fn has_column(&self, nodes: &[NodeId], table: TableId, name: &str) -> bool {
        let mut columns = nodes.iter().filter_map(|it| self.stored(*it));
        columns.any(|it| it.0 == table && it.1.name.eq_ignore_case(name))
    }

    /// Whether the expressions include all columns that identify a row of the table.
    pub fn has_row_key(&self, nodes: &[NodeId], table: TableId) -> bool {
        let used = routed(self.all, table);
        let key = used.and_then(|it| identity::columns(self.statement, it).ok());
        key.is_some_and(|key| key.iter().all(|it| self.has_column(nodes, table, it)))
    }

    /// The stored column that an ORDER BY expression refers to. The expression may be a position in the select list.
    pub fn sorted(&self, node: NodeId, block: &Block) -> Option<(TableId, &'a Column)> {
        let tree = self.statement.tree;
        let node = tree.bare(node);
        if tree.kind(node) != NodeKind::Literal(Literal::Number) {
            return self.stored(node);
        }
        let place: usize = std::str::from_utf8(self.statement.text(node))
            .ok()?
            .parse()
            .ok()?;
        let mut items = Vec::new();
        for item in tree.children(tree.child(block.node, |it| it == NodeKind::SelectList)?) {
            match tree.kind(item) {
                NodeKind::Star => {
                    items.extend(self.columns_of(item, &block.tables)?.into_iter().map(Some))
                }
                _ => items.push(self.stored(value_of(tree, item))),
            }
        }
        *items.get(place.checked_sub(1)?)?
    }
}
