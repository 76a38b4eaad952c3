//! Subqueries in the select list or ORDER BY of a unit.

use vt_sql::syntax::{Function, NodeId, NodeKind, names::Owner};

use super::shape::Form;
use super::{Pushdown, count, is_group_by, is_list, name_of};
use crate::sharding::catalog::column::{Column, ColumnKind};

impl Pushdown<'_, '_> {
    /// Pushes a subquery of the select list or of ORDER BY down to the shards, if the type of its value is known.
    pub fn subquery(&self, node: NodeId) -> Option<()> {
        let tree = self.statement.tree;
        let column = match tree.kind(node) {
            _ if self.shape.form != Form::Rows || self.names_outer_alias(node) => return None,
            NodeKind::Exists => Column::of_type("", "int", "int"),
            _ => {
                let query = tree.children(node).next()?;
                let select = tree.child(query, |it| matches!(it, NodeKind::Select { .. }))?;
                let items: Vec<_> = tree.children(tree.child(select, is_list)?).collect();
                let [item] = items[..] else { return None };
                let value = self.value(item);
                let argument = || tree.children(value).last();
                // Push down only a subquery that returns one row or is a whole select item. Shards evaluate it for
                // every row and fail on several results, while inside CASE or IF a single server might never have
                // evaluated it.
                let is_aggregate = matches!(tree.kind(value), NodeKind::Call { .. });
                let has_one_row = is_aggregate && tree.child(select, is_group_by).is_none();
                if !has_one_row && !self.list().iter().any(|it| self.value(*it) == node) {
                    return None;
                }
                match tree.kind(value) {
                    NodeKind::Call { function, .. } => match function {
                        Function::Count => count(),
                        Function::Sum => self.sum(argument()?)?,
                        Function::Min | Function::Max => self.stored(argument()?)?.clone(),
                        _ => return None,
                    },
                    _ => self.stored(value)?.clone(),
                }
            }
        };
        // Accept only types that survive a subquery. It loses ENUM members, ZEROFILL, and a TIMESTAMP's time zone.
        let keeps_type = match column.kind {
            ColumnKind::Integer { .. } | ColumnKind::Decimal => {
                !column.definition.ends_with("zerofill") && column.definition != "tinyint(1)"
            }
            kind => matches!(
                kind,
                ColumnKind::Date | ColumnKind::DateTime | ColumnKind::Double
            ),
        };
        let number = keeps_type.then(|| self.partial(node, self.text(node), Some(column)))?;
        self.replace(node, name_of(number));
        Some(())
    }

    /// Whether a subquery uses an alias of the outer select list. A shard's select list lacks the client's aliases.
    fn names_outer_alias(&self, subquery: NodeId) -> bool {
        let tree = self.statement.tree;
        let is_outside = |item| !tree.span(subquery).contains(tree.span(item));
        let mut owners = tree.descendants(subquery).filter_map(|it| self.owner(it));
        owners.any(|it| matches!(it, Owner::Item(item) if is_outside(item)))
    }
}
