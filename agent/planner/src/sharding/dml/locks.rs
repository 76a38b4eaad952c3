//! The locking clauses of the query that finds the rows of a write. A write reads the
//! latest committed rows of all its tables. A SELECT does that only in the blocks that have a
//! locking clause of their own, and reads the transaction's snapshot in the others.

use vt_sql::{
    splice::Splices,
    syntax::{NodeId, NodeKind, names::Source},
};

use crate::sharding::context::Statement;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::alias;

/// The locking clauses for a query. The default is FOR UPDATE on the outermost block only.
#[derive(Default)]
pub struct Locks {
    nested: Splices,
    outermost: Option<Vec<u8>>,
}

impl Locks {
    /// The locks that the write itself would take: exclusive on the changed table, and shared on all others.
    pub fn like_the_write(
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
        changed: &RoutedTable<'_>,
    ) -> Self {
        let names = statement.names;
        let own = names.block(names.table(changed.id).block);
        let nested = in_queries(statement, all, changed);
        let joined = all
            .iter()
            .filter(|it| it.id != changed.id && own.tables.contains(&it.id));
        let joined: Vec<_> = joined.map(|it| alias(statement, it)).collect();
        let outermost = (!joined.is_empty()).then(|| {
            let (changed, joined) = (alias(statement, changed), joined.join(&b", "[..]));
            [b" FOR UPDATE OF ", &changed[..], b" FOR SHARE OF ", &joined].concat()
        });
        Locks { nested, outermost }
    }

    /// The text of a node, with locking clauses added to its subqueries.
    pub fn text(&self, statement: &Statement<'_>, node: NodeId) -> Vec<u8> {
        let span = statement.tree.span(node);
        self.nested.within(statement.sql, span).bytes
    }

    /// The locking clause for the end of the outermost query.
    pub fn clause(&self) -> &[u8] {
        self.outermost.as_deref().unwrap_or(b" FOR UPDATE")
    }
}

/// Whether every query block may get a locking clause. Recursive queries and MySQL's system tables allow none.
pub fn may_lock_every_block(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    let Statement { tree, names, .. } = statement;
    let tables = names.tables.iter();
    let stored = tables.filter(|it| matches!(it.source, Source::Stored { .. }));
    let mut nodes = tree.descendants(tree.root());
    stored.count() <= all.len()
        && !nodes.any(|it| tree.kind(it) == NodeKind::With { recursive: true })
}

/// Adds FOR SHARE to each query block that reads a table, except the block of the changed table.
fn in_queries(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    changed: &RoutedTable<'_>,
) -> Splices {
    let Statement { tree, names, .. } = statement;
    let mut splices = Splices::default();
    if !statement.catalog.locks_sources() {
        return splices;
    }
    let own = names.block(names.table(changed.id).block);
    for block in names.blocks.iter().filter(|it| it.node != own.node) {
        if !block.locks.is_empty() || !all.iter().any(|it| block.tables.contains(&it.id)) {
            continue;
        }
        if tree.children(block.query).any(|it| it == block.node) {
            splices.insert(tree.span(block.query).end, " FOR SHARE");
        } else {
            // Use parentheses: a clause after a UNION would lock only its last SELECT.
            splices.insert(tree.span(block.node).start, "(");
            splices.insert(tree.span(block.node).end, " FOR SHARE)");
        }
    }
    splices
}
