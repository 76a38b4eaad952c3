//! Replaces a table in several shards by a derived table: a UNION ALL with branches for the local
//! shards and for rows fetched from other servers. Conditions, ORDER BY and LIMIT are copied into
//! the branches where that is safe, and also stay in the outer statement.

use vt_sql::{
    splice::{Text, quoted},
    syntax::{Literal, NodeId, NodeKind, names::Owner},
};

use super::needed_columns::{Needed, needed};
use super::scan::{Scan, shards_by_set};
use super::shard_columns::ShardColumn;
use super::transfer::{ALL_ROWS, arrived, from_json, stored_list};
use super::union_types;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Fetch, Part, encoding};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::alias;

/// Builds the UNION ALL branches that read one table in each of its shards.
pub struct UnionBranches<'s, 'a> {
    statement: &'s Statement<'a>,
    table: &'s RoutedTable<'a>,
    scan: Scan<'s, 'a>,
    pub needed: Needed<'a>,
    /// Each [`ShardColumn`] with its expression.
    added: Vec<(Column, Vec<u8>)>,
}

impl<'s, 'a> UnionBranches<'s, 'a> {
    pub fn of(
        statement: &'s Statement<'a>,
        table: &'s RoutedTable<'a>,
        added: &[ShardColumn],
    ) -> Result<Self, Refusal> {
        let mut added =
            Vec::from_iter(added.iter().map(|it| (it.column.clone(), it.value.clone())));
        added.sort_by(|one, other| one.0.name.cmp(&other.0.name));
        added.dedup();
        Ok(UnionBranches {
            statement,
            table,
            scan: Scan::of(statement, table),
            needed: needed(statement, table)?,
            added,
        })
    }

    fn columns(&self) -> Vec<&Column> {
        let added = self.added.iter().map(|it| &it.0);
        self.needed.columns.iter().copied().chain(added).collect()
    }

    fn branches(&self, list: &[u8], shards: &[usize], inline: bool) -> Vec<u8> {
        let filters = self.statement.index.filters_of(self.table.id);
        let filters = filters.filter(|it| it.is_repeatable || inline);
        let conditions = filters.count() + self.table.reduction.subqueries.len();
        let limit = first_rows(self.statement, self.table, conditions).unwrap_or_default();
        let branches = shards
            .iter()
            .map(|it| self.scan.select(list, *it, &limit, inline));
        branches.collect::<Vec<_>>().join(&b" UNION ALL "[..])
    }

    /// The derived table for replica set `set`, with placeholders for the rows fetched from other sets.
    pub fn derived(&self, set: usize) -> Text {
        let columns = &self.columns();
        let known = self.table.reduction.known_rows.as_ref();
        let union = match known.filter(|it| it.columns.iter().eq(columns.iter().map(|it| &it.name)))
        {
            Some(known) => from_json(columns, &Text::from(&known.literal[..])),
            None => self.union(set),
        };
        let mut text = union_types::derived(self.statement, &union, columns);
        text.push(b" AS ");
        text.push(&alias(self.statement, self.table));
        text
    }

    fn union(&self, set: usize) -> Text {
        let columns = &self.columns();
        let name = |column: &Column| quoted(column.name.as_bytes());
        let added = self.added.iter();
        let added = added.map(|(column, value)| [&value[..], b" AS ", &name(column)].concat());
        let names = Vec::from_iter(self.needed.columns.iter().map(|it| name(it)).chain(added));
        let mut sets = shards_by_set(self.table);
        let mut union = Text::default();
        match sets.remove(&set) {
            Some(here) => union.push(&self.branches(&names.join(&b", "[..]), &here, true)),
            None if sets.is_empty() => union.unite(&arrived(columns, None)),
            None => {}
        }
        for (set, there) in sets {
            union.unite(&arrived(columns, Some(self.fetch(set, &there))));
        }
        union
    }

    /// Adds a fetch of the rows on another replica set, and returns its index.
    fn fetch(&self, set: usize, there: &[usize]) -> usize {
        let mut row = stored_list(self.statement, &self.needed.columns);
        for (column, value) in &self.added {
            let value = encoding::select(column, &column.form, &String::from_utf8_lossy(value));
            row.extend(format!(", {value}").into_bytes());
        }
        let sql = [&self.branches(&row, there, false)[..], ALL_ROWS].concat();
        let schema = self.table.keyspace.shards[there[0]].schema.clone();
        let part = Part::new(set, schema, sql);
        self.statement
            .fetch(Fetch::of_stored(&self.table.name, &self.columns(), part))
    }
}

/// Whether each shard's branch of the table's UNION gets the LIMIT of the enclosing SELECT.
pub fn limits_rows(statement: &Statement<'_>, table: &RoutedTable<'_>) -> bool {
    let filters = statement.index.filters_of(table.id);
    first_rows(statement, table, filters.count()).is_some()
}

/// The ORDER BY and LIMIT for each shard, if the statement's first rows must be among this table's first rows.
fn first_rows(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    conditions: usize,
) -> Option<Vec<u8>> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let block = names.block(names.table(table.id).block);
    let is_plain = matches!(
        tree.kind(block.node),
        NodeKind::Select {
            distinct: false,
            calculates_rows: false
        }
    );
    let has_more = tree.children(block.node).any(|it| {
        matches!(
            tree.kind(it),
            NodeKind::GroupBy { .. } | NodeKind::Having | NodeKind::Windows
        )
    });
    let gathers = tree.descendants(block.node).any(|it| match tree.kind(it) {
        NodeKind::Over => true,
        NodeKind::Call { function, .. } => function.is_aggregate(),
        _ => false,
    });
    let is_whole = tree.children(block.query).any(|it| it == block.node);
    if !is_plain
        || has_more
        || gathers
        || !is_whole
        || block.tables.len() != 1
        || block.conditions.len() != conditions
    {
        return None;
    }
    let limit = tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. }))?;
    let count = rows_needed(statement, limit)?;
    let mut text = Vec::new();
    for sort in tree.items(block.query, NodeKind::OrderBy) {
        let NodeKind::Sort { descending } = tree.kind(sort) else {
            return None;
        };
        let mut column = tree.bare(tree.children(sort).next()?);
        if let Owner::Item(item) = names.column(column)?.owner {
            column = match tree.kind(item) {
                NodeKind::Aliased => tree.bare(tree.children(item).next()?),
                _ => item,
            };
        }
        if names.column(column)?.owner != Owner::Table(table.id) {
            return None;
        }
        text.extend_from_slice(if text.is_empty() {
            b" ORDER BY "
        } else {
            b", "
        });
        text.extend(quoted(
            &tree.span(tree.children(column).last()?).name_of(sql),
        ));
        text.extend_from_slice(if descending { b" DESC" } else { b"" });
    }
    text.extend(format!(" LIMIT {count}").into_bytes());
    Some(text)
}

/// The offset of a LIMIT plus its count. None: they are not literal numbers, or the sum overflows.
pub fn rows_needed(statement: &Statement<'_>, limit: NodeId) -> Option<u64> {
    let Statement { tree, sql, .. } = statement;
    let mut count = 0_u64;
    for number in tree.children(limit) {
        if tree.kind(number) != NodeKind::Literal(Literal::Number) {
            return None;
        }
        let text = std::str::from_utf8(tree.span(number).of(sql)).ok()?;
        count = count.checked_add(text.parse().ok()?)?;
    }
    Some(count)
}
