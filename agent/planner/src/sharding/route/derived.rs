//! The columns of derived tables and common table expressions, and the columns of inner tables that they are copies of.

use vt_sql::{
    IgnoreCase,
    splice::quoted,
    syntax::{
        JoinKind, NodeId, NodeKind,
        names::{Block, Owner, Source, TableId},
    },
};

use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::sql::clauses::only_block;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, routed};

#[derive(Debug, Clone)]
pub struct TableColumn {
    pub table: TableId,
    /// The column's name, without quotes.
    pub name: Vec<u8>,
}

impl PartialEq for TableColumn {
    fn eq(&self, other: &Self) -> bool {
        self.table == other.table && self.name.eq_ignore_case(&other.name)
    }
}

impl TableColumn {
    /// The column that a node refers to. `None` if it is not a column of a table.
    pub fn of(statement: &Statement<'_>, node: NodeId) -> Option<Self> {
        let Owner::Table(table) = statement.names.column(node)?.owner else {
            return None;
        };
        let name = statement.column_name(node)?.into_owned();
        Some(TableColumn { table, name })
    }

    /// The column's name, qualified by its table's name.
    pub fn text(&self, statement: &Statement<'_>) -> Vec<u8> {
        let table = quoted(&table_name(statement, self.table));
        [&table[..], b".", &quoted(&self.name)].concat()
    }

    /// For a column of a derived table, the column in its subquery that it is a plain copy of.
    pub fn source(&self, statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<Self> {
        let mut outputs = outputs(statement, all, self.table)?.into_iter();
        let is_it = |name: &Vec<u8>| name.eq_ignore_case(&self.name);
        outputs
            .find(|it| it.name.as_ref().is_some_and(is_it))?
            .source
    }

    /// The stored column that this one is, or is a plain copy of.
    pub fn stored<'a>(
        &self,
        statement: &Statement<'a>,
        all: &[RoutedTable<'_>],
    ) -> Option<&'a Column> {
        match routed(all, self.table) {
            Some(table) => table.column(statement, &self.name),
            None => self.source(statement, all)?.stored(statement, all),
        }
    }
}

/// A column of a SELECT's result.
pub struct Output {
    /// `None` if MySQL generates the column's name.
    pub name: Option<Vec<u8>>,
    /// The column that it is a plain copy of. `None` if it is computed.
    pub source: Option<TableColumn>,
}

/// The block of a derived table or common table expression that is a single SELECT.
pub fn select_of<'a>(statement: &Statement<'a>, table: TableId) -> Option<&'a Block> {
    let Statement { tree, names, .. } = *statement;
    let Source::Query { definition, first } = names.table(table).source else {
        return None;
    };
    let subquery = tree.child(definition, |it| it == NodeKind::Subquery)?;
    only_block(statement, subquery)
        .filter(|it| first.is_some_and(|first| names.block(first).node == it.node))
}

/// The name by which columns refer to a table.
pub fn table_name(statement: &Statement<'_>, table: TableId) -> Vec<u8> {
    let (tree, table) = (statement.tree, statement.names.table(table));
    let path = tree.children(table.node);
    let own = path
        .take_while(|it| tree.kind(*it) == NodeKind::Name)
        .last();
    let name = table.alias.or(own.map(|it| tree.span(it)));
    name.unwrap_or_default().name_of(statement.sql).into_owned()
}

/// The columns that a `*` in the block expands to. `None` if they cannot be listed.
pub fn star_columns(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    block: &Block,
    star: NodeId,
) -> Option<Vec<TableColumn>> {
    use JoinKind::{Natural, NaturalLeft, NaturalRight};
    let Statement { tree, sql, .. } = statement;
    let named = tree.children(star).last();
    let named = named.map(|it| tree.span(it).name_of(sql));
    let merges_columns = |it| {
        matches!(
            tree.kind(it),
            NodeKind::Using | NodeKind::Join(Natural | NaturalLeft | NaturalRight)
        )
    };
    if named.is_none() && block.tables.len() > 1 && tree.descendants(block.node).any(merges_columns)
    {
        return None;
    }
    let mut columns = Vec::new();
    for &table in &block.tables {
        let is_meant = |name: &[u8]| {
            let own = table_name(statement, table);
            own == name || all.iter().any(|it| it.keyspace.is_same_table(&own, name))
        };
        if !named.as_deref().is_none_or(is_meant) {
            continue;
        }
        let names: Option<Vec<Vec<u8>>> = match routed(all, table) {
            Some(stored) => {
                let visible = stored.columns(statement).iter().filter(|it| it.is_visible);
                Some(visible.map(|it| it.name.clone().into_bytes()).collect())
            }
            None => {
                let outputs = outputs(statement, all, table)?.into_iter();
                outputs.map(|it| it.name).collect()
            }
        };
        columns.extend(names?.into_iter().map(|name| TableColumn { table, name }));
    }
    (!columns.is_empty()).then_some(columns)
}

/// The columns of a block's result. `None` if they cannot be listed.
pub fn outputs_of(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    block: &Block,
) -> Option<Vec<Output>> {
    let Statement { tree, sql, .. } = statement;
    let name_of = |node: NodeId| tree.span(node).name_of(sql).into_owned();
    let mut outputs = Vec::new();
    for item in tree.children(tree.child(block.node, |it| it == NodeKind::SelectList)?) {
        if tree.kind(item) == NodeKind::Star {
            let columns = star_columns(statement, all, block, item)?;
            outputs.extend(columns.into_iter().map(|it| Output {
                name: Some(it.name.clone()),
                source: Some(it),
            }));
            continue;
        }
        let has_name = matches!(tree.kind(item), NodeKind::Aliased | NodeKind::Column);
        outputs.push(Output {
            name: tree.children(item).last().filter(|_| has_name).map(name_of),
            source: TableColumn::of(statement, value_of(tree, item)),
        });
    }
    Some(outputs)
}

fn outputs(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    table: TableId,
) -> Option<Vec<Output>> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let mut outputs = outputs_of(statement, all, select_of(statement, table)?)?;
    for output in &mut outputs {
        output.source.take_if(|it| it.table == table);
    }
    let Source::Query { definition, .. } = names.table(table).source else {
        return None;
    };
    let renamed = tree.items(definition, NodeKind::Columns);
    for (output, name) in outputs.iter_mut().zip(renamed) {
        output.name = Some(tree.span(name).name_of(sql).into_owned());
    }
    Some(outputs)
}
