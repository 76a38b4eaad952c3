//! The hour that repeats when daylight saving time ends. A union of shards keeps only the local time of a TIMESTAMP, so
//! a join or a group would take two instants for one, and a comparison or a window could mistake their order.

use std::collections::BTreeMap;

use vt_sql::{
    IgnoreCase,
    splice::{Splices, quoted_name},
    syntax::{
        NodeId, NodeKind, Operator,
        names::{Block, Source},
    },
    value::{Form, is_ambiguous_time},
};

use super::columns::ColumnResolver;
use super::scan::Scan;
use super::workarounds::selects_of;
use crate::sharding::catalog::column::{Column, may_change_offset};
use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query, by_set};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::{TableColumn, outputs_of};
use crate::sharding::route::whole_groups::{group_keys, key_of, own_order};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, routed};

/// Whether the column is a TIMESTAMP, and the session's zone may have such an hour.
pub fn may_repeat(statement: &Statement<'_>, column: &Column) -> bool {
    let is_fixed = statement.catalog.has_fixed_offset();
    column.form == Form::Timestamp && is_fixed.map_or(column.has_changing_offset, |it| !it)
}

fn is_possible(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    let mut columns = all.iter().flat_map(|it| it.columns(statement));
    columns.any(|it| may_repeat(statement, it))
}

/// Makes a page sort a TIMESTAMP by its local time, if the shards cannot send its instant. Otherwise they might cut the
/// page in another order than the answering server, so that pages skip rows.
pub fn with_local_order(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<Vec<u8>> {
    if !is_possible(statement, all) {
        return None;
    }
    let (tree, mut splices) = (statement.tree, Splices::default());
    for block in &statement.names.blocks {
        let limit = tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. }));
        let sorts = limit.and(own_order(tree, block)).into_iter();
        let keys = sorts.flat_map(|it| tree.children(it));
        for key in keys.filter_map(|it| tree.children(it).next()) {
            let column = TableColumn::of(statement, key_of(statement, block, key));
            if let Some(column) = column.filter(|it| lacks_instant(statement, all, block, it)) {
                let local = [&column.text(statement)[..], b" + 0"].concat();
                splices.replace(tree.span(key), local);
            }
        }
    }
    (!splices.is_empty()).then(|| splices.apply(statement.sql).bytes)
}

fn lacks_instant(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    block: &Block,
    column: &TableColumn,
) -> bool {
    let Statement { tree, names, .. } = statement;
    let stored = column.stored(statement, all);
    if !stored.is_some_and(|it| may_repeat(statement, it)) {
        return false;
    }
    let is_distinct = tree.is_distinct(block.node) == Some(true);
    let Source::Query { definition, .. } = names.table(column.table).source else {
        return is_distinct && block.tables.len() > 1;
    };
    let uses = names.tables.iter().filter(
        |it| matches!(it.source, Source::Query { definition: other, .. } if other == definition),
    );
    let source = column.source(statement, all);
    is_distinct
        || uses.count() > 1
        || tree
            .child(definition, |it| it == NodeKind::Columns)
            .is_some()
        || source.is_none_or(|it| routed(all, it.table).is_none())
}

/// Refuses a query that compares the values of TIMESTAMP columns with each other, if their local times would mislead it.
pub fn check<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> Result<(), Refusal> {
    if !is_possible(statement, all) {
        return Ok(());
    }
    let resolver = ColumnResolver { statement, all };
    let timestamp = |node: NodeId| {
        let (table, column) = resolver.stored(node).or_else(|| {
            let derived = TableColumn::of(statement, statement.tree.bare(node))?;
            let source = derived.source(statement, all)?;
            Some((source.table, source.stored(statement, all)?))
        })?;
        (column.form == Form::Timestamp).then_some((routed(all, table)?, column))
    };
    let holds = |condition: &str| {
        let zone = may_change_offset("SESSION");
        let sql = format!("SELECT 1 FROM DUAL WHERE {zone}{condition}");
        let rows = statement
            .questions
            .rows(Query::new(sql.into(), vec![item("zone")]));
        rows.map(|it| !it.is_empty())
    };
    for (nodes, needs_order) in compared(statement) {
        let count = nodes.len();
        let columns = Vec::from_iter(nodes.into_iter().filter_map(timestamp));
        // The shards compare the columns of one row themselves.
        let is_in_a_row = count > 1 && columns.iter().all(|it| it.0.id == columns[0].0.id);
        if !columns.is_empty() && !is_in_a_row && holds("")? {
            check_values(statement, columns, needs_order)?;
        }
    }
    // With NO_ZERO_DATE, a UNION keeps only the local time on one server too.
    for columns in sorted_in_unions(statement, all) {
        if holds(" AND NOT FIND_IN_SET(_ascii'NO_ZERO_DATE', @@SESSION.sql_mode)")? {
            check_values(statement, columns, true)?;
        }
    }
    Ok(())
}

