//! Reads and extends the clauses of a query block.

use crate::sharding::context::Statement;
use crate::syntax::names::{Block, Owner};
use crate::syntax::{NodeId, NodeKind, Tree};

pub fn has_subquery(tree: &Tree, node: NodeId) -> bool {
    let mut nodes = tree.descendants(node);
    nodes.any(|it| tree.kind(it) == NodeKind::Subquery)
}

/// Whether an aggregate or window function may work on the rows of this block. In `(SELECT SUM(t.a))` the sum belongs to the block of `t`.
pub fn aggregates_rows(statement: &Statement<'_>, block: &Block) -> bool {
    let Statement { tree, names, .. } = statement;
    let nodes = || tree.descendants(block.query);
    let is_nested = |node: NodeId| {
        let mut subqueries = nodes().filter(|it| tree.kind(*it) == NodeKind::Subquery);
        subqueries.any(|it| tree.span(it).contains(tree.span(node)))
    };
    let may_be_own = |node: NodeId| match names.column(node).map(|it| it.owner) {
        Some(Owner::Table(table)) => block.tables.contains(&table),
        owner => owner.is_some(),
    };
    nodes().any(|node| match tree.kind(node) {
        NodeKind::Over => !is_nested(node),
        NodeKind::Call { function, .. } if function.is_aggregate() => {
            !is_nested(node) || tree.descendants(node).any(may_be_own)
        }
        _ => false,
    })
}
