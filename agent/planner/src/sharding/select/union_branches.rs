//! Replaces a table in several shards by a derived table: a UNION ALL with branches for the local
//! shards and for rows fetched from other servers. Conditions, ORDER BY and LIMIT are copied into
//! the branches where that is safe, and also stay in the outer statement.

use super::transfer::{ALL_ROWS, arrived, select_list};
use super::union_types;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Fetch, Part};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;
use crate::splice::{Text, qualified, quoted};
use crate::syntax::names::Owner;
use crate::syntax::{JoinKind, Literal, NodeId, NodeKind};

/// The rows of one table, as they are read in each shard.
pub struct UnionBranches<'s, 'a> {
    statement: &'s Statement<'a>,
    table: &'s RoutedTable<'a>,
    columns: Vec<&'a Column>,
    alias: Vec<u8>,
    partitions: Vec<u8>,
    hints: Vec<u8>,
    /// Everything from WHERE on, here and on other servers.
    tail: Vec<u8>,
    far_tail: Vec<u8>,
}

impl<'s, 'a> UnionBranches<'s, 'a> {
    pub fn of(statement: &'s Statement<'a>, table: &'s RoutedTable<'a>) -> Result<Self, Refusal> {
        let columns = needed(statement, table)?;
        let node = statement.names.table(table.id).node;
        let text = |wanted: NodeKind| {
            let children = statement.tree.children(node);
            let found = children.filter(|it| statement.tree.kind(*it) == wanted);
            found
                .flat_map(|it| [b" ", statement.tree.span(it).of(statement.sql)].concat())
                .collect()
        };
        let alias = match statement.names.table(table.id).alias {
            Some(alias) => alias.of(statement.sql).to_vec(),
            None => quoted(&table.name),
        };
        Ok(UnionBranches {
            statement,
            table,
            columns,
            alias,
            partitions: text(NodeKind::Partitions),
            hints: text(NodeKind::IndexHints),
            tail: tail(statement, table, false),
            far_tail: tail(statement, table, true),
        })
    }

    fn select(&self, list: &[u8], shard: usize, tail: &[u8]) -> Vec<u8> {
        let home = &self.table.keyspace.shards[shard];
        let name = qualified(&home.schema, &self.table.name);
        [
            b"(SELECT ",
            list,
            b" FROM ",
            &name,
            &self.partitions,
            b" AS ",
            &self.alias,
            &self.hints,
            tail,
            b")",
        ]
        .concat()
    }

    /// The derived table for a server, with holes for the rows of others.
    pub fn derived(&self, set: usize) -> Text {
        let names: Vec<_> = self
            .columns
            .iter()
            .map(|it| quoted(it.name.as_bytes()))
            .collect();
        let list = names.join(&b", "[..]);
        let shards = &self.table.keyspace.shards;
        let (here, elsewhere): (Vec<usize>, Vec<usize>) = self
            .table
            .shards
            .iter()
            .partition(|shard| shards[**shard].set == set);
        let mut union = Text::default();
        for shard in here {
            union.unite(&self.select(&list, shard, &self.tail).into());
        }
        if self.table.shards.is_empty() {
            union.unite(&arrived(&self.columns, None));
        }
        let mut sets: Vec<usize> = elsewhere.iter().map(|it| shards[*it].set).collect();
        sets.sort_unstable();
        sets.dedup();
        for set in sets {
            let there = elsewhere.iter().filter(|it| shards[**it].set == set);
            let fetch = self.fetch(set, there.copied().collect());
            union.unite(&arrived(&self.columns, Some(fetch)));
        }
        let mut text = union_types::derived(self.statement, &union, &self.columns);
        text.push(b" AS ");
        text.push(&self.alias);
        text
    }

    /// Asks another server for its rows; returns the number of the fetch.
    fn fetch(&self, set: usize, there: Vec<usize>) -> usize {
        let row = select_list(self.statement, &self.columns);
        let branches: Vec<_> = there
            .iter()
            .map(|shard| self.select(&row, *shard, &self.far_tail))
            .collect();
        let sql = [&branches.join(&b" UNION ALL "[..])[..], ALL_ROWS].concat();
        let schema = self.table.keyspace.shards[there[0]].schema.clone();
        let part = Part::new(set, schema, sql);
        self.statement
            .fetch(Fetch::new(&self.table.name, &self.columns, part))
    }
}

