//! Lets each shard compute final result rows, with the client's own select list, GROUP BY, HAVING and windows. That is
//! possible if every group and partition is entirely in one shard. The answering server only applies DISTINCT, ORDER BY
//! and LIMIT again.

use vt_sql::{
    splice::quoted,
    syntax::{
        Function, Literal, NodeId, NodeKind, Operator,
        names::{Block, Owner, TableId, is_repeatable_with_subqueries},
    },
};

use super::shape::Form;
use super::types::has_known_members;
use super::{Partial, Pushdown, count, is_group_by, name_of, order_and_limit};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::route::derived::{TableColumn, select_of, star_columns};
use crate::sharding::route::whole_groups::is_same;

#[derive(Default)]
pub struct Finished {
    /// Expressions of ORDER BY that the select list lacks. The shards send them as further columns, and likewise the
    /// instant of each TIMESTAMP there.
    pub sort_columns: Vec<NodeId>,
    /// The columns to sort by in a shard and in a union of shards, and whether each is descending.
    order: Vec<([usize; 2], bool)>,
}

impl Finished {
    /// The ORDER BY and LIMIT clauses for a shard or a union of shards, using column positions.
    pub fn first_rows(&self, limit: u64, is_union: bool) -> Vec<u8> {
        let keys = self
            .order
            .iter()
            .map(|(both, it)| (both[usize::from(is_union)], *it));
        let keys = keys.map(|(index, it)| ((index + 1).to_string().into_bytes(), it));
        order_and_limit(keys.collect(), limit)
    }
}

/// A column of the select list.
enum Listed {
    Item(NodeId),
    OfStar(TableColumn),
}

impl Pushdown<'_, '_> {
    /// Replaces the select list and ORDER BY by the shards' columns. `None` if shards cannot compute the final rows.
    pub fn finish_in_shards(&mut self) -> Option<()> {
        let (tree, sql) = (self.statement.tree, self.statement.sql);
        let is_condition = |it: &NodeId| matches!(tree.kind(*it), NodeKind::From | NodeKind::Where);
        let results = tree
            .children(self.block.node)
            .filter(|it| !is_condition(it));
        let mut results = results.chain(self.shape.order);
        if !results.all(|it| is_repeatable_with_subqueries(tree, sql, it))
            || !self.has_whole_groups()
            || self.loses_digits()
            || self.may_lose_dependencies()
        {
            return None;
        }
        let listed = self.put_list()?;
        let mut finished = Finished::default();
        for (node, is_descending) in self.sorts() {
            let key = tree.bare(node);
            let index = match (tree.kind(key), self.owner(key)) {
                (NodeKind::Literal(Literal::Number), _) => {
                    self.place(key).filter(|it| *it < listed.len())?
                }
                (NodeKind::Literal(_), _) => continue,
                (_, Some(Owner::Item(item))) => listed
                    .iter()
                    .position(|it| matches!(it, Listed::Item(own) if *own == item))?,
                _ => {
                    let index = match listed.iter().position(|it| self.is_listed_as(it, key)) {
                        Some(index) => index,
                        // With DISTINCT, an extra sort column would keep rows that should be duplicates.
                        None if self.shape.is_distinct => return None,
                        None => {
                            finished.sort_columns.push(key);
                            self.add_expression(key)?
                        }
                    };
                    self.replace(node, name_of(index));
                    index
                }
            };
            let mut in_union = index;
            if let Some((text, column)) = self.instant(key).filter(|_| tree.function(key).is_none())
            {
                in_union = self.add_column(Some(column))?;
                self.partials.borrow_mut()[in_union].text = text;
                finished.sort_columns.push(key);
                self.splices
                    .borrow_mut()
                    .overwrite(tree.span(node), name_of(in_union));
            }
            // A shard may have an index for the column. But its groups are in a temporary table, with local times.
            let in_shard = if self.shape.form == Form::Groups {
                in_union
            } else {
                index
            };
            finished.order.push(([in_shard, in_union], is_descending));
        }
        self.finished = Some(finished);
        Some(())
    }

