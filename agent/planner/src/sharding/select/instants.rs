//! Lets a query sort by the instant of a TIMESTAMP. A union of shards keeps only its local time, which repeats for an hour
//! when daylight saving time ends. The shards would then cut a page in one order and the answering server in another,
//! so that pages skip rows. Each shard therefore also sends the column's `UNIX_TIMESTAMP()`.

use vt_sql::{
    syntax::{
        NodeId, NodeKind,
        names::{Block, TableId},
    },
    value::Form,
};

use super::columns::ColumnResolver;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::route::whole_groups::{group_keys, is_grouped, own_nodes, own_order};
use crate::sharding::table::routed;

/// An expression that needs the instant of a TIMESTAMP column: a key of ORDER BY, or `UNIX_TIMESTAMP(column)`.
pub struct Instant<'a> {
    pub node: NodeId,
    pub table: TableId,
    pub column: &'a Column,
    /// The column's position in its table.
    place: usize,
    pub is_grouped: bool,
}

impl<'a> Instant<'a> {
    /// Those of a block. With DISTINCT it has none, because it could not sort by a column that it does not return.
    pub fn all_of(resolver: &ColumnResolver<'_, 'a>, block: &Block) -> Vec<Self> {
        let Statement { tree, .. } = resolver.statement;
        let tables = block
            .tables
            .iter()
            .filter_map(|it| routed(resolver.all, *it));
        let mut columns = tables.flat_map(|it| it.columns(resolver.statement));
        if resolver.statement.kind() != NodeKind::Query
            || tree.is_distinct(block.node) != Some(false)
            || !columns.any(|it| it.form == Form::Timestamp)
        {
            return Vec::new();
        }
        let (own, order) = (own_nodes(tree, block), own_order(tree, block));
        let is_grouped = is_grouped(tree, &own);
        let sorts = order.into_iter().flat_map(|it| tree.children(it));
        let sorts = sorts.filter_map(|it| tree.children(it).next());
        let sorts = sorts.filter_map(|it| Some((tree.bare(it), resolver.sorted(it, block)?)));
        let list = tree.child(block.node, |it| it == NodeKind::SelectList);
        let list = list.filter(|_| order.is_some() || block.query == tree.root());
        let is_result = |node: &NodeId| {
            let mut clauses = list.into_iter().chain(order);
            !is_grouped && clauses.any(|it| tree.span(it).contains(tree.span(*node)))
        };
        let calls = own.into_iter().filter(is_result);
        let calls = calls.filter_map(|it| Some((it, unix_time_of(resolver, it)?)));
        let all = sorts.chain(calls).filter_map(|(node, (table, column))| {
            let own = routed(resolver.all, table)?;
            let mut columns = own.columns(resolver.statement).iter();
            Some(Instant {
                node,
                table,
                column,
                place: columns.position(|it| it.name == column.name)?,
                is_grouped,
            })
        });
        all.filter(|it| it.column.form == Form::Timestamp && block.tables.contains(&it.table))
            .filter(|it| !is_grouped || it.is_one_in_a_group(resolver, block))
            .collect()
    }

    /// Whether GROUP BY has the column, or its table's key.
    fn is_one_in_a_group(&self, resolver: &ColumnResolver<'_, '_>, block: &Block) -> bool {
        let keys = group_keys(resolver.statement, block).unwrap_or_default();
        resolver.has_column(&keys, self.table, &self.column.name)
            || resolver.has_row_key(&keys, self.table)
    }

    /// The expression for a shard, in whose query the column has this name.
    pub fn in_shard(name: &[u8]) -> Vec<u8> {
        [b"UNIX_TIMESTAMP(", name, b")"].concat()
    }

    /// The type of that expression, under a name that is the same for all instants of one column.
    pub fn as_column(&self) -> Column {
        Self::type_for(self.column, &format!("vt instant {}", self.place))
    }

    /// The type of a TIMESTAMP column's instant, under this name.
    pub fn type_for(column: &Column, name: &str) -> Column {
        let digits = column.definition.matches(char::is_numeric).next();
        let digits = digits.and_then(|it| it.parse::<u8>().ok());
        let (kind, definition) = match digits {
            Some(digits @ 1..) => ("decimal", format!("decimal({},{digits})", 11 + digits)),
            _ => ("bigint", "bigint".to_owned()),
        };
        Column::of_type(name, kind, &definition)
    }
}

/// The column in `UNIX_TIMESTAMP(column)`.
fn unix_time_of<'a>(
    resolver: &ColumnResolver<'_, 'a>,
    call: NodeId,
) -> Option<(TableId, &'a Column)> {
    let Statement { tree, .. } = resolver.statement;
    tree.function(call)?;
    let (name, _) = resolver
        .statement
        .text(call)
        .split_at_checked("UNIX_TIMESTAMP(".len())?;
    name.eq_ignore_ascii_case(b"UNIX_TIMESTAMP(")
        .then_some(())?;
    resolver.stored(tree.children(call).last()?)
}
