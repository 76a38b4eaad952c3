//! Divides an INSERT .. SELECT with too many rows for the router into statements for ranges of one
//! column. They run one after the other in one transaction, and each is divided again if it is still
//! too large. The bounds come from a sample, which decides only how even the ranges are: any ascending
//! bounds leave each row in exactly one range.

use vt_sql::{
    splice::{Splices, quoted},
    syntax::NodeKind,
    value::Form,
};

use super::insert::Insert;
use super::insert_source::{SourceColumn, SourceQuery, target_columns};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answer, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::clauses::{add_condition, resolved};
use crate::sharding::table::{self, identity};

const RANGES_MIN: usize = 4;
const RANGES_MAX: usize = 4_096;
/// With this many sampled rows per range, a range is rarely twice as large as planned.
const SAMPLES_PER_RANGE: usize = 16;
/// Limits how often a batch's range is split again: each split adds conditions to the statement.
const CONDITIONS_MAX: usize = 100;

pub struct Batches<'s, 'a> {
    source: SourceQuery<'s, 'a>,
}

impl<'s, 'a> Batches<'s, 'a> {
    /// `None` if the statement cannot be split into batches.
    pub fn of(insert: &'s Insert<'s, 'a>) -> Option<Self> {
        let statement = insert.statement;
        let source = SourceQuery::of(insert)?;
        // The query must not read the target table: a later batch would see the rows of the earlier ones.
        let reads_target = insert
            .all
            .iter()
            .any(|it| it.id != insert.table.id && it.name == insert.table.name);
        let is_possible = matches!(
            statement.tree.kind(source.block.node),
            NodeKind::Select { .. }
        ) && insert
            .all
            .iter()
            .any(|it| source.block.tables.contains(&it.id))
            && source.block.conditions.len() < CONDITIONS_MAX
            && !reads_target
            && source.is_divisible();
        is_possible.then_some(Batches { source })
    }

    /// The row count above which the statement is split: higher for joins and groups, as batches may repeat much work.
    pub fn rows_max(&self) -> usize {
        let source = self.source;
        let is_scan =
            source.insert.all.len() == 2 && source.groups().is_none() && !source.is_distinct();
        let batches = if is_scan { 2 } else { 5 };
        ROWS_ASKED_MAX.min(batches * source.insert.statement.catalog.batch_rows())
    }

    /// One step for each batch. `None` if no column can split the rows.
    pub fn steps(&self) -> Result<Option<Vec<WriteStep>>, Refusal> {
        let statement = self.source.insert.statement;
        let (columns, is_descending) = self.columns()?;
        for column in columns {
            if !self.keeps_rows_in_range(column)? {
                continue;
            }
            let bounds = self.bounds(column)?;
            if bounds.is_empty() {
                continue;
            }
            let mut ranges = ranges(&self.name(column, &column.column.name), &bounds);
            if is_descending {
                ranges.reverse();
            }
            let steps = ranges.iter().map(|range| {
                let mut splices = Splices::default();
                add_condition(statement.tree, self.source.block.node, range, &mut splices);
                WriteStep::new(
                    StepKind::Statement(splices.apply(statement.sql).bytes),
                    true,
                )
            });
            return Ok(Some(steps.collect()));
        }
        Ok(None)
    }

    /// Whether rows cannot move between ranges of this column. Without locks, another session could update a row
    /// between batches, and it would be copied twice or never, so only a primary key column is safe then.
    fn keeps_rows_in_range(&self, column: SourceColumn<'_, '_>) -> Result<bool, Refusal> {
        let statement = self.source.insert.statement;
        if statement.source().locks_all_reads() {
            return Ok(true);
        }
        let key = table::keys(statement, column.table)?.primary();
        Ok(key.is_some_and(|it| it.has(&column.column.name)))
    }

    /// The columns whose ranges keep the row order and split no group, best first, and whether the order is descending.
    fn columns(&self) -> Result<(Vec<SourceColumn<'s, 'a>>, bool), Refusal> {
        let source = self.source;
        let Insert { statement, all, .. } = source.insert;
        let tree = statement.tree;
        let mut required: Vec<Vec<SourceColumn<'s, 'a>>> = Vec::new();
        let sort = source.order().and_then(|it| tree.children(it).next());
        if let Some(sort) = sort {
            let value = tree.children(sort).next();
            let value = value.and_then(|it| resolved(statement, source.block, it));
            required.push(
                value
                    .and_then(|it| source.column_at(it))
                    .into_iter()
                    .collect(),
            );
        }
        if let Some(groups) = source.groups() {
            required.push(
                groups
                    .iter()
                    .filter_map(|it| source.column_at(*it))
                    .collect(),
            );
        }
        if source.is_distinct() {
            let places = 0..target_columns(source.insert).len();
            required.push(places.filter_map(|it| source.selected(it)).collect());
        }
        let mut columns = required.first().cloned().unwrap_or_default();
        let own = all.iter().filter(|it| source.block.tables.contains(&it.id));
        for table in own.filter(|_| required.is_empty()) {
            let key = table::keys(statement, table)?
                .primary()
                .map(|it| &it.columns);
            let names = key.or(table
                .table
                .and_then(|it| it.primary())
                .map(|it| &it.columns));
            columns.extend(
                names
                    .into_iter()
                    .flatten()
                    .filter_map(|it| source.column(table.id, it.as_bytes())),
            );
        }
        columns.retain(|it| {
            sorts_as_it_compares(it.column) && required.iter().all(|all| all.contains(it))
        });
        // Try columns of reference tables last: their few rows would give uneven ranges.
        columns.sort_by_key(|it| it.table.is_copied);
        let is_descending =
            sort.is_some_and(|it| tree.kind(it) == NodeKind::Sort { descending: true });
        Ok((columns, is_descending))
    }

