//! The locking clauses of the query that finds the rows of an UPDATE or DELETE. A write reads the
//! latest committed rows of all its tables. A SELECT does that only in the blocks that have a
//! locking clause of their own, and reads the transaction's snapshot in the others.

use crate::sharding::context::Statement;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::alias;
use crate::splice::Splices;
use crate::syntax::{NodeId, NodeKind};

/// The default is FOR UPDATE on the outermost block alone.
#[derive(Default)]
pub struct Locks {
    nested: Splices,
    outermost: Option<Vec<u8>>,
}

impl Locks {
    /// As the statement itself would lock: the changed table exclusively, and all others shared.
    pub fn like_the_write(
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
        changed: &RoutedTable<'_>,
    ) -> Self {
        let Statement { tree, names, .. } = statement;
        let own = names.block(names.table(changed.id).block);
        let mut nested = Splices::default();
        for block in names.blocks.iter().filter(|it| it.node != own.node) {
            let has_lock = tree.child(block.query, |it| matches!(it, NodeKind::Lock { .. }));
            if has_lock.is_some() || !all.iter().any(|it| block.tables.contains(&it.id)) {
                continue;
            }
            if tree.children(block.query).any(|it| it == block.node) {
                nested.insert(tree.span(block.query).end, " FOR SHARE");
            } else {
                // A clause behind a UNION would lock only its last part.
                nested.insert(tree.span(block.node).start, "(");
                nested.insert(tree.span(block.node).end, " FOR SHARE)");
            }
        }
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

    /// The text of a node, with the clauses of the queries in it.
    pub fn text(&self, statement: &Statement<'_>, node: NodeId) -> Vec<u8> {
        let span = statement.tree.span(node);
        self.nested.within(statement.sql, span).bytes
    }

    /// What ends the whole query.
    pub fn clause(&self) -> &[u8] {
        self.outermost.as_deref().unwrap_or(b" FOR UPDATE")
    }
}
