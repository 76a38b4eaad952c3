//! Reads the join keys of a table, and writes them as conditions for the shards of another.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    splice::{quoted, quoted_name},
    value::is_null,
};

use super::edges::{Edge, is_key};
use super::probed_rows;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::probe::Probe;
use crate::sharding::plan::{Part, encoding};
use crate::sharding::refusal::Refusal;
use crate::sharding::route::joins::sharding_key_of;
use crate::sharding::select::hints::skip_index_dives;
use crate::sharding::select::lists::{LONG_LIST, shards_of};
use crate::sharding::select::scan::{Scan, shards_by_set};
use crate::sharding::select::transfer::ALL_ROWS;
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table::identity::alias;
use crate::sharding::table::{RoutedTable, keys};

/// The maximum bytes of SQL that the keys of one edge may add to a statement, summed over all shards.
pub const SQL_BYTES_MAX: usize = 4 << 20;

/// One result row of a [`Probe`], a query that the planner runs while planning.
pub type Row = Vec<Vec<u8>>;

pub struct ProbedRows<'a> {
    pub columns: Vec<&'a Column>,
    /// The columns that were read for the statement itself; see `probed_rows`.
    pub further: Vec<&'a Column>,
    pub rows: Vec<&'a Row>,
}

pub fn shard_of(row: &Row) -> usize {
    row[0]
        .iter()
        .fold(0, |all, digit| all * 10 + usize::from(digit & 15))
}

/// Builds the probe that reads key `columns` and `further` ones in each shard. `head` follows SELECT; `limit` ends each shard's query.
pub fn question<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'a>,
    [columns, further]: [&[&Column]; 2],
    (head, sort_key): (&[u8], &str),
    (limit, rows_max): (&[u8], Option<usize>),
) -> Probe {
    let values: Vec<_> = columns
        .iter()
        .chain(further)
        .map(|it| encoding::select(it, &it.form, &quoted_name(&it.name)))
        .collect();
    let (scan, values) = (Scan::of(statement, table), values.join(", "));
    let mut sets = shards_by_set(table);
    if table.is_copied {
        sets = sets
            .into_iter()
            .take(1)
            .map(|(set, shards)| (set, shards[..1].to_vec()))
            .collect();
    }
    let end = rows_max.map_or(ALL_ROWS.to_vec(), |it| format!(" LIMIT {it}").into_bytes());
    let parts = sets.into_iter().map(|(set, shards)| {
        let branches = shards.iter().map(|shard| {
            // The aliases ensure that names in ORDER BY still refer to the table's columns.
            let list =
                format!("_binary'{shard}' AS `vt shard`, {sort_key} AS `vt order`, {values}");
            scan.select(&[head, list.as_bytes()].concat(), *shard, limit, false)
        });
        let mut sql = branches.collect::<Vec<_>>().join(&b" UNION ALL "[..]);
        // Only a union needs a LIMIT appended: one shard's query has its own, and MySQL 8.0.26 rejects a second.
        if shards.len() > 1 {
            sql.extend(&end);
        }
        let mut part = Part::new(set, table.keyspace.shards[shards[0]].schema.clone(), sql);
        if table.reduction.has_long_list {
            skip_index_dives(&mut part, statement.options);
        }
        part
    });
    Probe::new(&table.name, [columns, further], parts.collect())
}

/// Reads the columns; `None` if there are over `rows_max` rows. With `expects_many`, the shards use DISTINCT.
pub fn probe<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'a>,
    [columns, further]: [Vec<&'a Column>; 2],
    rows_max: usize,
    expects_many: bool,
) -> Result<Option<ProbedRows<'a>>, Refusal> {
    let limit = format!(" LIMIT {}", rows_max + 1);
    let head = if expects_many { "DISTINCT " } else { "" };
    let probe = question(
        statement,
        table,
        [&columns, &further],
        (head.as_bytes(), "x''"),
        (limit.as_bytes(), Some(rows_max + 1)),
    );
    let rows = statement
        .questions
        .probe(probe)?
        .filter(|it| it.len() <= rows_max);
    Ok(rows.map(|rows| ProbedRows {
        columns,
        further,
        rows: rows.iter().collect(),
    }))
}

