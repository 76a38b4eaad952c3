//! Columns that are functionally dependent on GROUP BY: `SELECT c.name .. GROUP BY c.id`. MySQL
//! infers the dependence from a table's keys, and a union of shards has none. So the query is
//! rewritten, after a check against one shard's real tables that the dependence holds.

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase, Span,
    splice::{Splices, qualified, quoted},
    syntax::{
        Function, NodeId, NodeKind,
        names::{Block, Owner, Source, TableId},
    },
};

use super::columns::ColumnResolver;
use super::union_types::{Usage, usage};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::{Fetch, Part};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::whole_groups::{is_same, key_of};
use crate::sharding::table::{RoutedTable, path, routed, unqualify};

/// Rewrites the columns that depend on GROUP BY, in every block that reads a union of shards.
pub fn put_dependents(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    united: &BTreeSet<TableId>,
    set: usize,
    splices: &mut Splices,
) -> Result<(), Refusal> {
    for block in &statement.names.blocks {
        if !block.tables.iter().any(|it| united.contains(it)) {
            continue;
        }
        let dependents = Dependents {
            statement,
            all,
            block,
        };
        let Some((mut marks, keys)) = dependents.marks() else {
            continue;
        };
        // Any replica set will do that has a shard of each table.
        let others = all
            .iter()
            .flat_map(|it| it.keyspace.shards)
            .map(|it| it.set);
        let mut sets = [set]
            .into_iter()
            .chain(BTreeSet::from_iter(others))
            .filter(|_| !marks.is_empty());
        if let Some(check) = sets.find_map(|it| dependents.check(it)) {
            dependents.keep_numbers(&keys, &mut marks)?;
            splices.extend(marks);
            statement.fetch(check);
        }
    }
    Ok(())
}

struct Dependents<'s, 'a> {
    statement: &'s Statement<'a>,
    all: &'s [RoutedTable<'a>],
    block: &'s Block,
}

impl<'s, 'a> Dependents<'s, 'a> {
    fn named(&self) -> ColumnResolver<'s, 'a> {
        ColumnResolver {
            statement: self.statement,
            all: self.all,
        }
    }

    /// Adds a column to GROUP BY if that is better than ANY_VALUE, and returns whether it did.
    fn group_by(&self, column: (TableId, &Column), keys: &[NodeId], splices: &mut Splices) -> bool {
        let tree = self.statement.tree;
        let group = tree.child(self.block.node, |it| matches!(it, NodeKind::GroupBy { .. }));
        let Some(group) = group.filter(|_| self.named().joins_group(column, keys)) else {
            return false;
        };
        splices.insert(
            tree.span(group).end,
            [b", ", &self.named().text_of(column.0, column.1)[..]].concat(),
        );
        true
    }

    fn order(&self) -> Option<NodeId> {
        let tree = self.statement.tree;
        let is_whole = tree
            .children(self.block.query)
            .any(|it| it == self.block.node);
        let order = tree.child(self.block.query, |it| it == NodeKind::OrderBy);
        order.filter(|_| is_whole)
    }

    /// The edits that mark dependent columns as having one value per group, and the GROUP BY keys. `None` if ungrouped.
    fn marks(&self) -> Option<(Splices, Vec<NodeId>)> {
        let tree = self.statement.tree;
        let child = |kind: NodeKind| tree.child(self.block.node, |it| it == kind);
        let group = child(NodeKind::GroupBy { rollup: false })?;
        let list: Vec<NodeId> = tree.children(child(NodeKind::SelectList)?).collect();
        let keys = tree
            .children(group)
            .map(|it| key_of(self.statement, self.block, it));
        let keys: Vec<NodeId> = keys.collect();
        let mut splices = Splices::default();
        let clauses = [child(NodeKind::Having), self.order()];
        for node in list.iter().copied().chain(clauses.into_iter().flatten()) {
            match tree.kind(node) {
                NodeKind::Star => self.star(node, &keys, &mut splices),
                _ => self.mark(node, &keys, &mut splices),
            }
        }
        Some((splices, keys))
    }