/// The columns that a statement may read of a table: all, unless it names each that it reads.
fn needed<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'_>,
) -> Result<Vec<&'a Column>, Refusal> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let columns = table.columns(statement);
    if columns.is_empty() {
        return Err(Refusal::UnknownTable {
            keyspace: table.keyspace.name.to_owned(),
            table: String::from_utf8_lossy(&table.name).into_owned(),
        });
    }
    let is_star = |node: NodeId| {
        tree.kind(node) == NodeKind::SelectList
            && tree
                .children(node)
                .any(|it| tree.kind(it) == NodeKind::Star)
    };
    let is_natural = |node: NodeId| {
        use JoinKind::{Natural, NaturalLeft, NaturalRight};
        matches!(
            tree.kind(node),
            NodeKind::Join(Natural | NaturalLeft | NaturalRight)
        )
    };
    let reads_all = tree
        .descendants(tree.root())
        .any(|it| is_star(it) || is_natural(it))
        || names
            .blocks
            .iter()
            .any(|it| tree.kind(it.node) == NodeKind::Table)
        || names.columns.iter().any(|it| it.owner == Owner::Unknown);
    let named: Vec<Vec<u8>> = tree
        .descendants(tree.root())
        .filter_map(|node| match tree.kind(node) {
            NodeKind::Column => tree.children(node).last(),
            _ => None,
        })
        .chain(
            tree.descendants(tree.root())
                .filter(|it| tree.kind(*it) == NodeKind::Using)
                .flat_map(|it| tree.children(it)),
        )
        .map(|name| tree.span(name).name_of(sql).into_owned())
        .collect();
    let is_named = |column: &Column| {
        let mut named = named.iter();
        named.any(|it| it.eq_ignore_ascii_case(column.name.as_bytes()))
    };
    if reads_all {
        if let Some(hidden) = columns.iter().find(|it| !it.is_visible && is_named(it)) {
            return construct(format!(
                "* together with the invisible column {}, over several shards",
                hidden.name
            ));
        }
        return Ok(columns.iter().filter(|it| it.is_visible).collect());
    }
    let mut needed: Vec<_> = columns.iter().filter(|it| is_named(it)).collect();
    if needed.is_empty() {
        // COUNT(*) needs rows, whatever is in them.
        needed.extend(columns.first());
    }
    Ok(needed)
}

/// What follows the table in each shard: the conditions that it alone decides, and the first rows in the order that is asked for.
fn tail(statement: &Statement<'_>, table: &RoutedTable<'_>, is_far: bool) -> Vec<u8> {
    let filters = statement.names.filters.iter();
    let filters = filters.filter(|it| it.table == table.id && (it.is_repeatable || !is_far));
    let conditions: Vec<Vec<u8>> = filters
        .map(|it| {
            let text = statement.tree.span(it.condition).of(statement.sql);
            [b"(", text, b")"].concat()
        })
        .collect();
    let mut text = Vec::new();
    if !conditions.is_empty() {
        text.extend_from_slice(b" WHERE ");
        text.extend(conditions.join(&b" AND "[..]));
    }
    if let Some(first) = first_rows(statement, table, conditions.len()) {
        text.extend(first);
    }
    text.extend(lock(statement, table));
    text
}

/// Whether each branch gets the LIMIT of the table's block.
pub fn limits_rows(statement: &Statement<'_>, table: &RoutedTable<'_>) -> bool {
    let filters = statement.names.filters.iter();
    first_rows(
        statement,
        table,
        filters.filter(|it| it.table == table.id).count(),
    )
    .is_some()
}

/// ORDER BY and LIMIT for each shard, where the first rows of the statement are among the first of its table.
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
    let order = tree.child(block.query, |it| it == NodeKind::OrderBy);
    for sort in order.into_iter().flat_map(|it| tree.children(it)) {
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

/// FOR UPDATE and its kin: outside of a derived table it would lock nothing.
fn lock(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<u8> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let query = names.block(names.table(table.id).block).query;
    let locks = tree.children(query);
    let locks = locks.filter(|it| matches!(tree.kind(*it), NodeKind::Lock { .. }));
    let mut text = Vec::new();
    for lock in locks {
        let whole = tree.span(lock);
        let mut tables = tree.children(lock).map(|it| tree.span(it));
        let Some(first) = tables.next() else {
            text.extend([b" ", whole.of(sql)].concat());
            continue;
        };
        let last = tables.last().unwrap_or(first);
        if !locks_table(statement, lock, table) {
            continue;
        }
        let kind: &[u8] = match tree.kind(lock) {
            NodeKind::Lock {
                exclusive: true, ..
            } => b" FOR UPDATE",
            _ => b" FOR SHARE",
        };
        text.extend([kind, &sql[last.end..whole.end]].concat());
    }
    text
}

/// Whether FOR UPDATE OF and its kin name the table.
pub fn locks_table(statement: &Statement<'_>, lock: NodeId, table: &RoutedTable<'_>) -> bool {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let alias = names
        .table(table.id)
        .alias
        .map(|it| it.name_of(sql).into_owned());
    let name = alias.unwrap_or_else(|| table.name.clone());
    let mut tables = tree.children(lock);
    tables.any(|it| *tree.span(it).name_of(sql) == *name)
}