/// The table's primary key, if its values can be written as literals.
pub fn primary<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'_>,
) -> Result<Option<Vec<&'a Column>>, Refusal> {
    let key = keys(statement, table)?.primary().filter(|it| it.is_plain);
    let column = |name: &String| {
        table
            .column(statement, name.as_bytes())
            .filter(|it| is_key(it))
    };
    Ok(key.and_then(|it| it.columns.iter().map(column).collect()))
}

pub fn column_name(statement: &Statement<'_>, table: &RoutedTable<'_>, column: &Column) -> Vec<u8> {
    [
        &alias(statement, table)[..],
        b".",
        &quoted(column.name.as_bytes()),
    ]
    .concat()
}

fn in_list<'v>(name: &[u8], values: impl IntoIterator<Item = &'v [u8]>) -> Vec<u8> {
    let values: Vec<&[u8]> = values.into_iter().collect();
    let list = values.join(&b","[..]);
    // List a lone string twice, or MySQL 8.0.26 compares it with the client's equality and fails on collations.
    if values.len() == 1 && list.windows(8).any(|it| it == b"_utf8mb4") {
        [name, b" IN (", &list, b",", &list, b")"].concat()
    } else {
        [name, b" IN (", &list, b")"].concat()
    }
}

impl<'a> ProbedRows<'a> {
    fn place(&self, column: &Column) -> Option<usize> {
        let place = self.columns.iter().position(|it| it.name == column.name)?;
        Some(Probe::LEAD + place)
    }

    fn by_shard(&self) -> BTreeMap<usize, Vec<&'a Row>> {
        let mut shards: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
        for row in &self.rows {
            shards.entry(shard_of(row)).or_default().push(row);
        }
        shards
    }

    /// Restricts the probed table to the keys that were found. Otherwise, without a snapshot, a row inserted since
    /// would seem to have no join partners. If `primary` is among the columns, exactly the found rows remain.
    pub fn restrict(
        &self,
        statement: &Statement<'_>,
        table: &mut RoutedTable<'_>,
        primary: &[&Column],
    ) {
        if table.is_copied {
            return;
        }
        let start = Probe::LEAD + self.columns.len();
        table.reduction.known_rows = probed_rows::known(&self.further, &self.rows, start);
        let shards = self.by_shard();
        table.shards.retain(|it| shards.contains_key(it));
        // The added conditions are required unless the query reads a snapshot. If they are optional, a table in one
        // shard can be read directly, without a derived table.
        table.reduction.is_required |= shards.is_empty()
            || !statement.catalog.has_snapshot()
            || Scan::of(statement, table).locks();
        if !primary.is_empty() {
            table.reduction.keep_only_clients_conditions();
        }
        for (shard, rows) in &shards {
            let others = self.columns.iter().filter(|it| !primary.contains(it));
            for column in others {
                // IS NOT FALSE keeps rows with NULL, and stops MySQL from using an index for this condition.
                let list = self.list(statement, table, &[column], rows);
                table
                    .reduction
                    .add_own(*shard, [b"(", &list[..], b") IS NOT FALSE"].concat());
            }
            if !primary.is_empty() {
                let list = self.list(statement, table, primary, rows);
                table.reduction.add_own(*shard, list);
                table.reduction.has_long_list |= rows.len() >= LONG_LIST;
            }
        }
    }

    /// Builds `(a, b) IN (..)` from the values of these rows.
    fn list(
        &self,
        statement: &Statement<'_>,
        table: &RoutedTable<'_>,
        columns: &[&Column],
        rows: &[&Row],
    ) -> Vec<u8> {
        let tuple = |values: Vec<&[u8]>| match &values[..] {
            [only] => only.to_vec(),
            _ => [b"(", &values.join(&b","[..])[..], b")"].concat(),
        };
        let names: Vec<_> = columns
            .iter()
            .map(|it| column_name(statement, table, it))
            .collect();
        let places: Vec<usize> = columns.iter().filter_map(|it| self.place(it)).collect();
        let values = rows
            .iter()
            .map(|row| tuple(places.iter().map(|it| &row[*it][..]).collect()));
        let values: BTreeSet<_> = values.collect();
        // Leave out NULL: with it in the list, IN would never be false.
        let values: Vec<&[u8]> = values
            .iter()
            .map(Vec::as_slice)
            .filter(|it| !is_null(it))
            .collect();
        let name = tuple(names.iter().map(Vec::as_slice).collect());
        if values.is_empty() {
            [&name[..], b" IS NULL"].concat()
        } else {
            in_list(&name, values)
        }
    }

    /// Adds an edge's keys as a condition to its target. Returns their number; `None` if too many or not read.
    pub fn send(
        &self,
        statement: &Statement<'_>,
        edge: &Edge<'_>,
        target: &mut RoutedTable<'_>,
        keys_max: usize,
    ) -> Option<usize> {
        let (place, column) = (self.place(edge.source.column)?, edge.target.column);
        let values = self
            .rows
            .iter()
            .map(|it| &it[place][..])
            .filter(|it| !is_null(it));
        let values: BTreeSet<&[u8]> = values.collect();
        let is_placed = sharding_key_of(target, column).is_some();
        let copies = if is_placed { 1 } else { target.shards.len() };
        if values.len() > keys_max
            || values.iter().map(|it| it.len() + 1).sum::<usize>() * copies > SQL_BYTES_MAX
        {
            return None;
        }
        let name = column_name(statement, target, column);
        if !is_placed && let Some(range) = dense_range(&name, column, &values, target.shards.len())
        {
            for shard in &target.shards {
                target.reduction.add_own(*shard, range.clone());
            }
            return Some(values.len());
        }
        let mut by_shard: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
        for value in &values {
            let own = is_placed
                .then(|| shards_of(target, key_of(statement, column, value)))
                .flatten();
            for shard in own.as_ref().unwrap_or(&target.shards) {
                by_shard.entry(*shard).or_default().push(value);
            }
        }
        if !target.is_copied {
            target.shards.retain(|it| by_shard.contains_key(it));
            // If no shard has the keys, keep the condition, or the planner picks any shard and might scan it all.
            target.reduction.is_required |= target.shards.is_empty();
        }
        for (shard, values) in by_shard {
            target.reduction.has_long_list |= values.len() >= LONG_LIST;
            target.reduction.add_own(shard, in_list(&name, values));
        }
        Some(values.len())
    }
}

