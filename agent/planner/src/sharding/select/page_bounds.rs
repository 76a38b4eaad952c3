//! Keeps a query with a large OFFSET or LIMIT from reading OFFSET + LIMIT rows in every shard.
//!
//! Each of n shards has about 1/n of the rows before any position in the sort order. A small query reads the first sort
//! column at that position in each shard. The value that sorts last is an upper bound for the page. The one that sorts
//! first is a lower bound, and the rows before it are counted and taken off the OFFSET. Skewed shards make the bounds
//! loose, but never wrong.

use vt_sql::{
    Span,
    syntax::{NodeKind, names::is_repeatable_with_subqueries},
    value::Form,
};

use super::columns::ColumnResolver;
use super::concatenate::restricted;
use super::listing::{Listing, has_version_comment, number};
use super::merge_sort::is_sorted_in_full;
use super::scan::shards_by_set;
use super::target::Target;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::plan::Part;
use crate::sharding::plan::merged::Page;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::clauses::add_condition;

/// A larger LIMIT usually means "all rows", so querying the shards for the page's bounds would be wasted.
const COUNT_MAX: u64 = 1_000_000;

pub struct Bounds {
    /// A SQL condition that every row of the page satisfies.
    pub condition: String,
    /// How many rows before the page the condition excludes.
    pub skipped: u64,
}

/// The first column of ORDER BY.
struct SortColumn<'a> {
    /// The column's name, qualified by its table.
    name: String,
    column: &'a Column,
    descends: bool,
}

/// The sort values that a probe found, as one literal per replica set. The bounds use them all, so that the planner
/// never has to compare values.
struct Extremes {
    /// Each replica set's first value in sort order.
    firsts: Vec<String>,
    /// Each replica set's last value in sort order. Empty unless every shard had all the requested rows.
    lasts: Vec<String>,
}

/// Probes the shards for bounds on a page. `None` if the page is too small to be worth it, or no bounds are found.
pub fn find(listing: &Listing<'_, '_>) -> Result<Option<Bounds>, Refusal> {
    let statement = listing.statement;
    let (Some((_, page)), Some(sort)) = (listing.limit, SortColumn::of(listing)) else {
        return Ok(None);
    };
    let worthwhile = statement.catalog.rows_worth_a_probe();
    let shards = listing.anchor.shards.len() as u64;
    // The probes and the query must see the same rows, so they need a snapshot and no function such as NOW().
    if page.end().saturating_mul(shards - 1) < worthwhile
        || page.count > COUNT_MAX
        || !statement.catalog.has_snapshot()
        || !is_repeatable_with_subqueries(statement.tree, statement.sql, statement.tree.root())
        || has_version_comment(statement)
    {
        return Ok(None);
    }
    statement.questions.snapshot()?;
    let skips = page.offset >= worthwhile;
    let end = page.end().div_ceil(shards);
    let offset = if skips {
        (page.offset / shards).min(end - 1)
    } else {
        end - 1
    };
    let count = end - offset;
    let probe = probe(listing, &sort, Page { offset, count })?;
    let (mut conditions, mut skipped) = (Vec::new(), 0);
    if !probe.lasts.is_empty() {
        conditions.push(sort.not_after(&probe.lasts));
    }
    if skips && !probe.firsts.is_empty() {
        let before = count_rows(listing, &sort.before(&probe.firsts))?;
        if before <= page.offset {
            conditions.push(sort.not_before(&probe.firsts));
            skipped = before;
        }
    }
    Ok((!conditions.is_empty()).then(|| Bounds {
        condition: conditions.join(" AND "),
        skipped,
    }))
}

/// Reads the first and last sort values within the range `rows` of each shard.
fn probe(
    listing: &Listing<'_, '_>,
    sort: &SortColumn<'_>,
    rows: Page,
) -> Result<Extremes, Refusal> {
    let (direction, first, last) = if sort.descends {
        (" DESC", "MAX(v)", "MIN(v)")
    } else {
        ("", "MIN(v)", "MAX(v)")
    };
    let tail = format!(
        " ORDER BY {}{direction} LIMIT {}, {}",
        sort.name, rows.offset, rows.count
    );
    let form = if sort.is_date() {
        Form::DateTime
    } else {
        sort.column.form.clone()
    };
    let results = [
        (sort.bound(first), form.clone()),
        (sort.bound(last), form),
        ("COUNT(v)".to_owned(), Form::Number),
    ];
    let query = in_each_shard(listing, &results, &sort.value(), None, &tail)?;
    let (mut firsts, mut lasts, mut found) = (Vec::new(), Vec::new(), 0);
    for row in listing.statement.questions.rows(query)? {
        let [first, last, count] = &row[..] else {
            return Err(Refusal::Confused);
        };
        let literal = |it: &Vec<u8>| String::from_utf8(it.clone()).ok().filter(|it| it != "NULL");
        firsts.extend(literal(first));
        if let Some(last) = literal(last) {
            lasts.push(last);
            found += number(count).ok_or(Refusal::Confused)?;
        }
    }
    if found != rows.count * listing.anchor.shards.len() as u64 {
        lasts.clear();
    }
    Ok(Extremes { firsts, lasts })
}

/// Counts the query's rows that satisfy `condition`, over all shards.
fn count_rows(listing: &Listing<'_, '_>, condition: &str) -> Result<u64, Refusal> {
    let results = [("SUM(v)".to_owned(), Form::Number)];
    let query = in_each_shard(listing, &results, "COUNT(*)", Some(condition), "")?;
    let rows = listing.statement.questions.rows(query)?;
    let counts = rows.iter().map(|row| number(row.first()?));
    counts.sum::<Option<u64>>().ok_or(Refusal::Confused)
}

