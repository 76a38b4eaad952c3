//! The types that are known without asking a server: those of stored columns, and of arithmetic with exact numbers.

use vt_sql::{
    Span,
    splice::Splices,
    syntax::{
        Function, Literal, NodeId, NodeKind, Operator, Prefix,
        names::{Block, Owner},
    },
};

use super::{Pushdown, count};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::{TableColumn, select_of};
use crate::sharding::route::whole_groups::{is_grouped, own_nodes};
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::select::workarounds::{items_of_branches, selects_of};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;

impl<'a> Pushdown<'_, 'a> {
    /// The stored column that a node refers to, directly or through an alias or a derived table.
    pub fn stored(&self, node: NodeId) -> Option<&'a Column> {
        let node = self.statement.tree.bare(node);
        let node = match self.owner(node)? {
            Owner::Item(item) => self.value(item),
            _ => node,
        };
        TableColumn::of(self.statement, node)?.stored(self.statement, self.all)
    }

    /// Whether a union leaves the values of a column as they are, because they are stored already: in a table, or in a derived table
    /// that MySQL materializes. A merged expression may have more or fewer digits than its type.
    pub fn is_materialized(&self, column: &TableColumn) -> bool {
        let tree = self.statement.tree;
        let Some(block) = select_of(self.statement, column.table) else {
            return self.all.iter().any(|it| it.id == column.table);
        };
        let own = own_nodes(tree, block);
        let prevents_merge = |it: &NodeId| {
            matches!(
                tree.kind(*it),
                NodeKind::Over | NodeKind::Select { distinct: true, .. }
            )
        };
        let source = || column.source(self.statement, self.all);
        is_grouped(tree, &own)
            || own.iter().any(prevents_merge)
            || source().is_some_and(|it| self.is_materialized(&it))
    }

    /// The type of a stored column, or of an exact numeric expression.
    pub fn column(&self, node: NodeId) -> Option<Column> {
        if let Some(column) = self.stored(node) {
            return Some(column.clone());
        }
        // A literal beyond the range of i64 is unsigned or a DECIMAL, and so is the result.
        let is_signed = |it: NodeId| match self.statement.tree.kind(it) {
            NodeKind::Literal(_) => std::str::from_utf8(self.statement.text(it))
                .is_ok_and(|it| it.parse::<i64>().is_ok()),
            _ => self
                .stored(it)
                .is_none_or(|it| matches!(it.kind, ColumnKind::Integer { min: ..0, .. })),
        };
        match self.scale(node)? {
            0 => self
                .statement
                .tree
                .descendants(node)
                .all(is_signed)
                .then(count),
            _ => self.sum(node),
        }
    }

    pub fn sum(&self, argument: NodeId) -> Option<Column> {
        if let Some(scale) = self.scale(argument) {
            return Some(Column::of_type(
                "",
                "decimal",
                &format!("decimal(65,{})", scale.min(30)),
            ));
        }
        let column = self.column(argument)?;
        matches!(&column.definition[..], "double" | "float")
            .then(|| Column::of_type("", "double", "double"))
    }

    /// The scale of an exact numeric expression. `None` for any other expression.
    pub fn scale(&self, node: NodeId) -> Option<usize> {
        let tree = self.statement.tree;
        let mut parts = tree.children(node).map(|it| self.scale(it));
        match tree.kind(node) {
            NodeKind::Column => {
                let column = self.stored(node)?;
                match column.kind {
                    ColumnKind::Integer { .. } => Some(0),
                    ColumnKind::Decimal => column.size(1),
                    _ => None,
                }
            }
            NodeKind::Literal(Literal::Number) => {
                let text = self.statement.text(node);
                let is_exact = text.iter().all(|it| it.is_ascii_digit() || *it == b'.');
                is_exact.then(|| text.iter().rev().position(|it| *it == b'.').unwrap_or(0))
            }
            NodeKind::Operator(Operator::Multiply) => parts.sum(),
            NodeKind::Operator(Operator::Add | Operator::Subtract)
            | NodeKind::Parentheses
            | NodeKind::Prefix(Prefix::Minus) => parts.try_fold(0, |most, it| Some(it?.max(most))),
            _ => None,
        }
    }
}

/// Whether the client's UNION would convert a value of the block differently if the shards had computed it. Among strings,
/// an average has all its digits. Beside a FLOAT, the width of YEAR() decides the type.
pub fn would_change_in_union(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    block: &Block,
) -> bool {
    let tree = statement.tree;
    if tree.children(block.query).any(|it| it == block.node) && block.query == tree.root() {
        return false;
    }
    let resolver = ColumnResolver { statement, all };
    let items = tree.items(block.node, NodeKind::SelectList);
    let items = items.map(|it| value_of(tree, it)).enumerate();
    let mut calls = items.filter(|it| statement.calls(it.1, "AVG YEAR"));
    calls.any(|(place, call)| {
        let is_other = |node: NodeId| {
            let kind = resolver.stored(node).map(|it| it.1.kind);
            match tree.function(call) {
                Some(Function::Avg) => {
                    kind.is_some_and(|it| it.is_string() || it == ColumnKind::Named)
                        || tree.kind(node) == NodeKind::Literal(Literal::Text)
                }
                _ => kind == Some(ColumnKind::Float),
            }
        };
        let unions = tree.descendants(tree.root()).filter(|it| {
            matches!(tree.kind(*it), NodeKind::SetOperation { .. })
                && tree.span(*it).contains(tree.span(call))
                && selects_of(tree, *it).contains(&block.node)
        });
        let others = unions.take(1).flat_map(|it| items_of_branches(tree, it));
        others.filter(|it| it.0 == place).any(|it| is_other(it.1))
    })
}

/// In a union, MySQL 9 stores the result of YEAR() as type YEAR, which turns years before 1901 and after 2155 into 0.
pub fn keep_years(statement: &Statement<'_>, splices: &mut Splices) {
    let tree = statement.tree;
    let mut open = vec![(tree.root(), false)];
    while let Some((node, is_in_condition)) = open.pop() {
        // A condition stays as it is, so that it still matches an index on the expression.
        let is_in_condition = match tree.kind(node) {
            NodeKind::Where | NodeKind::On => true,
            NodeKind::Select { .. } => false,
            _ => is_in_condition,
        };
        open.extend(tree.children(node).map(|it| (it, is_in_condition)));
        if let (NodeKind::Call { .. }, Some(name)) = (tree.kind(node), tree.children(node).next())
            && !is_in_condition
            && statement.text(name).eq_ignore_ascii_case(b"YEAR")
            && statement.text(node).get(4) != Some(&b'.')
        {
            let end = tree.span(node).end;
            splices.replace(tree.span(name), "CAST(YEAR");
            splices.replace(Span::new(end - 1, end), ") AS SIGNED)");
        }
    }
}
