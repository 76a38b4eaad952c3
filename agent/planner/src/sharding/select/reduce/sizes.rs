//! Estimates how many rows of a table a statement reads. A unique key gives the number without a query; otherwise one
//! shard's server is asked for an estimate.

use std::collections::BTreeMap;

use vt_sql::syntax::names::Value;

use super::edges::Edge;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::plan::probe::Explain;
use crate::sharding::refusal::Refusal;
use crate::sharding::select::scan::Scan;
use crate::sharding::table::{RoutedTable, facts, keys};

/// The assumed number of rows per value of a non-unique column.
const ROWS_PER_KEY: u64 = 4;
/// The assumed row count of a view: high enough that join keys are passed to it and not from it.
const ROWS_OF_VIEW: u64 = 1_000_000;
/// The assumed factor by which a subquery condition reduces the row count.
const SUBQUERY_SELECTIVITY: u64 = 10;

#[derive(Debug, Clone, Copy)]
pub struct Size {
    pub examined: u64,
    /// How many of the examined rows satisfy the table's conditions.
    pub matching: u64,
    pub source: Source,
    /// The row count of the whole table.
    pub total: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// An upper bound that follows from a unique key.
    UniqueKey,
    Server,
    /// A guess, which may be far too low.
    Guess,
}

impl Size {
    /// The cost of probing the table. A returned row costs several times more than one that is only examined.
    pub fn cost(self) -> u64 {
        self.matching.saturating_add(self.examined / 8)
    }

    fn of(rows: u64, source: Source) -> Self {
        Size {
            examined: rows,
            matching: rows,
            source,
            total: None,
        }
    }
}

pub fn has_conditions(statement: &Statement<'_>, table: &RoutedTable<'_>) -> bool {
    !table.reduction.is_empty()
        || statement
            .names
            .filters
            .iter()
            .any(|it| it.table == table.id)
}

/// The size of a table whose conditions name values of a unique key, or of its sharding key.
pub fn known(statement: &Statement<'_>, table: &RoutedTable<'_>) -> Result<Option<Size>, Refusal> {
    if table.shards.is_empty() {
        return Ok(Some(Size::of(0, Source::UniqueKey)));
    }
    if !has_conditions(statement, table) {
        return Ok(None);
    }
    let values = |column: &String| {
        let counts = facts(statement, table.id, column).filter_map(|it| match it.value {
            Value::Constant(_) => Some(1),
            Value::OneOf(list) => Some(statement.tree.children(list).count() as u64),
            Value::Column(_) => None,
        });
        counts.min()
    };
    let combinations = |columns: &[String]| {
        columns
            .iter()
            .try_fold(1_u64, |all, it| Some(all.saturating_mul(values(it)?)))
    };
    let unique = keys(statement, table)?
        .unique
        .iter()
        .filter(|it| it.is_plain);
    let sharding = table.table.and_then(|it| it.primary());
    let by_sharding_key = sharding
        .and_then(|it| combinations(&it.columns))
        .map(|it| it.saturating_mul(ROWS_PER_KEY));
    let by_unique_key = unique.filter_map(|it| combinations(&it.columns)).min();
    Ok(match (by_unique_key, by_sharding_key) {
        (Some(rows), other) if other.is_none_or(|it| rows <= it) => {
            Some(Size::of(rows, Source::UniqueKey))
        }
        (_, other) => other.map(|it| Size::of(it, Source::Guess)),
    })
}

/// The size of an edge's target once it is joined to `count` rows of the source.
pub fn after_join(
    edge: &Edge<'_>,
    source: Option<Size>,
    target: Option<Size>,
    count: u64,
    is_exact: bool,
) -> Option<Size> {
    let total = target.and_then(|it| it.total);
    let rows_per_key = match source.and_then(|it| it.total).zip(total) {
        _ if edge.target.is_unique => 1,
        Some((source, target)) if edge.source.is_unique => target.div_ceil(source.max(1)),
        _ => ROWS_PER_KEY,
    };
    let rows = count.saturating_mul(rows_per_key);
    let kind = if edge.target.is_unique && is_exact {
        Source::UniqueKey
    } else {
        Source::Guess
    };
    let Some(before) = target else {
        return Some(Size::of(rows, kind));
    };
    // Assumes that the table's conditions are independent of each other.
    let matching =
        rows.saturating_mul(before.matching) / total.unwrap_or(before.examined).max(rows).max(1);
    Some(Size {
        examined: rows.min(before.examined),
        matching,
        source: if rows < before.examined {
            kind
        } else {
            before.source
        },
        total,
    })
}

/// Fills in the unknown sizes with one EXPLAIN. Assumes that all shards are like the first.
pub fn estimate<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    is_visited: &[bool],
    sizes: &mut [Option<Size>],
) -> Result<(), Refusal> {
    let mut by_set: BTreeMap<usize, Vec<(usize, usize)>> = BTreeMap::new();
    for (index, table) in all.iter().enumerate() {
        // Guess a view's size. A view is still unexpanded only if the user may not read its table, and MySQL would then
        // refuse the EXPLAIN.
        if table.is_view(statement) {
            sizes[index].get_or_insert(Size::of(ROWS_OF_VIEW, Source::Guess));
        }
        if let Some(shard) = table
            .shards
            .first()
            .filter(|_| sizes[index].is_none() && !is_visited[index])
        {
            by_set
                .entry(table.keyspace.shards[*shard].set)
                .or_default()
                .push((index, *shard));
        }
    }
    for (set, tables) in by_set {
        let scans = tables
            .iter()
            .map(|(index, shard)| Scan::of(statement, &all[*index]).for_estimate(*shard));
        let union = scans.collect::<Vec<_>>().join(&b" UNION ALL "[..]);
        let schema = all[tables[0].0].keyspace.shards[tables[0].1].schema.clone();
        let part = Part::new(
            set,
            schema,
            [b"EXPLAIN FORMAT=TRADITIONAL ", &union[..]].concat(),
        );
        let have_conditions = tables
            .iter()
            .map(|it| has_conditions(statement, &all[it.0]));
        let explain = Explain {
            part,
            have_conditions: have_conditions.collect(),
        };
        for found in statement.questions.estimates(explain)? {
            let Some((index, _)) = found.select.checked_sub(1).and_then(|it| tables.get(it)) else {
                continue;
            };
            let table = &all[*index];
            let shards = if table.is_copied {
                1
            } else {
                table.shards.len() as u64
            };
            let reduced = if table.reduction.subqueries.is_empty() {
                1
            } else {
                SUBQUERY_SELECTIVITY
            };
            sizes[*index] = Some(Size {
                examined: found.examined.saturating_mul(shards),
                matching: found.matching.saturating_mul(shards) / reduced,
                source: if found.is_guess {
                    Source::Guess
                } else {
                    Source::Server
                },
                total: found
                    .is_scan
                    .then_some(found.examined.saturating_mul(shards)),
            });
        }
    }
    Ok(())
}
