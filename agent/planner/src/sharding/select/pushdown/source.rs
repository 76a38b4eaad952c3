//! Builds the union of the shards' rows or partial aggregates, from local shards and from other servers.

use super::{Pushdown, name_of};
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Fetch, Part};
use crate::sharding::select::transfer::{ALL_ROWS, arrived, select_list};
use crate::sharding::select::union_types;
use crate::sharding::table::path;
use crate::splice::{Splices, Text, qualified};
use crate::syntax::names::is_repeatable_with_subqueries;
use crate::syntax::{NodeId, NodeKind};
use crate::token::Span;

impl Pushdown<'_, '_> {
    /// What stands behind FROM instead, and nothing in the place of WHERE. None: rows of other servers cannot be written for this one.
    pub fn source(&self, set: usize) -> Option<Splices> {
        let Statement { tree, .. } = self.statement;
        let from = tree.child(self.block.node, |it| it == NodeKind::From)?;
        let home = &self.unit.anchor.keyspace.shards;
        let (here, elsewhere): (Vec<usize>, Vec<usize>) = self
            .unit
            .anchor
            .shards
            .iter()
            .partition(|it| home[**it].set == set);
        if here.is_empty() || !elsewhere.is_empty() && !self.can_travel() {
            return None;
        }
        let partials = self.partials.borrow();
        let untyped = |index| Column::of_type(&format!("p{index}"), "", "");
        let columns = partials
            .iter()
            .enumerate()
            .map(|(index, it)| it.column.clone().unwrap_or_else(|| untyped(index)));
        let columns: Vec<Column> = columns.collect();
        let columns: Vec<&Column> = columns.iter().collect();
        let mut union = Text::from(self.branches(&here, from));
        let mut sets: Vec<usize> = elsewhere.iter().map(|it| home[*it].set).collect();
        sets.sort_unstable();
        sets.dedup();
        for set in sets {
            let there = elsewhere.iter().filter(|it| home[**it].set == set);
            let there: Vec<usize> = there.copied().collect();
            union.unite(&arrived(&columns, Some(self.fetch(set, &there, from))));
        }
        let mut text = union_types::derived(self.statement, &union, &columns);
        text.push(b" AS `shards`");
        let mut splices = Splices::default();
        splices.replace(tree.span(from), text);
        if let Some(filter) = tree.child(self.block.node, |it| it == NodeKind::Where) {
            splices.replace(tree.span(filter), Vec::new());
        }
        Some(splices)
    }

    /// Whether the text means the same on another server, and its rows can be written for this one.
    fn can_travel(&self) -> bool {
        let Statement { tree, sql, .. } = self.statement;
        let partials = self.partials.borrow();
        let mut conditions = self.block.conditions.iter();
        partials
            .iter()
            .all(|it| it.column.is_some() && it.is_repeatable)
            && conditions.all(|it| is_repeatable_with_subqueries(tree, sql, it.node))
    }

    /// The groups of some shards.
    fn branches(&self, shards: &[usize], from: NodeId) -> Vec<u8> {
        let Statement {
            tree, sql, names, ..
        } = self.statement;
        let partials = self.partials.borrow();
        let tail = self.tail();
        let keys = partials.iter().enumerate().filter(|(_, it)| it.is_key);
        let keys: Vec<String> = keys.map(|(index, _)| (index + 1).to_string()).collect();
        let group = match keys.is_empty() {
            true => String::new(),
            false => format!(" GROUP BY {}", keys.join(", ")),
        };
        let filter = tree.child(self.block.node, |it| it == NodeKind::Where);
        let branches = shards.iter().map(|shard| {
            let mut splices = self.unqualified.clone();
            for table in &self.unit.tables {
                let schema = &table.keyspace.shards[*shard].schema;
                let name = qualified(schema, &table.name);
                splices.replace(path(self.statement, names.table(table.id).node), name);
            }
            let text = |span: Span| splices.within(sql, span).bytes;
            let list = partials.iter().enumerate().map(|(index, it)| {
                let value = it
                    .subquery
                    .map_or_else(|| it.text.clone(), |it| text(tree.span(it)));
                [&value[..], b" AS ", &name_of(index)].concat()
            });
            let list: Vec<_> = list.collect();
            let filter = filter.map(|it| [b" ", &text(tree.span(it))[..]].concat());
            [
                b"(SELECT ",
                &list.join(&b", "[..])[..],
                b" FROM ",
                &text(tree.span(from)),
                &filter.unwrap_or_default(),
                group.as_bytes(),
                &tail,
                b")",
            ]
            .concat()
        });
        branches.collect::<Vec<_>>().join(&b" UNION ALL "[..])
    }

    fn fetch(&self, set: usize, there: &[usize], from: NodeId) -> usize {
        let partials = self.partials.borrow();
        let columns: Vec<_> = partials
            .iter()
            .filter_map(|it| it.column.as_ref())
            .collect();
        let sql = [
            b"SELECT ",
            &select_list(self.statement, &columns)[..],
            b" FROM (",
            &self.branches(there, from),
            b") AS `shards`",
            ALL_ROWS,
        ]
        .concat();
        let home = self.unit.anchor;
        let schema = home.keyspace.shards[there[0]].schema.clone();
        let part = Part::new(set, schema, sql);
        self.statement.fetch(Fetch::new(&home.name, &columns, part))
    }
}
