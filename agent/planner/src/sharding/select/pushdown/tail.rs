//! HAVING, ORDER BY and LIMIT for each shard, where a shard's rows or groups are complete. They also stay in the outer statement.

use super::shape::Form;
use super::{Pushdown, is_group_by};
use crate::syntax::names::{Owner, is_repeatable_with_subqueries};
use crate::syntax::{Literal, NodeId, NodeKind};

impl Pushdown<'_, '_> {
    /// What follows WHERE and GROUP BY in a shard. It may be nothing.
    pub fn tail(&self) -> Vec<u8> {
        if self.shape.form != Form::Rows && !self.has_whole_groups() {
            return Vec::new();
        }
        let having = match self.shape.having {
            None => Some(Vec::new()),
            Some(having) => self.having(having),
        };
        // Without HAVING, a limit would count groups that the answer drops.
        having.map_or_else(Vec::new, |it| {
            [it, self.first_rows().unwrap_or_default()].concat()
        })
    }

    /// Whether no group has rows in two shards, and the shards group as the client does.
    fn has_whole_groups(&self) -> bool {
        let tree = self.statement.tree;
        let group = tree.child(self.block.node, is_group_by);
        // COUNT(DISTINCT a) adds a key.
        let keys = self.partials.borrow();
        let is_own = |number: usize| self.keys.iter().any(|it| it.1 == number);
        group.is_some_and(|it| tree.kind(it) == NodeKind::GroupBy { rollup: false })
            && keys
                .iter()
                .enumerate()
                .all(|(number, it)| !it.is_key || is_own(number))
            && self
                .keys
                .iter()
                .any(|it| self.unit.is_sharded_by(self.statement, self.block, it.0))
    }

    fn having(&self, having: NodeId) -> Option<Vec<u8>> {
        let condition = self.statement.tree.children(having).next()?;
        let text = self
            .resolved(condition)
            .filter(|_| self.reads_only_aggregates(condition))?;
        Some([b" HAVING ", &text[..]].concat())
    }

    fn first_rows(&self) -> Option<Vec<u8>> {
        let (tree, limit) = (self.statement.tree, self.shape.limit?);
        let mut text = Vec::new();
        for sort in self
            .shape
            .order
            .into_iter()
            .flat_map(|it| tree.children(it))
        {
            let key = self.sort_key(tree.bare(tree.children(sort).next()?))?;
            let is_of_group = self.named.stored(key).is_some() || self.reads_only_aggregates(key);
            // A shard would take a number for a position in its own list.
            if matches!(tree.kind(key), NodeKind::Literal(_) | NodeKind::Prefix(_) if self.is_constant(key))
                || self.shape.form != Form::Rows && !is_of_group
            {
                return None;
            }
            text.extend_from_slice(if text.is_empty() {
                b" ORDER BY "
            } else {
                b", "
            });
            text.extend(self.resolved(key)?);
            if tree.kind(sort) == (NodeKind::Sort { descending: true }) {
                text.extend_from_slice(b" DESC");
            }
        }
        text.extend(format!(" LIMIT {limit}").into_bytes());
        Some(text)
    }

    /// The expression that a position or an alias in ORDER BY stands for.
    fn sort_key(&self, node: NodeId) -> Option<NodeId> {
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

    fn reads_only_aggregates(&self, node: NodeId) -> bool {
        let tree = self.statement.tree;
        match (tree.kind(node), self.owner(node)) {
            (NodeKind::Call { function, .. }, _) if function.is_aggregate() => true,
            (_, Some(Owner::Item(item))) => self.reads_only_aggregates(self.value(item)),
            (NodeKind::Column | NodeKind::Subquery, _) => false,
            _ => tree.children(node).all(|it| self.reads_only_aggregates(it)),
        }
    }

    /// An expression with each alias replaced by what it stands for. None: a shard might compute another value than the answering server.
    fn resolved(&self, node: NodeId) -> Option<Vec<u8>> {
        let (tree, sql) = (self.statement.tree, self.statement.sql);
        // Each shard has tables of its own, which `branches` names only in FROM, WHERE and the list.
        let is_plain = |node| {
            is_repeatable_with_subqueries(tree, sql, node)
                && !tree
                    .descendants(node)
                    .any(|it| tree.kind(it) == NodeKind::Subquery)
        };
        let mut splices = self.unqualified.clone();
        for inner in tree.descendants(node) {
            if let Some(Owner::Item(item)) = self.owner(inner) {
                let value = Some(self.value(item)).filter(|it| is_plain(*it))?;
                splices.replace(
                    tree.span(inner),
                    [b"(", &self.text(value)[..], b")"].concat(),
                );
            }
        }
        is_plain(node).then(|| splices.within(sql, tree.span(node)).bytes)
    }
}
