//! The types that are known without asking a server: those of stored columns, and of arithmetic with exact numbers.

use super::{Pushdown, count};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::route::derived::TableColumn;
use crate::syntax::names::Owner;
use crate::syntax::{Literal, NodeId, NodeKind, Operator, Prefix};

impl<'a> Pushdown<'_, 'a> {
    /// The stored column that a node is, also through an alias or a derived table.
    pub fn stored(&self, node: NodeId) -> Option<&'a Column> {
        let node = self.statement.tree.bare(node);
        let node = match self.owner(node)? {
            Owner::Item(item) => self.value(item),
            _ => node,
        };
        TableColumn::of(self.statement, node)?.stored(self.statement, self.all)
    }

    /// The type of a stored column, or of a number that is exact.
    pub fn column(&self, node: NodeId) -> Option<Column> {
        if let Some(column) = self.stored(node) {
            return Some(column.clone());
        }
        let mut inner = self
            .statement
            .tree
            .descendants(node)
            .filter_map(|it| self.stored(it));
        match self.scale(node)? {
            0 => inner
                .all(|it| matches!(it.kind, ColumnKind::Integer { min: ..0, .. }))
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

    /// The digits behind the point of an exact number. None: it is something else.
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

/// The information schema shows a `?` for some members of an ENUM, which then could not be restored.
pub fn has_known_members(column: &Column) -> bool {
    !column
        .definition
        .contains(['?', char::REPLACEMENT_CHARACTER])
}