    /// A column's range bounds, ascending. Each exceeds the lowest sampled value, so no range covers all the rows.
    fn bounds(&self, column: SourceColumn<'_, '_>) -> Result<Vec<&'a [u8]>, Refusal> {
        let statement = self.source.insert.statement;
        let name = self.name(column, &column.column.name);
        let rows = self.rows_of_table(column, &name);
        let number = |name: &str| Item::Stored(name.to_owned(), Form::Number);
        let counting = Query::new(
            [b"SELECT COUNT(*)", &rows[..]].concat(),
            vec![number("COUNT(*)")],
        );
        let counted = statement.questions.rows(counting)?;
        let count = parse(counted.first().and_then(|it| it.first()))?;
        let ranges = (2 * count / self.rows_max()).clamp(RANGES_MIN, RANGES_MAX);
        // Sample by a checksum: unlike RAND(), it can be computed in each shard.
        let key = table::keys(statement, column.table)?.primary();
        let others = key
            .into_iter()
            .flat_map(|it| &it.columns)
            .filter(|it| **it != column.column.name);
        let checksums = others.map(|it| self.name(column, it)).chain([name.clone()]);
        let checksums: Vec<_> = checksums
            .map(|it| [b"CRC32(", &it[..], b")"].concat())
            .collect();
        let one_in = (count / (ranges * SAMPLES_PER_RANGE)).max(1) | 1;
        // Ask for each value's rank, because only MySQL knows the collation, and the result rows come in no order.
        let sql = [
            b"SELECT ",
            &name[..],
            b", DENSE_RANK() OVER (ORDER BY ",
            &name,
            b")",
            &rows,
            b" AND (",
            &checksums.join(&b" + "[..]),
            format!(") % {one_in} = 0").as_bytes(),
        ]
        .concat();
        let value = Item::Stored(column.column.name.clone(), column.column.form.clone());
        let sample = statement
            .questions
            .attempt(Query::new(sql, vec![value, number("DENSE_RANK()")]))?;
        let Answer::Rows(sample) = sample else {
            return Ok(Vec::new());
        };
        let ranked = sample
            .iter()
            .map(|row| Ok((parse(row.get(1))?, &row[0][..])));
        Ok(evenly_spaced(
            ranked.collect::<Result<_, Refusal>>()?,
            ranges,
        ))
    }

    /// The FROM and WHERE clauses that select the source rows in which the splitting column is not NULL.
    fn rows_of_table(&self, column: SourceColumn<'_, '_>, name: &[u8]) -> Vec<u8> {
        let statement = self.source.insert.statement;
        let table = statement.text(statement.names.table(column.table.id).node);
        let mut text = [b" FROM ", table, b" WHERE ", name, b" IS NOT NULL"].concat();
        for filter in statement
            .names
            .filters
            .iter()
            .filter(|it| it.table == column.table.id)
        {
            text.extend([b" AND (", statement.text(filter.condition), b")"].concat());
        }
        text
    }

    /// The name of `column`, qualified by the alias of the table that `beside` belongs to.
    fn name(&self, beside: SourceColumn<'_, '_>, column: &str) -> Vec<u8> {
        let alias = identity::alias(self.source.insert.statement, beside.table);
        [&alias[..], b".", &quoted(column.as_bytes())].concat()
    }
}

/// Whether ORDER BY agrees with `<`. Not for ENUM, long text (sorted by prefix) or TIMESTAMP (an hour repeats yearly).
fn sorts_as_it_compares(column: &Column) -> bool {
    match column.kind {
        ColumnKind::Integer { .. } | ColumnKind::Decimal | ColumnKind::Date => true,
        ColumnKind::DateTime => column.form == Form::DateTime,
        kind => kind.is_string() && column.size(0).is_some_and(|it| it <= 255),
    }
}

fn parse(literal: Option<&Vec<u8>>) -> Result<usize, Refusal> {
    let text = literal.and_then(|it| std::str::from_utf8(it).ok());
    text.and_then(|it| it.parse().ok()).ok_or(Refusal::Confused)
}

/// Picks the values that split a sample, ranked from 1, into about `ranges` ranges.
fn evenly_spaced(mut sample: Vec<(usize, &[u8])>, ranges: usize) -> Vec<&[u8]> {
    sample.sort_unstable();
    let places = (1..ranges).map(|it| it * sample.len() / ranges);
    let mut bounds: Vec<_> = places
        .filter_map(|it| sample.get(it))
        .filter(|it| it.0 > 1)
        .collect();
    if bounds.is_empty() {
        bounds.extend(sample.iter().find(|it| it.0 > 1));
    }
    bounds.dedup_by_key(|it| it.0);
    bounds.into_iter().map(|it| it.1).collect()
}

/// One condition per range, in ascending order. Every value meets exactly one, and NULL meets the first.
fn ranges(column: &[u8], bounds: &[&[u8]]) -> Vec<Vec<u8>> {
    let below = |bound: &[u8]| [column, b" < ", bound].concat();
    let from = |bound: &[u8]| [column, b" >= ", bound].concat();
    let first = bounds
        .first()
        .map(|it| [&below(it)[..], b" OR ", column, b" IS NULL"].concat());
    let middle = bounds
        .windows(2)
        .map(|it| [from(it[0]), below(it[1])].join(&b" AND "[..]));
    first
        .into_iter()
        .chain(middle)
        .chain(bounds.last().map(|it| from(it)))
        .collect()
}