/// A range condition for integer keys that are close together, such as the ids of recent rows. The shards then read one
/// index range, instead of looking up every key in every shard.
fn dense_range(
    name: &[u8],
    column: &Column,
    values: &BTreeSet<&[u8]>,
    shards: usize,
) -> Option<Vec<u8>> {
    if values.len() < LONG_LIST || !matches!(column.kind, ColumnKind::Integer { .. }) {
        return None;
    }
    let numbers = values
        .iter()
        .map(|it| std::str::from_utf8(it).ok()?.parse::<i128>().ok());
    let numbers: BTreeSet<i128> = numbers.collect::<Option<_>>()?;
    let (low, high) = (numbers.first()?, numbers.last()?);
    let spacing = high.checked_sub(*low)? / numbers.len() as i128;
    let range = [name, format!(" BETWEEN {low} AND {high}").as_bytes()].concat();
    match spacing {
        0 => Some(range),
        _ if spacing * 4 > shards as i128 => None,
        _ => Some(
            [
                &range[..],
                b" AND (",
                &in_list(name, values.iter().copied()),
                b") IS TRUE",
            ]
            .concat(),
        ),
    }
}

fn key_of(statement: &Statement<'_>, column: &Column, literal: &[u8]) -> Key<'static> {
    // A fast path: running the SQL parser on each of thousands of integers would be too slow.
    match std::str::from_utf8(literal).map(str::parse) {
        Ok(Ok(number)) => Key::Integer(number),
        _ => stored_literal(literal, statement.options, column.kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_list_repeats_a_single_string_so_that_it_is_not_an_equality() {
        let list = |value: &[u8]| in_list(b"a", [value]);
        assert_eq!(list(b"1"), b"a IN (1)");
        assert_eq!(
            list(b"_utf8mb4 x'61'"),
            b"a IN (_utf8mb4 x'61',_utf8mb4 x'61')"
        );
    }
}
