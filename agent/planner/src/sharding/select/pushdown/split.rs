//! Splits a block in two: the shards send columns or partial aggregates, and the answering server computes the result
//! from them.

use vt_sql::{
    splice::quoted,
    syntax::{Function, Literal, NodeId, NodeKind, names::Owner},
};

use super::shape::Form;
use super::{Pushdown, count, is_group_by, name_of};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::route::derived::{TableColumn, star_columns};
use crate::sharding::route::whole_groups::{is_same, own_nodes};
use crate::sharding::select::union_types::{Usage, usage};

impl Pushdown<'_, '_> {
    /// Rewrites the block to read the shards' columns and partial aggregates. `None` if those do not suffice.
    pub fn split(&mut self) -> Option<()> {
        // If the shards would only send one table's rows, a plain union of shards does the same.
        let only_reads = self.unit.tables.len() == 1
            && self.shape.form == Form::Groups
            && self.groups_afterwards;
        if !self.shape.can_be_split || only_reads {
            return None;
        }
        let tree = self.statement.tree;
        let list = self.list();
        let group = tree.child(self.block.node, is_group_by);
        for node in group.into_iter().flat_map(|it| tree.children(it)) {
            let key = match (tree.kind(tree.bare(node)), self.owner(tree.bare(node))) {
                (NodeKind::Literal(Literal::Number), _) => {
                    if list.iter().any(|it| tree.kind(*it) == NodeKind::Star) {
                        return None;
                    }
                    self.value(*list.get(self.place(node)?)?)
                }
                (_, Some(Owner::Item(item))) => self.value(item),
                _ => tree.bare(node),
            };
            if matches!(tree.kind(key), NodeKind::Literal(_)) {
                return None;
            }
            let number = self.key(key);
            self.keys.push((key, number));
            self.replace(node, name_of(number));
        }
        if self.shape.form == Form::Distinct {
            for item in &list {
                if tree.kind(*item) == NodeKind::Star {
                    return None;
                }
                let value = self.value(*item);
                let number = self.key(value);
                self.keys.push((value, number));
            }
        }
        for item in &list {
            match tree.kind(*item) {
                NodeKind::Star => self.star(*item)?,
                _ => self.put(self.value(*item))?,
            }
        }
        let clauses = [NodeKind::Having, NodeKind::Windows].map(|it| self.clause(it));
        for clause in clauses.into_iter().chain([self.shape.order]).flatten() {
            self.put_children(clause)?;
        }
        if self.partials.borrow().is_empty() {
            // A query such as `SELECT 1` reads no column, but still needs the rows, so send a constant.
            self.partial(list[0], b"1".to_vec(), Some(count()));
        }
        Some(())
    }

    fn key(&self, node: NodeId) -> usize {
        let number = self.partial(node, self.text(node), self.column(node));
        self.partials.borrow_mut()[number].is_key = !self.groups_afterwards;
        number
    }

    fn put_children(&self, parent: NodeId) -> Option<()> {
        self.statement
            .tree
            .children(parent)
            .try_for_each(|node| self.put(node))
    }

    /// Rewrites an operand or a clause's expression to read the shards' result columns.
    fn put(&self, node: NodeId) -> Option<()> {
        let tree = self.statement.tree;
        let bare = tree.bare(node);
        if let Some(name) = self.instant_column(bare) {
            self.replace(bare, name);
            return Some(());
        }
        // Aliases and positions of select items stay as they are, except the alias of an average.
        if let Some(Owner::Item(item)) = self.owner(bare) {
            return self.put_alias_of_average(bare, self.value(item));
        }
        if matches!(tree.kind(bare), NodeKind::Literal(_)) {
            return Some(());
        }
        if let Some(with) = self.value_of(bare) {
            self.replace(node, with);
            return Some(());
        }
        match tree.kind(bare) {
            NodeKind::Column | NodeKind::Quantified { .. } => None,
            NodeKind::In { .. } if tree.child(bare, |it| it == NodeKind::Subquery).is_some() => {
                None
            }
            NodeKind::Subquery | NodeKind::Exists => self.subquery(bare),
            // The answering server computes window functions, so only their inputs are rewritten.
            NodeKind::Over => tree.children(bare).try_for_each(|it| self.put_children(it)),
            NodeKind::Call { function, distinct } if function != Function::Other => {
                self.aggregate(bare, function, distinct)
            }
            _ => self.put_children(bare),
        }
    }

    /// The shards' result column that replaces a GROUP BY expression or a column. `None` if the node is neither.
    fn value_of(&self, node: NodeId) -> Option<Vec<u8>> {
        let known = self
            .keys
            .iter()
            .find(|(key, _)| is_same(self.statement, *key, node));
        match known {
            Some((_, number)) => Some(name_of(*number)),
            None => self.single(
                node,
                self.text(node),
                &TableColumn::of(self.statement, node)?,
            ),
        }
    }

    /// A column that the shards send for each joined row.
    fn of_each_row(&self, node: NodeId, text: Vec<u8>, source: &TableColumn) -> Option<Vec<u8>> {
        let stored = source.stored(self.statement, self.all);
        let is_exact = stored.is_none_or(Column::has_known_members) && self.is_materialized(source);
        is_exact.then(|| name_of(self.partial(node, text, stored.cloned())))
    }

