//! Lets each shard compute final result rows, with the client's own select list, GROUP BY, HAVING and windows. That is
//! possible if every group and partition is entirely in one shard. The answering server only applies DISTINCT, ORDER BY
//! and LIMIT again.

use vt_sql::{
    IgnoreCase,
    splice::quoted,
    syntax::{
        Function, Literal, NodeId, NodeKind, Operator,
        names::{Block, Owner, TableId, is_repeatable_with_subqueries},
    },
};

use super::shape::Form;
use super::{Partial, Pushdown, count, is_group_by, name_of, order_and_limit};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::route::derived::{TableColumn, select_of, star_columns};
use crate::sharding::route::whole_groups::group_keys;
use crate::sharding::route::whole_groups::is_same;
use crate::sharding::select::instants::Instant;
use crate::sharding::table::identity;

#[derive(Default)]
pub struct Finished {
    /// The columns that the shards send after those of the select list.
    pub sort_columns: Vec<SortColumn>,
    /// The keys of ORDER BY in a shard, and whether each is descending.
    order_in_shard: Vec<(Vec<u8>, bool)>,
    /// The same in a union of shards.
    order_in_union: Vec<(Vec<u8>, bool)>,
}

pub enum SortColumn {
    /// An expression of ORDER BY that the select list lacks.
    Expression(NodeId),
    /// The SQL for the instant of a TIMESTAMP in ORDER BY.
    Instant(Vec<u8>),
}

impl Finished {
    /// The ORDER BY and LIMIT clauses for a shard.
    pub fn first_rows_of_shard(&self, limit: u64) -> Vec<u8> {
        order_and_limit(self.order_in_shard.clone(), limit)
    }

    /// The ORDER BY and LIMIT clauses for a union of shards.
    pub fn first_rows_of_union(&self, limit: u64) -> Vec<u8> {
        order_and_limit(self.order_in_union.clone(), limit)
    }

    fn sort_by(&mut self, in_shard: Vec<u8>, in_union: Vec<u8>, is_descending: bool) {
        self.order_in_shard.push((in_shard, is_descending));
        self.order_in_union.push((in_union, is_descending));
    }
}

/// A column's position, as ORDER BY takes it.
fn position(index: usize) -> Vec<u8> {
    (index + 1).to_string().into_bytes()
}

/// A column of the select list.
enum Listed {
    Item(NodeId),
    OfStar(TableColumn),
}

/// Whether the select list has the key of the block's one table, so that a shard has no duplicates to remove.
fn lists_row_key(pushdown: &Pushdown<'_, '_>, listed: &[Listed]) -> bool {
    let columns = Vec::from_iter(listed.iter().filter_map(|it| match it {
        Listed::Item(item) => TableColumn::of(pushdown.statement, pushdown.value(*item)),
        Listed::OfStar(column) => Some(column.clone()),
    }));
    let is_listed = |name: &String| columns.iter().any(|it| it.name.eq_ignore_case(name));
    let mut tables = pushdown
        .all
        .iter()
        .filter(|it| pushdown.block.tables == [it.id]);
    tables.any(|it| {
        identity::columns(pushdown.statement, it).is_ok_and(|it| it.iter().all(is_listed))
    })
}

impl Pushdown<'_, '_> {
    /// Replaces the select list and ORDER BY by the shards' columns. `None` if shards cannot compute the final rows.
    pub fn finish_in_shards(&mut self) -> Option<()> {
        // MySQL ignores the names that a derived table gives such a query's columns.
        let is_derived_bit = |key: NodeId| {
            self.named.stored(key).is_none()
                && self
                    .stored(key)
                    .is_some_and(|it| it.kind == ColumnKind::Bit)
        };
        if group_keys(self.statement, self.block)
            .into_iter()
            .flatten()
            .any(is_derived_bit)
        {
            return None;
        }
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
                            finished.sort_columns.push(SortColumn::Expression(key));
                            self.add_expression(key)?
                        }
                    };
                    self.replace(node, name_of(index));
                    index
                }
            };
            let (in_shard, in_union) = self.put_sort_key(node, index, &listed, &mut finished)?;
            finished.sort_by(in_shard, in_union, is_descending);
        }
        self.finished = Some(finished);
        Some(())
    }

    /// What a shard and a union sort by for a key of ORDER BY, which is in the column `index`. Only for a TIMESTAMP is
    /// that more than the column: see [`super::timestamps`].
    fn put_sort_key(
        &self,
        node: NodeId,
        index: usize,
        listed: &[Listed],
        finished: &mut Finished,
    ) -> Option<(Vec<u8>, Vec<u8>)> {
        let tree = self.statement.tree;
        let key = tree.bare(node);
        let in_answer = |text| self.splices.borrow_mut().overwrite(tree.span(node), text);
        let is_distinct = self.shape.form == Form::Distinct && self.block.tables.len() == 1;
        let instant = match self.sorted_timestamp(key).filter(|_| is_distinct) {
            Some((source, column)) if lists_row_key(self, listed) => {
                let name = source.text(self.statement);
                Some((Instant::in_shard(&name), Instant::type_for(column, "")))
            }
            // DISTINCT may take two instants for one value, so everyone sorts by local time.
            Some((source, _)) => {
                let local = |name: &[u8]| [name, b" + 0"].concat();
                in_answer(local(&name_of(index)));
                return Some((local(&source.text(self.statement)), local(&name_of(index))));
            }
            None => self.instant(key).filter(|_| tree.function(key).is_none()),
        };
        let Some((text, column)) = instant else {
            return Some((position(index), position(index)));
        };
        let added = self.add_column(Some(column))?;
        finished.sort_columns.push(SortColumn::Instant(text));
        in_answer(if is_distinct {
            // Without ANY_VALUE, MySQL refuses to sort distinct rows by a column that they lack.
            [b"ANY_VALUE(", &name_of(added)[..], b")"].concat()
        } else {
            name_of(added)
        });
        let in_shard = if self.sorts_in_temporary_table() {
            added
        } else {
            index
        };
        Some((position(in_shard), position(added)))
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
        if !column.as_ref().is_none_or(Column::has_known_members) {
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
