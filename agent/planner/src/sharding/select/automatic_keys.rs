//! Works around the automatic indexes that MySQL builds on derived tables. Such an index misses some values of another
//! type: a string like '1abc' compared with fractional numbers or years, bytes compared with ENUM members, a string that is
//! no date compared with zero dates, and a BIT under NOT IN. An expression gets no index, so the column is wrapped in one.

use vt_sql::{
    splice::{Splices, filled},
    syntax::{
        NodeId, NodeKind, Operator, Tree,
        names::{Block, ColumnName, Owner, Source, TableId},
    },
};

use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::sql::clauses::only_block;
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::{RoutedTable, routed};

/// A column `own` that MySQL may search by the value of `other`, through an automatic index on a derived table.
struct Lookup {
    own: NodeId,
    other: NodeId,
    /// Whether `own` is in the select list of a subquery.
    is_item: bool,
}

/// Wraps the columns on which an automatic index could miss rows, in a statement that reads a union of shards.
pub fn avoid_automatic_keys(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    splices: &mut Splices,
) {
    let conditions = statement.names.blocks.iter().flat_map(|it| &it.conditions);
    for lookup in conditions.flat_map(|it| lookups(statement, it.node)) {
        lookup.wrap(statement, all, splices);
    }
}

/// Wraps the BIT, ENUM and SET select items of subqueries in an expression, so that MySQL builds no automatic index on
/// them. It runs early, as a subquery may later move to the shards. `None` if there is no such item.
pub fn with_wrapped_items(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    let tests = nodes.filter(|it| matches!(tree.kind(*it), NodeKind::In { .. }));
    let mut splices = Splices::default();
    for lookup in tests.flat_map(|it| lookups(statement, it)) {
        let own = kind(statement, all, lookup.own);
        if lookup.is_item && matches!(own, Some(ColumnKind::Bit | ColumnKind::Named)) {
            lookup.wrap(statement, all, &mut splices);
        }
    }
    if splices.is_empty() {
        return None;
    }
    keep_names(tree, statement.sql, &mut splices);
    Some(splices.apply(statement.sql).bytes)
}

/// The possible index lookups for `a = b` and `a IN (SELECT b ..)`, in both directions.
fn lookups(statement: &Statement<'_>, condition: NodeId) -> Vec<Lookup> {
    let tree = statement.tree;
    let sides: Vec<NodeId> = tree.children(condition).collect();
    let [left, right] = sides[..] else {
        return Vec::new();
    };
    // Skip grouped subqueries: their groups are not looked up in an index, and GROUP BY may name the item.
    let groups = |it: &Block| {
        tree.child(it.node, |it| matches!(it, NodeKind::GroupBy { .. }))
            .is_some()
    };
    let (is_item, right) = match tree.kind(condition) {
        NodeKind::Operator(Operator::Equal | Operator::NullSafeEqual) => {
            (false, values(tree, right))
        }
        NodeKind::In { .. }
            if tree.kind(right) == NodeKind::Subquery
                && !only_block(statement, right).is_some_and(groups) =>
        {
            let mut inner = tree.descendants(right);
            let list = inner.find(|it| tree.kind(*it) == NodeKind::SelectList);
            let items = list.into_iter().flat_map(|it| tree.children(it));
            (true, items.map(|it| value_of(tree, it)).collect())
        }
        _ => return Vec::new(),
    };
    let pairs = values(tree, left).into_iter().zip(right);
    let both = pairs.flat_map(|(left, right)| [(left, right, false), (right, left, is_item)]);
    both.map(|(own, other, is_item)| Lookup {
        own,
        other,
        is_item,
    })
    .collect()
}

/// The values of a row constructor, or else the expression itself.
fn values(tree: &Tree, node: NodeId) -> Vec<NodeId> {
    let node = tree.bare(node);
    match tree.kind(node) {
        NodeKind::Row => tree.children(node).map(|it| tree.bare(it)).collect(),
        _ => vec![node],
    }
}

fn table_of(statement: &Statement<'_>, node: NodeId) -> Option<TableId> {
    match statement.names.column(node)?.owner {
        Owner::Table(table) => Some(table),
        _ => None,
    }
}

/// The kind of the stored column that a node refers to. `None` if it is not such a column.
fn kind(statement: &Statement<'_>, all: &[RoutedTable<'_>], node: NodeId) -> Option<ColumnKind> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let table = table_of(statement, node)?;
    let name = tree.span(tree.children(node).last()?);
    let origin = names.origin(tree, sql, ColumnName { table, name });
    let stored = routed(all, origin.table)?;
    Some(stored.column(statement, &origin.name.name_of(sql))?.kind)
}

impl Lookup {
    fn wrap(&self, statement: &Statement<'_>, all: &[RoutedTable<'_>], splices: &mut Splices) {
        let (tree, own) = (statement.tree, self.own);
        let (Some((before, after)), Some(name)) =
            (self.wrapper(statement, all), tree.children(own).last())
        else {
            return;
        };
        splices.insert(tree.span(own).start, before);
        // Replace the column's name rather than insert after it: text inserted at a clause's end would remain if the
        // whole clause is replaced later.
        if self.is_item {
            splices.insert(tree.span(own).end, after)
        } else {
            splices.replace(tree.span(name), [statement.text(name), &after].concat())
        }
    }

    /// The SQL to put before and after the column, if an automatic index on it might miss the other value.
    fn wrapper(
        &self,
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
    ) -> Option<(&'static str, Vec<u8>)> {
        use ColumnKind::{
            Binary, Bit, Date, DateTime, Decimal, Double, FixedBinary, Float, Named, Year,
        };
        let Statement { tree, names, .. } = statement;
        let kind = |node| kind(statement, all, node);
        let table = table_of(statement, self.own)?;
        let others = tree.descendants(self.other);
        if !others
            .filter_map(|it| table_of(statement, it))
            .any(|it| it != table)
        {
            return None;
        }
        let is_text = |kind: ColumnKind| kind.is_string() || kind == Named;
        let (before, after) = match (kind(self.own), kind(self.other)) {
            // Both sides become numbers, so that MySQL can still join them by a hash table.
            (Some(Date | DateTime), Some(other)) if is_text(other) => Some(("", " + 0")),
            (Some(own), Some(other @ (Date | DateTime))) if is_text(own) => {
                let column = TableColumn::of(statement, self.own)?.text(statement);
                let date = if other == Date { "DATE" } else { "DATETIME(6)" };
                let after = filled(&format!(" AS {date}) + 0, 0 * LENGTH(?))"), &column);
                return Some(("IFNULL(CAST(", after));
            }
            (Some(Bit | Decimal), None) | (Some(Bit), Some(Bit | Decimal | Double | Float)) => {
                Some(("", " + 0"))
            }
            (Some(Bit | Decimal | Double | Float | Year), Some(other)) if is_text(other) => {
                Some(("", " + 0"))
            }
            (Some(Named), Some(Binary | FixedBinary(_))) => Some(("CAST(", " AS BINARY)")),
            // A computed column, or that of a UNION, may be a number or a text. COALESCE keeps either as it is.
            (None, _) if matches!(names.table(table).source, Source::Query { .. }) => {
                let mut kinds = tree.descendants(self.other).filter_map(kind);
                kinds.any(is_text).then_some(("COALESCE(", ")"))
            }
            _ => None,
        }?;
        Some((before, after.into()))
    }
}
