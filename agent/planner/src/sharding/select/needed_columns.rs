//! Finds the columns that a union of shards has to return. A column that only the shards' own conditions read stays in
//! the shards.

use std::collections::BTreeSet;

use vt_sql::{
    IgnoreCase, Span,
    syntax::{NodeId, NodeKind},
};

use super::text_search;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;

pub struct Needed<'a> {
    pub columns: Vec<&'a Column>,
    /// Conditions that the answering server cannot evaluate again, because it lacks their columns or tables.
    pub left_to_shards: Vec<NodeId>,
}

pub fn needed<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'_>,
) -> Result<Needed<'a>, Refusal> {
    let Statement { tree, index, .. } = statement;
    let all = table.columns(statement);
    if all.is_empty() {
        return Err(Refusal::UnknownTable {
            keyspace: table.keyspace.name.to_owned(),
            table: String::from_utf8_lossy(&table.name).into_owned(),
        });
    }
    // If no shard is asked, only the answering server can report an error in a condition.
    let filters = index.filters_of(table.id);
    let filters = filters.filter(|it| it.is_repeatable && !table.shards.is_empty());
    let filters: Vec<NodeId> = filters.map(|it| it.condition).collect();
    let mut left_to_shards = table.reduction.subqueries.clone();
    left_to_shards.extend(text_search::conditions(statement, table));
    let (peculiarities, mentions) = (index.peculiarities(), mentions(statement, table));
    let named = |mentions: &[Span]| {
        let found = BTreeSet::from_iter(mentions.iter().map(|it| it.name_of(statement.sql)));
        let is_named = |column: &&Column| found.iter().any(|it| column.name.eq_ignore_case(it));
        all.iter().filter(is_named).collect::<Vec<_>>()
    };
    let within = |node: NodeId| {
        let (part, before) = (tree.span(node), |at| {
            mentions.partition_point(|it| it.start < at)
        });
        before(part.start)..before(part.end)
    };
    let reads_all = reads_all(statement, table);
    if reads_all || !peculiarities.unknown_columns.is_empty() {
        let named = named(&mentions);
        if reads_all && let Some(hidden) = named.iter().find(|it| !it.is_visible) {
            return construct(format!(
                "* together with the invisible column {}, over several shards; list the columns instead of *",
                hidden.name
            ));
        }
        let columns = all.iter().filter(|it| it.is_visible || named.contains(it));
        return Ok(Needed {
            columns: columns.collect(),
            left_to_shards,
        });
    }
    let mut others = Vec::from_iter(mentions.iter().copied().map(Some));
    for condition in filters.iter().chain(&left_to_shards) {
        others[within(*condition)].fill(None);
    }
    let mut columns = named(&Vec::from_iter(others.into_iter().flatten()));
    // Other filters also stay in the outer query, because ONLY_FULL_GROUP_BY infers from `a = 1` that `a` has one
    // value. Filters on BIT columns do not: MySQL's automatic index on a derived table compares BIT with a string
    // differently, so a second evaluation could drop rows that the shards found.
    let keeps_filter_in_shards =
        |column: &&Column| !columns.contains(column) || column.kind == ColumnKind::Bit;
    let needs_more = |filter: &NodeId| {
        named(&mentions[within(*filter)])
            .iter()
            .any(keeps_filter_in_shards)
    };
    let more = filters
        .into_iter()
        .filter(|it| needs_more(it) && !left_to_shards.contains(it));
    left_to_shards.extend(Vec::from_iter(more));
    if columns.is_empty() {
        // If no column is needed, select any one: COUNT(*) still needs the rows.
        columns.extend(all.first());
    }
    Ok(Needed {
        columns,
        left_to_shards,
    })
}

/// Whether the statement may read this column of the table.
pub fn may_read(statement: &Statement<'_>, table: &RoutedTable<'_>) -> impl Fn(&Column) -> bool {
    let reads_all =
        reads_all(statement, table) || !statement.index.peculiarities().unknown_columns.is_empty();
    let mentions = mentions(statement, table).into_iter();
    let names = Vec::from_iter(mentions.map(|it| it.name_of(statement.sql).into_owned()));
    move |column| reads_all || names.iter().any(|it| column.name.eq_ignore_case(it))
}

/// The names that may refer to a column of the table, in the order of the text.
fn mentions(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Vec<Span> {
    let Statement { tree, index, .. } = statement;
    let own = index
        .columns_of(table.id)
        .filter_map(|it| tree.children(it).last());
    let names = own.chain(index.peculiarities().loose_names.iter().copied());
    let mut all = Vec::from_iter(names.map(|it| tree.span(it)));
    all.sort_unstable_by_key(|it| it.start);
    all
}

/// Whether the statement may read columns that it does not name.
fn reads_all(statement: &Statement<'_>, table: &RoutedTable<'_>) -> bool {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let block = names.block(names.table(table.id).block);
    let alias = names.table(table.id).alias.map(|it| it.name_of(sql));
    let is_own_star = |item: NodeId| {
        let qualifier = tree
            .children(item)
            .last()
            .map(|it| tree.span(it).name_of(sql));
        tree.kind(item) == NodeKind::Star
            && qualifier.is_none_or(|it| {
                !it.is_ascii() || it.eq_ignore_case(alias.as_deref().unwrap_or(&table.name))
            })
    };
    let peculiarities = statement.index.peculiarities();
    // The `*` in `EXISTS (SELECT * FROM t WHERE ..)` reads no column.
    let only_counts = || {
        let is_plain = |it| {
            matches!(
                tree.kind(it),
                NodeKind::SelectList | NodeKind::From | NodeKind::Where
            )
        };
        tree.children(block.query).eq([block.node])
            && tree.children(block.node).all(is_plain)
            && peculiarities
                .tested_queries
                .binary_search(&block.query)
                .is_ok()
    };
    let list = tree.child(block.node, |it| it == NodeKind::SelectList);
    tree.kind(block.node) == NodeKind::Table
        || list.is_some_and(|it| tree.children(it).any(is_own_star)) && !only_counts()
        || peculiarities.has_natural_join
}
