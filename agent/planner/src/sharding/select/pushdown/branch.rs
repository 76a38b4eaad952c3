//! Writes the query that one shard runs for a query block that is pushed down to the shards.

use std::collections::BTreeSet;

use vt_sql::{
    Span,
    splice::{Splices, qualified, quoted},
    syntax::{NodeId, NodeKind, names::Block},
};

use super::finished::SortColumn;
use super::{Pushdown, name_of};
use crate::sharding::context::Statement;
use crate::sharding::plan::merged::SHARD_MARK;
use crate::sharding::route::derived::table_name;
use crate::sharding::sql::clauses::add_condition;
use crate::sharding::table::path;
use crate::sharding::table::reduction::Guards;

impl Pushdown<'_, '_> {
    /// The UNION ALL of these shards' queries.
    pub fn branches(&self, shards: &[usize]) -> Vec<u8> {
        let mut tail = match &self.finished {
            Some(finished) => self.shape.limit.map(|it| finished.first_rows_of_shard(it)),
            None => self.first_rows_of_shard(),
        }
        .unwrap_or_default();
        // Lock in each shard's query: outside a derived table, FOR UPDATE would lock nothing.
        for lock in &self.shape.locks {
            tail.extend([b" ", self.statement.text(*lock)].concat());
        }
        let branches = shards.iter();
        let branches = branches.map(|it| [b"(", &self.select(*it)[..], &tail, b")"].concat());
        branches.collect::<Vec<_>>().join(&b" UNION ALL "[..])
    }

    /// A shard's query without ORDER BY, LIMIT and locks.
    pub fn select(&self, shard: usize) -> Vec<u8> {
        self.statement.allowance.text(|| self.write_select(shard))
    }

    fn write_select(&self, shard: usize) -> Vec<u8> {
        let splices = self.tables_in(shard);
        let from = self.clause(NodeKind::From);
        let ranks = self.top_ranks();
        let rank = ranks.as_ref().map(|it| it.column(self));
        let select = [
            b"SELECT ",
            &self.order_hint().unwrap_or_default()[..],
            &self.select_list(shard, &splices)[..],
            &rank.unwrap_or_default(),
            b" FROM ",
            &from
                .map(|it| self.spliced(it, &splices))
                .unwrap_or_default(),
            &self.where_clause(shard, &splices),
            &self.grouping(&splices),
        ]
        .concat();
        match ranks {
            Some(ranks) => ranks.filter(self, &select),
            None => select,
        }
    }

    /// A query of one expression over the shard's tables, used only to find the expression's type.
    pub fn select_of(&self, node: NodeId, shard: usize) -> Option<Vec<u8>> {
        let from = self.spliced(self.clause(NodeKind::From)?, &self.tables_in(shard));
        Some([b"SELECT ", &self.text(node)[..], b" FROM ", &from].concat())
    }

    fn spliced(&self, node: NodeId, splices: &Splices) -> Vec<u8> {
        let Statement { tree, sql, .. } = self.statement;
        splices.within(sql, tree.span(node)).bytes
    }

    /// The edits that name the shard's own tables, and inline each common table expression as a derived table.
    fn tables_in(&self, shard: usize) -> Splices {
        let Statement { tree, names, .. } = self.statement;
        let mut splices = Splices::default();
        for part in &self.unit.parts {
            splices.extend_within(self.unqualified, tree.span(*part));
        }
        for table in &self.unit.tables {
            let name = qualified(&table.keyspace.shards[shard].schema, &table.name);
            splices.replace(path(self.statement, names.table(table.id).node), name);
        }
        self.put_derived_instants(&mut splices);
        let guarded = self
            .unit
            .tables
            .iter()
            .filter(|it| !it.reduction.guards.grouped_rows.is_empty());
        let blocks = BTreeSet::from_iter(guarded.map(|it| names.table(it.id).block));
        for block in blocks
            .into_iter()
            .map(|it| names.block(it))
            .filter(|it| it.node != self.block.node)
        {
            let guards = self
                .guards(block, |it| &it.grouped_rows)
                .join(&b" AND "[..]);
            add_condition(tree, block.node, &guards, &mut splices);
        }
        for &(table, definition) in self.unit.common_tables.iter().rev() {
            let part = |kind| {
                let node = tree.child(definition, |it| it == kind);
                node.map(|it| self.spliced(it, &splices))
                    .unwrap_or_default()
            };
            let alias = quoted(&table_name(self.statement, table));
            let query = self.statement.allowance.text(|| part(NodeKind::Subquery));
            let mut derived = [&query[..], b" AS ", &alias].concat();
            if let Some(columns) = tree.child(definition, |it| it == NodeKind::Columns) {
                let columns: Vec<_> = tree
                    .children(columns)
                    .map(|it| self.statement.text(it))
                    .collect();
                derived.extend([b" (", &columns.join(&b", "[..])[..], b")"].concat());
            }
            splices.replace(tree.span(names.table(table).node), derived);
        }
        splices
    }