    fn put_list(&self) -> Option<Vec<Listed>> {
        let tree = self.statement.tree;
        let mut listed = Vec::new();
        for item in self.list() {
            if tree.kind(item) != NodeKind::Star {
                let value = self.value(item);
                let index = self.add_expression(value)?;
                // Leave literals in place: as a column, a literal would have a different collation coercibility.
                if !matches!(tree.kind(value), NodeKind::Literal(_)) {
                    self.replace(value, name_of(index));
                }
                listed.push(Listed::Item(item));
                continue;
            }
            let mut items = Vec::new();
            for column in star_columns(self.statement, self.all, self.block, item)? {
                self.is_materialized(&column).then_some(())?;
                let index = self.add_column(column.stored(self.statement, self.all).cloned())?;
                items.push([&name_of(index)[..], b" AS ", &quoted(&column.name)].concat());
                listed.push(Listed::OfStar(column));
            }
            self.replace(item, items.join(&b", "[..]));
        }
        Some(listed)
    }

    fn is_listed_as(&self, listed: &Listed, node: NodeId) -> bool {
        match listed {
            Listed::Item(item) => is_same(self.statement, self.value(*item), node),
            Listed::OfStar(column) => {
                TableColumn::of(self.statement, node).as_ref() == Some(column)
            }
        }
    }

    /// Adds an expression to the shards' columns. `None` if a union would change how its values are shown or sorted.
    fn add_expression(&self, node: NodeId) -> Option<usize> {
        let is_enum = |it: &NodeId| {
            self.stored(*it)
                .is_some_and(|it| it.kind == ColumnKind::Named)
        };
        let is_kept = match self.statement.tree.kind(node) {
            // CASE displays each number with the scale of its own branch, which a union would lose.
            NodeKind::Case => false,
            NodeKind::Call {
                function: Function::Min | Function::Max,
                ..
            } => !self.arguments(node).iter().any(is_enum),
            _ => TableColumn::of(self.statement, node).is_none_or(|it| self.is_materialized(&it)),
        };
        self.add_column(is_kept.then(|| self.result_type(node))?)
    }

    fn add_column(&self, column: Option<Column>) -> Option<usize> {
        if !column.as_ref().is_none_or(has_known_members) {
            return None;
        }
        let mut partials = self.partials.borrow_mut();
        partials.push(Partial {
            text: Vec::new(),
            subquery: None,
            column,
            is_repeatable: true,
            is_key: false,
            combiner: None,
        });
        Some(partials.len() - 1)
    }

    /// An expression's type, or `None` if only MySQL knows it.
    fn result_type(&self, node: NodeId) -> Option<Column> {
        let argument = || self.arguments(node).first().copied();
        match self.statement.tree.kind(node) {
            NodeKind::Call { function, .. } => match function {
                Function::Count => Some(count()),
                Function::Sum => self.sum(argument()?),
                Function::Min | Function::Max => self.stored(argument()?).cloned(),
                _ => None,
            },
            _ => self.stored(node).cloned(),
        }
    }

    /// Whether an outer grouped query may rely, under `only_full_group_by`, on dependencies from this derived table's
    /// GROUP BY.
    fn may_lose_dependencies(&self) -> bool {
        let (tree, blocks) = (self.statement.tree, &self.statement.names.blocks);
        let groups = |block: &&Block| tree.child(block.node, is_group_by).is_some();
        let outer = blocks.iter().filter(groups);
        let mut outer =
            outer.filter(|it| !tree.span(self.block.query).contains(tree.span(it.node)));
        let reads_derived = |it: &Block| {
            it.tables
                .iter()
                .any(|it| select_of(self.statement, *it).is_some())
        };
        groups(&self.block) && self.is_derived() && outer.any(reads_derived)
    }

    fn is_derived(&self) -> bool {
        let tables = (0..self.statement.names.tables.len()).map(TableId);
        let mut blocks = tables.filter_map(|it| select_of(self.statement, it));
        blocks.any(|it| it.node == self.block.node)
    }

    /// Whether an outer query might compute with hidden digits of an average or quotient, which a union would drop.
    /// MySQL drops them itself when it materializes a derived table.
    fn loses_digits(&self) -> bool {
        let tree = self.statement.tree;
        let is_materialized =
            (self.shape.form != Form::Rows || self.shape.has_windows) && self.is_derived();
        let divides = |it| {
            matches!(
                tree.kind(it),
                NodeKind::Operator(Operator::Divide)
                    | NodeKind::Call {
                        function: Function::Avg,
                        ..
                    }
            )
        };
        let mut listed = self.list().into_iter().flat_map(|it| tree.descendants(it));
        self.block.query != tree.root() && !is_materialized && listed.any(divides)
    }
}