type Timestamps<'t, 'a> = Vec<(&'t RoutedTable<'a>, &'a Column)>;

/// Fails if two instants of these columns have one local time, or with `needs_order`, local times in the other order.
fn check_values<'a>(
    statement: &Statement<'a>,
    columns: Timestamps<'_, 'a>,
    needs_order: bool,
) -> Result<(), Refusal> {
    let mut instants = BTreeMap::new();
    for (table, column) in columns.into_iter().filter(|it| !it.0.shards.is_empty()) {
        let mut rows = statement
            .questions
            .rows(query(statement, table, column))?
            .iter();
        if rows.any(|row| *instants.entry(&row[0]).or_insert(&row[1]) != &row[1])
            || needs_order && !instants.values().is_sorted_by_key(|it| (it.len(), *it))
        {
            return construct(format!(
                "a join, GROUP BY, window or sorted UNION on column {} over several shards, which has values from both passes \
                 of the hour that repeats when clocks go back; use SET time_zone = '+00:00'",
                column.name
            ));
        }
    }
    Ok(())
}

/// For each key in the ORDER BY of a UNION, the TIMESTAMP columns that its branches have there, if their hour may repeat.
pub fn sorted_in_unions<'t, 'a>(
    statement: &Statement<'a>,
    all: &'t [RoutedTable<'a>],
) -> Vec<Timestamps<'t, 'a>> {
    let (tree, mut found) = (statement.tree, Vec::new());
    if !is_possible(statement, all) {
        return found;
    }
    let timestamp = |mut column: TableColumn| {
        while routed(all, column.table).is_none() {
            column = column.source(statement, all)?;
        }
        let stored = column.stored(statement, all);
        routed(all, column.table).zip(stored.filter(|it| may_repeat(statement, it)))
    };
    for query in tree.descendants(tree.root()) {
        let mut sorts = tree.items(query, NodeKind::OrderBy).peekable();
        let selects = sorts.peek().map(|_| selects_of(tree, query));
        let selects = selects.filter(|it| it.len() > 1).unwrap_or_default();
        let blocks = selects.iter().filter_map(|select| {
            let mut blocks = statement.names.blocks.iter();
            blocks.find(|it| it.node == *select)
        });
        let branches = Vec::from_iter(blocks.filter_map(|it| outputs_of(statement, all, it)));
        for key in sorts.filter_map(|it| tree.children(it).next()) {
            let number = String::from_utf8_lossy(statement.text(key)).parse::<usize>();
            let place = number.ok().and_then(|it| it.checked_sub(1)).or_else(|| {
                let name = statement.column_name(key)?;
                let mut names = branches.first()?.iter().map(|it| it.name.as_ref());
                names.position(|it| it.is_some_and(|it| it.eq_ignore_case(&name)))
            });
            let sources = branches
                .iter()
                .filter_map(|it| it.get(place?)?.source.clone());
            found.push(Vec::from_iter(sources.filter_map(timestamp)));
        }
    }
    found.retain(|it| !it.is_empty());
    found
}

/// The expressions whose values are compared with each other, and whether their order matters.
fn compared(statement: &Statement<'_>) -> Vec<(Vec<NodeId>, bool)> {
    use Operator::{Equal, Greater, GreaterEqual, Less, LessEqual, NotEqual, NullSafeEqual};
    let tree = statement.tree;
    let blocks = statement.names.blocks.iter();
    let keys = blocks.filter_map(|it| group_keys(statement, it)).flatten();
    let mut all = Vec::from_iter(keys.map(|it| (vec![it], false)));
    let listed = |query: NodeId| {
        let mut lists = tree.descendants(query);
        let list = lists.find(|it| tree.kind(*it) == NodeKind::SelectList)?;
        Some(value_of(tree, tree.children(list).next()?))
    };
    for node in tree.descendants(tree.root()) {
        let children = || tree.children(node);
        match tree.kind(node) {
            NodeKind::Operator(Equal | NullSafeEqual | NotEqual) => {
                all.push((children().collect(), false))
            }
            NodeKind::Operator(Less | LessEqual | Greater | GreaterEqual)
            | NodeKind::Between { .. } => all.push((children().collect(), true)),
            NodeKind::In { .. } => {
                let inner = children().last().and_then(listed);
                all.extend(
                    inner
                        .zip(children().next())
                        .map(|it| (vec![it.0, it.1], false)),
                );
            }
            NodeKind::PartitionBy => all.extend(children().map(|it| (vec![it], false))),
            NodeKind::Window => {
                let sorts = tree.items(node, NodeKind::OrderBy);
                all.extend(sorts.map(|it| (tree.children(it).take(1).collect(), true)));
            }
            _ => {}
        }
    }
    all
}

fn item(name: &str) -> Item {
    Item::Stored(name.to_owned(), Form::Number)
}

/// The local time and the instant, both in microseconds, of the column's values in such an hour.
fn query<'a>(statement: &Statement<'a>, table: &RoutedTable<'a>, column: &Column) -> Query {
    let name = quoted_name(&column.name);
    let list = format!(
        "DISTINCT IF({name} + 0 <> 0 AND {}, CAST(CAST({name} AS DECIMAL(20, 6)) * 1000000 AS DECIMAL(30)), NULL) AS vt_local, \
         IF({name} + 0 <> 0 AND {0}, CAST(UNIX_TIMESTAMP({name}) * 1000000 AS DECIMAL(30)), NULL) AS vt_instant",
        is_ambiguous_time(&name)
    );
    let scan = Scan::of(statement, table);
    let branches = table.shards.iter().map(|it| {
        let branch = scan.select(list.as_bytes(), *it, b" HAVING vt_local", false);
        (&table.keyspace.shards[*it], branch)
    });
    Query::of_parts(by_set(branches), vec![item("local"), item("instant")])
}