    fn select_list(&self, shard: usize, splices: &Splices) -> Vec<u8> {
        let partials = self.partials.borrow();
        let named = |index, value: Vec<u8>| [&value[..], b" AS ", &name_of(index)].concat();
        let Some(finished) = &self.finished else {
            let list = partials
                .iter()
                .enumerate()
                .map(|(index, it)| match it.subquery {
                    _ if self.short_page.is_some_and(|it| it.1 == index) => {
                        let mark = char::from(SHARD_MARK);
                        named(index, format!("_binary',{mark}{shard}'").into_bytes())
                    }
                    Some(subquery) => named(index, self.spliced(subquery, splices)),
                    None => named(index, it.text.clone()),
                });
            return list.collect::<Vec<_>>().join(&b", "[..]);
        };
        // The client's aliases stay, because GROUP BY and HAVING may use them.
        let own = self.list().into_iter().map(|it| self.spliced(it, splices));
        let first = partials.len() - finished.sort_columns.len();
        let sorted = (first..).zip(&finished.sort_columns);
        let sorted = sorted.map(|(index, it)| match it {
            SortColumn::Expression(node) => named(index, self.without_aliases(*node, splices)),
            SortColumn::Instant(text) => named(index, text.clone()),
        });
        let list = own.chain(sorted).collect::<Vec<_>>().join(&b", "[..]);
        if self.shape.is_distinct {
            [b"DISTINCT ", &list[..]].concat()
        } else {
            list
        }
    }

    fn guards(&self, block: &Block, which: fn(&Guards) -> &Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        let tables = self
            .unit
            .tables
            .iter()
            .filter(|it| block.tables.contains(&it.id));
        tables
            .flat_map(|it| which(&it.reduction.guards).clone())
            .collect()
    }

    /// The WHERE clause for one shard, with a space before it, or nothing.
    fn where_clause(&self, shard: usize, splices: &Splices) -> Vec<u8> {
        let (tree, mut splices) = (self.statement.tree, splices.clone());
        let mut conditions = Vec::new();
        for table in &self.unit.tables {
            splices.extend(
                table
                    .reduction
                    .lists
                    .get(&shard)
                    .cloned()
                    .unwrap_or_default(),
            );
            if self.takes_conditions_of(table) {
                conditions.extend_from_slice(table.reduction.own(shard));
                if table.reduction.is_required && !table.shards.contains(&shard) {
                    conditions.push(b"FALSE".to_vec());
                }
            }
        }
        let filter = self.clause(NodeKind::Where);
        let guards = if self.groups_afterwards {
            self.guards(self.block, |it| &it.rows)
        } else {
            self.guards(self.block, |it| &it.grouped_rows)
        };
        if conditions.is_empty() && guards.is_empty() {
            return filter.map_or_else(Vec::new, |it| {
                [b" ", &self.spliced(it, &splices)[..]].concat()
            });
        }
        let clients = filter.into_iter().flat_map(|it| tree.children(it));
        conditions.extend(clients.map(|it| self.spliced(it, &splices)).chain(guards));
        [b" WHERE (", &conditions.join(&b") AND ("[..])[..], b")"].concat()
    }

    /// The clauses after WHERE: the client's own if the shards send final rows, or GROUP BY for the partial aggregates.
    fn grouping(&self, splices: &Splices) -> Vec<u8> {
        let Statement { tree, sql, .. } = self.statement;
        let guards = self.guards(self.block, |it| &it.groups);
        let guards =
            Some(guards.join(&b" AND "[..])).filter(|it| !it.is_empty() && !self.groups_afterwards);
        let having = guards
            .as_ref()
            .map(|it| [b" HAVING ", &it[..], b" "].concat());
        if self.finished.is_some() {
            let Some(clauses) = self.grouping_clauses() else {
                return having.unwrap_or_default();
            };
            let mut splices = splices.clone();
            let own = self
                .clause(NodeKind::Having)
                .and_then(|it| tree.children(it).next());
            let mut tail = Vec::new();
            match (guards, having, own, self.clause(NodeKind::Windows)) {
                (Some(guards), _, Some(own), _) => {
                    splices.insert(
                        tree.span(own).start,
                        [b" ", &guards[..], b" AND ("].concat(),
                    );
                    splices.insert(tree.span(own).end, ")");
                }
                (_, Some(having), _, Some(windows)) => {
                    splices.insert(tree.span(windows).start, having)
                }
                (_, having, ..) => tail = having.unwrap_or_default(),
            }
            return [b" ", &splices.within(sql, clauses).bytes[..], &tail].concat();
        }
        let partials = self.partials.borrow();
        let keys = partials.iter().enumerate().filter(|(_, it)| it.is_key);
        let keys: Vec<String> = keys.map(|(index, _)| (index + 1).to_string()).collect();
        let groups =
            (!keys.is_empty()).then(|| format!(" GROUP BY {}", keys.join(", ")).into_bytes());
        Vec::from_iter(groups.into_iter().chain(having).flatten())
    }

    /// The span of the block's GROUP BY, HAVING and WINDOW clauses, if it has any.
    pub fn grouping_clauses(&self) -> Option<Span> {
        let tree = self.statement.tree;
        let first = tree.child(self.block.node, |it| {
            matches!(
                it,
                NodeKind::GroupBy { .. } | NodeKind::Having | NodeKind::Windows
            )
        })?;
        Some(Span::new(
            tree.span(first).start,
            tree.span(self.block.node).end,
        ))
    }
}
