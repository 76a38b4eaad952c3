//! The hour that repeats when daylight saving time ends. A union of shards keeps only the local time of a TIMESTAMP, so
//! a join or a group would take two instants for one.

use std::collections::BTreeMap;

use vt_sql::{
    splice::quoted_name,
    syntax::{NodeId, NodeKind, Operator},
    value::{Form, is_ambiguous_time},
};

use super::columns::ColumnResolver;
use super::scan::Scan;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query, by_set};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::derived::TableColumn;
use crate::sharding::route::whole_groups::group_keys;
use crate::sharding::table::{RoutedTable, routed};

/// A condition that holds unless the session's zone is known to have a fixed offset.
pub const MAY_CHANGE_OFFSET: &str = "LEFT(@@time_zone, 1) NOT IN ('+', '-') \
    AND IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone) <> 'UTC'";

/// Refuses a query that joins or groups by TIMESTAMP columns, if two of their instants have one local time.
pub fn check(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Result<(), Refusal> {
    let resolver = ColumnResolver { statement, all };
    let timestamp = |node: NodeId| {
        let (table, column) = resolver.stored(node).or_else(|| {
            let derived = TableColumn::of(statement, statement.tree.bare(node))?;
            let source = derived.source(statement, all)?;
            Some((source.table, source.stored(statement, all)?))
        })?;
        (column.form == Form::Timestamp).then_some((routed(all, table)?, column))
    };
    let mut columns = all.iter().flat_map(|it| it.columns(statement));
    if !columns.any(|it| it.form == Form::Timestamp) {
        return Ok(());
    }
    for nodes in equated(statement) {
        let Some(columns) = nodes.into_iter().map(timestamp).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let zone = format!("SELECT 1 FROM DUAL WHERE {MAY_CHANGE_OFFSET}");
        let zone = Query::new(zone.into(), vec![item("zone")]);
        if statement.questions.rows(zone)?.is_empty() {
            return Ok(());
        }
        let mut instants = BTreeMap::new();
        for (table, column) in columns.into_iter().filter(|it| !it.0.shards.is_empty()) {
            for row in statement.questions.rows(query(statement, table, column))? {
                if *instants.entry(&row[0]).or_insert(&row[1]) != &row[1] {
                    return construct(format!(
                        "a join or GROUP BY on column {} over several shards, which has two instants with one local time, in the \
                         hour that repeats when clocks go back; use SET time_zone = '+00:00'",
                        column.name
                    ));
                }
            }
        }
    }
    Ok(())
}

/// The expressions whose values are compared with each other: each key of GROUP BY, and the two sides of each `=`.
fn equated(statement: &Statement<'_>) -> Vec<Vec<NodeId>> {
    let tree = statement.tree;
    let blocks = statement.names.blocks.iter();
    let keys = blocks.filter_map(|it| group_keys(statement, it)).flatten();
    let equations = tree.descendants(tree.root()).filter(|it| {
        matches!(
            tree.kind(*it),
            NodeKind::Operator(Operator::Equal | Operator::NullSafeEqual)
        )
    });
    let sides = equations.map(|it| tree.children(it).collect());
    keys.map(|it| vec![it]).chain(sides).collect()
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