/// A query that selects `value` as `v` from the client's query in each shard. Each replica set returns one row, with
/// the aggregates in `results`.
fn in_each_shard(
    listing: &Listing<'_, '_>,
    results: &[(String, Form)],
    value: &str,
    condition: Option<&str>,
    tail: &str,
) -> Result<Query, Refusal> {
    let (statement, keyspace) = (listing.statement, &listing.anchor.keyspace);
    let (tree, select) = (statement.tree, listing.block.node);
    let from = tree.child(select, |it| it == NodeKind::From);
    let from = tree.span(from.ok_or(Refusal::Confused)?);
    let clauses = Span::new(from.start, tree.span(select).end);
    let branch = |shard: &usize| {
        let own = restricted(listing.all, &[*shard]);
        let mut splices = Target::at(keyspace, *shard).splices(statement, &own, None)?;
        if let Some(condition) = condition {
            add_condition(tree, select, condition.as_bytes(), &mut splices);
        }
        let text = splices.within(statement.sql, clauses);
        statement.allowance.claim(text.bytes.len())?;
        let head = format!("(SELECT {value} AS v FROM ");
        Ok([head.as_bytes(), &text.bytes, tail.as_bytes(), b")"].concat())
    };
    let list: Vec<&str> = results.iter().map(|it| &it.0[..]).collect();
    let head = format!("SELECT {} FROM (", list.join(", "));
    let mut parts = Vec::new();
    for shards in shards_by_set(listing.anchor).into_values() {
        let branches: Vec<_> = shards.iter().map(branch).collect::<Result<_, Refusal>>()?;
        let union = branches.join(&b" UNION ALL "[..]);
        let Target { set, schema } = Target::at(keyspace, shards[0]);
        let sql = [head.as_bytes(), &union, b") AS shards"].concat();
        parts.push(Part::new(set, schema, sql));
    }
    let items = results.iter().cloned();
    let items = items.map(|(name, form)| Item::Stored(name, form));
    Ok(Query::of_parts(parts, items.collect()))
}

impl<'a> SortColumn<'a> {
    /// The first ORDER BY column. `None` if it is an expression, or if comparing it with a literal might disagree with
    /// its sort order.
    fn of(listing: &Listing<'_, 'a>) -> Option<Self> {
        let Listing { statement, all, .. } = *listing;
        let tree = statement.tree;
        let sort = tree.children(listing.order?).next()?;
        let resolver = ColumnResolver { statement, all };
        let (table, column) = resolver.sorted(tree.children(sort).next()?, listing.block)?;
        let is_comparable = match column.kind {
            ColumnKind::Integer { .. } | ColumnKind::Decimal => {
                !column.definition.ends_with("zerofill")
            }
            ColumnKind::Date | ColumnKind::DateTime => true,
            ColumnKind::Binary | ColumnKind::FixedBinary(_) => is_sorted_in_full(column),
            ColumnKind::Text => is_sorted_in_full(column) && column.collation.starts_with("utf8"),
            _ => false,
        };
        (is_comparable && !statement.names.table(table).null_supplied).then_some(SortColumn {
            name: String::from_utf8(resolver.text_of(table, column)).ok()?,
            column,
            descends: tree.kind(sort) == NodeKind::Sort { descending: true },
        })
    }

    fn is_date(&self) -> bool {
        matches!(self.column.kind, ColumnKind::Date | ColumnKind::DateTime)
    }

    /// The expression that the probe reads. Dates are read as numbers, because a union turns invalid ones into zeros.
    fn value(&self) -> String {
        match self.column.kind {
            ColumnKind::Date => format!("({} + 0) * 1000000", self.name),
            ColumnKind::DateTime => format!("{} + 0", self.name),
            _ => self.name.clone(),
        }
    }

    /// Converts a probed value into a bound. That is NULL for a date that has no literal, and for a TIMESTAMP near a
    /// change of daylight saving time, where local times are out of order.
    fn bound(&self, value: &str) -> String {
        if !self.is_date() {
            return value.to_owned();
        }
        let moved = |days: i8| format!("(CAST({value} AS DATETIME(6)) + INTERVAL {days} DAY)");
        let mut is_usable = format!("{value} >= 10000101000000 AND {} + 0 = {value}", moved(0));
        if self.column.form == Form::Timestamp {
            let (later, earlier) = (moved(1), moved(-1));
            is_usable +=
                &format!(" AND UNIX_TIMESTAMP({later}) - UNIX_TIMESTAMP({earlier}) = 172800");
        }
        format!("IF({is_usable}, {}, NULL)", moved(0))
    }

    /// The condition for rows that do not sort after the last of `values`.
    fn not_after(&self, values: &[String]) -> String {
        let operator = if self.descends { ">=" } else { "<=" };
        self.compared(operator, values, " OR ")
    }

    /// The condition for rows that sort before the first of `values`.
    fn before(&self, values: &[String]) -> String {
        let operator = if self.descends { ">" } else { "<" };
        self.compared(operator, values, " AND ")
    }

    /// The condition for exactly the rows that [`Self::before`] excludes.
    fn not_before(&self, values: &[String]) -> String {
        let operator = if self.descends { "<=" } else { ">=" };
        self.compared(operator, values, " OR ")
    }

    fn compared(&self, operator: &str, values: &[String], connective: &str) -> String {
        let name = &self.name;
        let all: Vec<_> = values
            .iter()
            .map(|it| format!("{name} {operator} {it}"))
            .collect();
        // NULL sorts as the smallest value.
        if self.column.is_nullable && operator.starts_with('<') {
            format!("({} OR {name} IS NULL)", all.join(connective))
        } else {
            format!("({})", all.join(connective))
        }
    }
}