    /// The shards' result column to read for a column that is neither aggregated nor a GROUP BY key.
    fn single(&self, node: NodeId, text: Vec<u8>, source: &TableColumn) -> Option<Vec<u8>> {
        let tree = self.statement.tree;
        if self.shape.form == Form::Rows {
            return self.of_each_row(node, text, source);
        }
        // Require that the shards run the GROUP BY: only then does MySQL check that the column depends on its keys.
        let stored = source.stored(self.statement, self.all);
        let stored = stored.filter(|_| !self.groups_afterwards);
        let group = self.clause(NodeKind::GroupBy { rollup: false })?;
        let column = stored.filter(|_| self.all.iter().any(|it| it.id == source.table))?;
        let number = self.partial(node, text, Some(column.clone()));
        let keys: Vec<NodeId> = self.keys.iter().map(|it| it.0).collect();
        if self.named.joins_group((source.table, column), &keys) {
            self.splices
                .borrow_mut()
                .insert(tree.span(group).end, [b", ", &name_of(number)[..]].concat());
            return Some(name_of(number));
        }
        // ANY_VALUE turns an ENUM into text, so give up unless the column is only returned to the client.
        if column.kind == ColumnKind::Named && usage(self.statement, &column.name) != Usage::Listed
        {
            return None;
        }
        Some([b"ANY_VALUE(", &name_of(number)[..], b")"].concat())
    }

    /// Expands a `*` to the shards' result columns.
    fn star(&self, star: NodeId) -> Option<()> {
        let mut items = Vec::new();
        for column in star_columns(self.statement, self.all, self.block, star)? {
            let is_it = |key| TableColumn::of(self.statement, key).as_ref() == Some(&column);
            let value = match self.keys.iter().find(|it| is_it(it.0)) {
                Some((_, number)) => name_of(*number),
                None => self.single(star, column.text(self.statement), &column)?,
            };
            let name = quoted(&column.name);
            items.push([&value[..], b" AS ", &name].concat());
        }
        self.replace(star, items.join(&b", "[..]));
        Some(())
    }

    fn aggregate(&self, call: NodeId, function: Function, distinct: bool) -> Option<()> {
        let tree = self.statement.tree;
        let arguments = self.arguments(call);
        if self.groups_afterwards {
            let mut columns = tree
                .descendants(call)
                .filter(|it| tree.kind(*it) == NodeKind::Column);
            return columns.try_for_each(|node| {
                let source = TableColumn::of(self.statement, node)?;
                self.replace(node, self.of_each_row(node, self.text(node), &source)?);
                Some(())
            });
        }
        if needs_each_value(tree.kind(call)) && !self.counts_only_sharding_keys() {
            // For a DISTINCT aggregate, the shards also group by its arguments, and the answering server deduplicates.
            for argument in arguments {
                let with = name_of(self.key(argument));
                self.replace(argument, with);
            }
            return Some(());
        }
        let argument = *arguments
            .first()
            .filter(|_| distinct || arguments.len() == 1)?;
        let combine = |combiner, column| self.combined(combiner, call, self.text(call), column);
        let with = match function {
            Function::Count => {
                let sum = combine("SUM", Some(count()));
                [b"CAST(COALESCE(", &sum[..], b", 0) AS SIGNED)"].concat()
            }
            _ if self.adds_quotients(call, function) => self.sum_of_quotients(call, function)?,
            Function::Sum => combine("SUM", self.sum(argument)),
            Function::Avg => self.average(call, call)?,
            // Do not split MIN or MAX of constant text: read from a derived table, its collation would be weaker.
            Function::Min | Function::Max if self.is_constant_text(argument) => return None,
            Function::Min => combine("MIN", self.column(argument)),
            Function::Max => combine("MAX", self.column(argument)),
            Function::AnyValue => combine("ANY_VALUE", self.column(argument)),
            Function::BitAnd => combine("BIT_AND", None),
            Function::BitOr => combine("BIT_OR", None),
            Function::BitXor => combine("BIT_XOR", None),
            _ => return None,
        };
        self.replace(call, with);
        Some(())
    }

    fn is_constant_text(&self, node: NodeId) -> bool {
        let tree = self.statement.tree;
        let has = |kind: NodeKind| tree.descendants(node).any(|it| tree.kind(it) == kind);
        has(NodeKind::Literal(Literal::Text)) && !has(NodeKind::Column)
    }

    /// Makes each shard compute `text`, and returns the call of `combiner` that aggregates their values.
    pub fn combined(
        &self,
        combiner: &'static str,
        call: NodeId,
        text: Vec<u8>,
        column: Option<Column>,
    ) -> Vec<u8> {
        let number = self.partial(call, text, column);
        self.partials.borrow_mut()[number].combiner = Some(combiner);
        [combiner.as_bytes(), b"(", &name_of(number), b")"].concat()
    }

    /// Whether the shards' COUNT(DISTINCT) results can be summed, because no value is in two shards. Not with ROLLUP or
    /// another DISTINCT aggregate: these regroup a shard's rows, so a value could be counted twice.
    fn counts_only_sharding_keys(&self) -> bool {
        let tree = self.statement.tree;
        own_nodes(tree, self.block)
            .into_iter()
            .all(|node| match tree.kind(node) {
                NodeKind::GroupBy { rollup } => !rollup,
                kind @ NodeKind::Call { function, .. } if needs_each_value(kind) => {
                    let mut arguments = self.arguments(node).into_iter();
                    function == Function::Count
                        && arguments.any(|it| self.is_sharded_by(tree.bare(it)))
                }
                _ => true,
            })
    }
}

/// Whether the node is a DISTINCT aggregate other than MIN or MAX, for which DISTINCT makes no difference.
fn needs_each_value(kind: NodeKind) -> bool {
    matches!(kind, NodeKind::Call { function, distinct: true } if !matches!(function, Function::Min | Function::Max))
}
