//! Finds what a statement compares a view's column with. It follows the column through derived tables by its name.

use vt_sql::{
    IgnoreCase,
    syntax::{NodeId, NodeKind},
};

use super::collations::compared;
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::workarounds::items_of_branches;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, routed, stored};

#[derive(Default)]
pub struct Partners {
    /// It is compared or combined with another column that may be a string.
    pub has_column: bool,
    /// It is compared, grouped or sorted without such a column.
    pub has_none: bool,
}

impl Partners {
    pub fn of(statement: &Statement<'_>, view: &RoutedTable<'_>, name: &str) -> Self {
        let (tree, all) = (statement.tree, stored(statement).unwrap_or_default());
        let names = with_aliases(statement, name);
        let is_it = |node: NodeId| {
            let owner = TableColumn::of(statement, node).and_then(|it| routed(&all, it.table));
            let own = statement.column_name(node).unwrap_or_default();
            owner.is_none_or(|it| it.id == view.id)
                && names.iter().any(|it| it.eq_ignore_case(&own))
        };
        let may_be_string = |node: NodeId| {
            let column = TableColumn::of(statement, node).and_then(|it| it.stored(statement, &all));
            column.is_none_or(|it| it.kind.is_string() || !it.collation.is_empty())
        };
        let found = statement.index.peculiarities();
        let has = |kind: fn(NodeKind) -> bool| {
            tree.descendants(tree.root()).any(|it| kind(tree.kind(it)))
        };
        let is_joined = |it: &NodeId| name.eq_ignore_case(&tree.span(*it).name_of(statement.sql));
        let mut partners = Self {
            has_column: found.has_natural_join
                || found.has_using && found.loose_names.iter().any(is_joined)
                || has(|it| it == NodeKind::Star)
                    && has(|it| matches!(it, NodeKind::SetOperation { .. })),
            has_none: false,
        };
        for (values, are_compared) in together(statement) {
            let columns = values.into_iter().flat_map(|it| columns_in(statement, it));
            let (own, others): (Vec<_>, Vec<_>) = columns.partition(|it| is_it(*it));
            let has_column = others.into_iter().any(may_be_string);
            partners.has_column |= !own.is_empty() && has_column;
            partners.has_none |= !own.is_empty() && !has_column && are_compared;
        }
        partners
    }
}

/// The name, and those under which select lists pass the column on.
fn with_aliases(statement: &Statement<'_>, name: &str) -> Vec<Vec<u8>> {
    let (tree, mut names) = (statement.tree, vec![name.as_bytes().to_vec()]);
    let items = tree.descendants(tree.root());
    let mut items = Vec::from_iter(items.filter(|it| tree.kind(*it) == NodeKind::Aliased));
    // An inner query usually stands behind the select list that reads it.
    while let Some(item) = items.pop() {
        let own = statement
            .column_name(value_of(tree, item))
            .unwrap_or_default();
        if names.iter().any(|it| it.eq_ignore_case(&own)) {
            let alias = tree.children(item).last();
            names.extend(alias.map(|it| tree.span(it).name_of(statement.sql).into_owned()));
        }
    }
    names
}

/// The values that must agree on a collation, and whether they are compared by it.
fn together(statement: &Statement<'_>) -> Vec<(Vec<NodeId>, bool)> {
    let (tree, mut all) = (statement.tree, Vec::new());
    for node in tree.descendants(tree.root()) {
        let each = |are_compared| tree.children(node).map(move |it| (vec![it], are_compared));
        match tree.kind(node) {
            NodeKind::SelectList => all.extend(each(false)),
            NodeKind::GroupBy { .. } | NodeKind::OrderBy => all.extend(each(true)),
            NodeKind::SetOperation { distinct, .. } => {
                let mut items = items_of_branches(tree, node);
                items.sort_by_key(|it| it.0);
                let places = items.chunk_by(|one, other| one.0 == other.0);
                all.extend(places.map(|it| (it.iter().map(|it| it.1).collect(), distinct)));
            }
            _ => all.push((compared(statement, node), true)),
        }
    }
    all
}

/// The columns from which a value is computed. For a subquery, those of its select list.
fn columns_in(statement: &Statement<'_>, node: NodeId) -> Vec<NodeId> {
    let tree = statement.tree;
    let parts = tree.children(node);
    match tree.kind(node) {
        NodeKind::Column => vec![node],
        NodeKind::From | NodeKind::Where | NodeKind::Having | NodeKind::OrderBy => Vec::new(),
        _ => parts.flat_map(|it| columns_in(statement, it)).collect(),
    }
}