    /// ANY_VALUE turns an ENUM or SET into text. So sort such a column by its number, and refuse other numeric uses.
    fn keep_numbers(&self, keys: &[NodeId], marks: &mut Splices) -> Result<(), Refusal> {
        let (statement, tree) = (self.statement, self.statement.tree);
        let named = self.named();
        for node in tree.descendants(self.block.query) {
            if let Some((_, column)) = named.stored(node)
                && column.kind == ColumnKind::Named
                && marks.touch(tree.span(node))
                && usage(statement, &column.name) == Usage::Computed
            {
                return construct(format!(
                    "the ENUM or SET column {} outside GROUP BY, in a grouped query over several shards; add it to GROUP BY",
                    column.name
                ));
            }
        }
        let sorts = self.order().into_iter().flat_map(|it| tree.children(it));
        for node in sorts.flat_map(|it| tree.children(it)) {
            if let Some((table, column)) = named.sorted(node, self.block)
                && column.kind == ColumnKind::Named
                && !named.joins_group((table, column), keys)
                && keys
                    .iter()
                    .all(|it| named.stored(*it) != Some((table, column)))
            {
                marks.replace(
                    tree.span(node),
                    [b"ANY_VALUE(", &named.text_of(table, column)[..], b" + 0)"].concat(),
                );
            }
        }
        Ok(())
    }

    fn mark(&self, node: NodeId, keys: &[NodeId], splices: &mut Splices) {
        let Statement { tree, names, .. } = self.statement;
        let bare = tree.bare(node);
        if keys.iter().any(|it| is_same(self.statement, *it, bare)) {
            return;
        }
        match tree.kind(node) {
            NodeKind::Column => {
                let owner = names.column(node).map(|it| it.owner);
                if let Some(Owner::Table(table)) = owner
                    && self.block.tables.contains(&table)
                    && !self
                        .named()
                        .stored(node)
                        .is_some_and(|it| self.group_by(it, keys, splices))
                {
                    let span = tree.span(node);
                    splices.insert(span.start, b"ANY_VALUE(".as_slice());
                    splices.insert(span.end, b")".as_slice());
                }
            }
            NodeKind::Subquery => {}
            // A call with OVER is no aggregate, so its arguments must also have one value per group.
            NodeKind::Over => {
                for part in tree.children(node) {
                    for inner in tree.children(part) {
                        self.mark(inner, keys, splices);
                    }
                }
            }
            NodeKind::Call { function, .. }
                if function.is_aggregate() || function == Function::AnyValue => {}
            _ => {
                for child in tree.children(node) {
                    self.mark(child, keys, splices);
                }
            }
        }
    }

    fn star(&self, star: NodeId, keys: &[NodeId], splices: &mut Splices) {
        let Statement {
            tree, names, sql, ..
        } = self.statement;
        let named = self.named();
        let Some(columns) = named.columns_of(star, &self.block.tables) else {
            return;
        };
        let items = columns.into_iter().map(|(table, column)| {
            let text = named.text_of(table, column);
            let is_key = keys.iter().any(|key| {
                let name = tree
                    .children(*key)
                    .last()
                    .map(|it| tree.span(it).name_of(sql));
                names.column(*key).map(|it| it.owner) == Some(Owner::Table(table))
                    && name.is_some_and(|it| it.eq_ignore_case(column.name.as_bytes()))
            });
            if is_key || self.group_by((table, column), keys, splices) {
                text
            } else {
                let name = quoted(column.name.as_bytes());
                [b"ANY_VALUE(", &text[..], b") AS ", &name].concat()
            }
        });
        let items: Vec<_> = items.collect();
        splices.replace(tree.span(star), items.join(&b", "[..]));
    }

    /// An empty query by which MySQL checks the GROUP BY on one shard's real tables. `None` if it cannot run alone.
    fn check(&self, set: usize) -> Option<Fetch> {
        let Statement {
            tree, names, sql, ..
        } = self.statement;
        let inside = tree.span(self.block.node);
        let order = self.order().map(|it| tree.span(it));
        let mut splices = Splices::default();
        unqualify(self.statement, self.all, &mut splices);
        let mut home = None;
        for (index, table) in names.tables.iter().enumerate() {
            let span = tree.span(table.node);
            if span.start < inside.start || span.end > inside.end {
                continue;
            }
            match table.source {
                Source::Stored { .. } => {}
                Source::Query { definition, .. } if inside.contains(tree.span(definition)) => {
                    continue;
                }
                _ => return None,
            }
            let used = routed(self.all, TableId(index))?;
            let shard = used.keyspace.shards.iter().find(|it| it.set == set)?;
            home.get_or_insert((&shard.schema, &used.name));
            let name = qualified(&shard.schema, &used.name);
            splices.replace(path(self.statement, table.node), name);
        }
        let (schema, name) = home.filter(|_| self.block.outer.is_none())?;
        let text = |span: Span| splices.within(sql, span).bytes;
        let order = order.map(|it| [b" ", &text(it)[..]].concat());
        let sql = [&text(inside)[..], &order.unwrap_or_default(), b" LIMIT 0"].concat();
        Some(Fetch::new(name, &[], Part::new(set, schema.clone(), sql)))
    }
}
