//! Makes the shards and the answering server sort a TIMESTAMP in the same way, so that pages skip no rows in the hour
//! that repeats when daylight saving time ends. MySQL sorts a table's own column by its instant, but a copy in a temporary
//! table by its local time, if `sql_mode` has NO_ZERO_DATE.

use vt_sql::{
    splice::{Splices, quoted},
    syntax::{JoinKind, NodeId, NodeKind, names::Source},
    value,
};

use super::shape::{Form, Shape};
use super::{Pushdown, is_list, name_of};
use crate::sharding::catalog::column::Column;
use crate::sharding::route::derived::{TableColumn, select_of};
use crate::sharding::select::instants::Instant;
use crate::sharding::select::repeated_hour::may_repeat;

/// An instant that a derived table returns as a further column. `UNIX_TIMESTAMP()` outside it would see the local time.
struct DerivedInstant {
    /// The derived table's select list.
    list: NodeId,
    /// The expression there.
    value: Vec<u8>,
    column: TableColumn,
}

impl DerivedInstant {
    /// For a key of ORDER BY that a derived table copies from a stored table, row by row.
    fn of(pushdown: &Pushdown<'_, '_>, node: NodeId) -> Option<Self> {
        let Pushdown { statement, all, .. } = *pushdown;
        let (tree, names) = (statement.tree, statement.names);
        let (outer, _) = pushdown.sorted_timestamp(node)?;
        let inner = outer.source(statement, all)?;
        let block = select_of(statement, outer.table)?;
        let shape = Shape::of(statement, block)?;
        let Source::Query { definition, .. } = names.table(outer.table).source else {
            return None;
        };
        let uses = names.tables.iter().filter(
            |it| matches!(it.source, Source::Query { definition: other, .. } if other == definition),
        );
        let can_add = shape.form == Form::Rows
            && !shape.has_windows
            && !shape.has_having
            && uses.count() == 1
            && tree
                .child(definition, |it| it == NodeKind::Columns)
                .is_none()
            && all.iter().any(|it| it.id == inner.table);
        let list = tree.child(block.node, is_list).filter(|_| can_add)?;
        Some(DerivedInstant {
            list,
            value: Instant::in_shard(&inner.text(statement)),
            column: TableColumn {
                table: outer.table,
                name: format!("vt instant {}", tree.span(node).start).into_bytes(),
            },
        })
    }
}

impl Pushdown<'_, '_> {
    /// What a shard computes for an expression that is an [`Instant`], and its type.
    pub fn instant(&self, node: NodeId) -> Option<(Vec<u8>, Column)> {
        let instant = self.instants.iter().find(|it| it.node == node)?;
        let name = self.named.text_of(instant.table, instant.column);
        Some((Instant::in_shard(&name), instant.as_column()))
    }

    /// Like [`Self::instant`], and also for a derived table, if the shards send each row's columns.
    pub fn instant_of_row(&self, node: NodeId) -> Option<(Vec<u8>, Column)> {
        (self.shape.form == Form::Rows).then_some(())?;
        self.instant(node).or_else(|| {
            let text = DerivedInstant::of(self, node)?.column.text(self.statement);
            Some((text, Instant::type_for(self.sorted_timestamp(node)?.1, "")))
        })
    }

    /// The name of the column that the shards send for that.
    pub fn instant_column(&self, node: NodeId) -> Option<Vec<u8>> {
        let (text, column) = self.instant_of_row(node)?;
        Some(name_of(self.partial(node, text, Some(column))))
    }

    /// Adds the columns for [`Self::instant_of_row`] to the derived tables in a shard's query.
    pub fn put_derived_instants(&self, splices: &mut Splices) {
        if self.finished.is_some() || self.shape.form != Form::Rows {
            return;
        }
        let tree = self.statement.tree;
        let keys = self.sorts().into_iter().map(|it| tree.bare(it.0));
        for it in keys.filter_map(|it| DerivedInstant::of(self, it)) {
            let item = [b", ", &it.value[..], b" AS ", &quoted(&it.column.name)];
            splices.insert(tree.span(it.list).end, item.concat());
        }
    }

    /// The TIMESTAMP column of a stored or derived table that a key of ORDER BY stands for, and its type.
    pub fn sorted_timestamp(&self, node: NodeId) -> Option<(TableColumn, &Column)> {
        let tree = self.statement.tree;
        let mut sorts = self
            .shape
            .order
            .into_iter()
            .flat_map(|it| tree.children(it));
        sorts.find(|it| tree.children(*it).next().map(|it| tree.bare(it)) == Some(node))?;
        let source = TableColumn::of(self.statement, self.sort_key(node)?)?;
        let column = source.stored(self.statement, self.all)?;
        (column.form == value::Form::Timestamp && self.block.tables.contains(&source.table))
            .then_some((source, column))
    }

    /// Whether a shard sorts its rows in a temporary table. It then has to sort by the instant itself, and loses no index
    /// by that.
    pub fn sorts_in_temporary_table(&self) -> bool {
        let (tree, names) = (self.statement.tree, self.statement.names);
        let keys = self.sorts().into_iter();
        let keys = keys.filter_map(|it| self.sort_key(tree.bare(it.0)));
        let nodes = keys.flat_map(|it| tree.descendants(it));
        let columns = nodes.filter_map(|it| TableColumn::of(self.statement, it));
        let tables = Vec::from_iter(columns.map(|it| it.table));
        let is_straight = |it| tree.kind(it) == NodeKind::Join(JoinKind::Straight);
        let from = self.clause(NodeKind::From);
        let has_fixed_order = from.is_some_and(|it| tree.descendants(it).any(is_straight));
        // Only MySQL knows how it sorts a join.
        let mut keys = self.sorts().into_iter();
        let is_in_doubt = self.unit.tables.len() > 1
            && keys.any(|it| {
                let sorted = self.sorted_timestamp(tree.bare(it.0));
                sorted.is_some_and(|it| may_repeat(self.statement, it.1))
            });
        is_in_doubt
            || self.shape.form == Form::Groups
            || has_fixed_order && tables.first() != self.block.tables.first()
            || self.shape.has_windows
            || tables.iter().any(|it| names.table(*it).null_supplied)
            || tables.windows(2).any(|it| it[0] != it[1])
    }
}
