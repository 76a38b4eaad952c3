//! ORDER BY and LIMIT of a block without groups, for each shard and for each other replica set. They also stay in the
//! outer statement.

use vt_sql::{
    splice::Splices,
    syntax::{
        Literal, NodeId, NodeKind,
        names::{Condition, ConditionPlace, Owner, is_repeatable_with_subqueries},
    },
};

use super::shape::Form;
use super::{Pushdown, order_and_limit};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::scan::order_index_hint;

impl Pushdown<'_, '_> {
    /// The ORDER BY and LIMIT for a shard's query. `None` if the shard must send all its rows.
    pub fn first_rows_of_shard(&self) -> Option<Vec<u8>> {
        let limit = self.short_page.map(|it| it.0).or(self.shape.limit);
        self.first_rows(limit, |node, key| match self.instant_of_row(node) {
            Some((instant, _)) if self.sorts_in_temporary_table() => instant,
            _ => self.without_aliases(key, self.unqualified),
        })
    }

    /// The ORDER BY and LIMIT for the union of several shards, in terms of the columns that they send.
    pub fn first_rows_of_union(&self) -> Option<Vec<u8>> {
        self.first_rows(self.shape.limit, |node, key| {
            let instant = self.instant_column(node);
            instant.unwrap_or_else(|| self.without_aliases(key, &self.splices.borrow()))
        })
    }

    /// The hint from [`order_index_hint`]. `None` if a condition might use a better index, or the client gave hints.
    pub fn order_hint(&self) -> Option<Vec<u8>> {
        let Statement { tree, index, .. } = self.statement;
        let has_hints = |it| matches!(tree.kind(it), NodeKind::Hints | NodeKind::IndexHints);
        let is_filter =
            |it: &Condition| it.place == ConditionPlace::Where && !self.is_constant(it.node);
        if self.shape.form != Form::Rows
            || self.shape.has_windows
            || self.shape.has_having
            || self.unit.tables.iter().any(|it| it.reduction.has_added())
            || self.block.conditions.iter().any(is_filter)
            || (self.block.tables.iter()).any(|it| index.filters_of(*it).next().is_some())
            || tree.descendants(self.block.node).any(has_hints)
        {
            return None;
        }
        let mut tables = self.sorts().into_iter().map(|(node, _)| {
            let column = TableColumn::of(self.statement, self.sort_key(tree.bare(node))?)?;
            Some(column.table)
        });
        let table = tables.next()??;
        let is_stored = self.all.iter().any(|it| it.id == table);
        (is_stored && tables.all(|it| it == Some(table)))
            .then(|| order_index_hint(self.statement, table, self.shape.limit?))?
    }

    /// `text` gets each expression of ORDER BY, and what it stands for.
    fn first_rows(
        &self,
        limit: Option<u64>,
        text: impl Fn(NodeId, NodeId) -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let tree = self.statement.tree;
        let is_row_by_row = self.shape.form == Form::Rows && !self.shape.has_windows;
        let limit = limit.filter(|_| is_row_by_row)?;
        let keys = self.sorts().into_iter().map(|(node, is_descending)| {
            let key = self.sort_key(tree.bare(node))?;
            // Give up on a constant sort key, as a shard would read a number in ORDER BY as a position in its select
            // list.
            let is_number = matches!(tree.kind(key), NodeKind::Literal(_) | NodeKind::Prefix(_) if self.is_constant(key));
            (!is_number && self.is_plain(key)).then(|| (text(tree.bare(node), key), is_descending))
        });
        Some(order_and_limit(keys.collect::<Option<_>>()?, limit))
    }

    /// The expression that a position or an alias in ORDER BY stands for.
    pub fn sort_key(&self, node: NodeId) -> Option<NodeId> {
        let (tree, list) = (self.statement.tree, self.list());
        match (tree.kind(node), self.owner(node)) {
            (NodeKind::Literal(Literal::Number), _) => {
                let items = list.get(..=self.place(node)?)?;
                let has_star = items.iter().any(|it| tree.kind(*it) == NodeKind::Star);
                items.last().filter(|_| !has_star).map(|it| self.value(*it))
            }
            (_, Some(Owner::Item(item))) => Some(self.value(item)),
            _ => Some(node),
        }
    }

    fn is_constant(&self, node: NodeId) -> bool {
        let tree = self.statement.tree;
        !tree
            .descendants(node)
            .any(|it| matches!(tree.kind(it), NodeKind::Column | NodeKind::Call { .. }))
    }

    /// Whether a shard computes the same value as the answering server. Subqueries are excluded: they need the shard's
    /// table names.
    fn is_plain(&self, node: NodeId) -> bool {
        let (tree, sql) = (self.statement.tree, self.statement.sql);
        is_repeatable_with_subqueries(tree, sql, node)
            && tree.descendants(node).all(|it| match self.owner(it) {
                Some(Owner::Item(item)) => self.is_plain(self.value(item)),
                _ => tree.kind(it) != NodeKind::Subquery,
            })
    }

    /// The text of an expression with `splices` applied, and each select-list alias replaced by its expression.
    pub fn without_aliases(&self, node: NodeId, splices: &Splices) -> Vec<u8> {
        let (tree, sql) = (self.statement.tree, self.statement.sql);
        let mut all = splices.clone();
        for inner in tree.descendants(node) {
            if let Some(Owner::Item(item)) = self.owner(inner) {
                let value = splices.within(sql, tree.span(self.value(item))).bytes;
                all.replace(tree.span(inner), [b"(", &value[..], b")"].concat());
            }
        }
        all.within(sql, tree.span(node)).bytes
    }
}
