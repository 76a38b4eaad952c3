//! Reads the join keys of a table, and writes them as conditions for the shards of another.

use std::collections::{BTreeMap, BTreeSet};

use super::edges::Edge;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::plan::probe::Probe;
use crate::sharding::refusal::Refusal;
use crate::sharding::select::scan::{Scan, alias, shards_by_set};
use crate::sharding::select::transfer::ALL_ROWS;
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table::{RoutedTable, identity, owners};
use crate::splice::{quoted, quoted_name};
use crate::value::is_null;
use crate::vindex::Destination;

/// The most SQL that one edge adds to a statement, over all shards.
pub const SQL_BYTES_MAX: usize = 4 << 20;

/// A row of a probe: see [`Probe`].
pub type Row = Vec<Vec<u8>>;

/// The rows that a probe has found.
pub struct Found<'a> {
    pub columns: Vec<&'a Column>,
    pub rows: Vec<&'a Row>,
}

pub fn shard_of(row: &Row) -> usize {
    row[0]
        .iter()
        .fold(0, |all, digit| all * 10 + usize::from(digit & 15))
}

/// The probe that reads the columns in each shard. `head` stands behind SELECT, and `limit` ends each shard's query.
pub fn question<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'a>,
    columns: &[&Column],
    (head, sort_key): (&str, &str),
    (limit, rows_max): (&[u8], Option<usize>),
) -> Probe {
    let values: Vec<_> = columns
        .iter()
        .map(|it| it.form.select(&quoted_name(&it.name)))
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
            // The aliases keep the names of ORDER BY for the table's columns.
            let list =
                format!("{head}_binary'{shard}' AS `vt shard`, {sort_key} AS `vt order`, {values}");
            scan.select(list.as_bytes(), *shard, limit, false)
        });
        let mut sql = branches.collect::<Vec<_>>().join(&b" UNION ALL "[..]);
        // A single query has its own LIMIT, and MySQL 8.0.26 takes no second one.
        if shards.len() > 1 {
            sql.extend(&end);
        }
        Part::new(set, table.keyspace.shards[shards[0]].schema.clone(), sql)
    });
    Probe::new(&table.name, columns, parts.collect())
}

/// None: there are more than `rows_max`. With `expects_many`, each shard sends equal rows once.
pub fn probe<'a>(
    statement: &Statement<'a>,
    table: &RoutedTable<'a>,
    columns: Vec<&'a Column>,
    rows_max: usize,
    expects_many: bool,
) -> Result<Option<Found<'a>>, Refusal> {
    let limit = format!(" LIMIT {}", rows_max + 1);
    let head = if expects_many { "DISTINCT " } else { "" };
    let probe = question(
        statement,
        table,
        &columns,
        (head, "x''"),
        (limit.as_bytes(), Some(rows_max + 1)),
    );
    let rows = statement
        .questions
        .probe(probe)?
        .filter(|it| it.len() <= rows_max);
    Ok(rows.map(|rows| Found {
        columns,
        rows: rows.iter().collect(),
    }))
}

/// Whether the column alone decides the shard of a row, and equal values are sure to lie together. Equal texts need not.
pub fn places_rows(table: &RoutedTable<'_>, column: &Column) -> bool {
    let primary = table
        .table
        .filter(|it| it.pinned.is_none())
        .and_then(|it| it.primary());
    let is_it =
        |columns: &[String]| matches!(columns, [only] if only.eq_ignore_ascii_case(&column.name));
    matches!(
        column.kind,
        ColumnKind::Integer { .. } | ColumnKind::Binary | ColumnKind::FixedBinary(_)
    ) && primary.is_some_and(|it| it.vindex.function().is_some() && is_it(&it.columns))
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
    [name, b" IN (", &values.join(&b","[..]), b")"].concat()
}

impl<'a> Found<'a> {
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

    /// Leaves the probed table only the keys that were found. Without a snapshot, a row that has appeared since would otherwise seem
    /// to lack its partners.
    pub fn restrict(&self, statement: &Statement<'_>, table: &mut RoutedTable<'_>) {
        if table.is_copied {
            return;
        }
        let shards = self.by_shard();
        table.shards.retain(|it| shards.contains_key(it));
        table.reduction.is_required = true;
        for (place, column) in self.columns.iter().enumerate() {
            let name = column_name(statement, table, column);
            for (shard, rows) in &shards {
                let values: BTreeSet<&[u8]> =
                    rows.iter().map(|it| &it[Probe::LEAD + place][..]).collect();
                let has_null = values.iter().any(|it| is_null(it));
                let mut condition = in_list(&name, values);
                if has_null {
                    condition.extend([b" OR ", &name[..], b" IS NULL"].concat());
                }
                table.reduction.add_own(*shard, condition);
            }
        }
    }

    /// Leaves the probed table exactly the rows that were found, by its primary key.
    pub fn restrict_by_key(
        &self,
        statement: &Statement<'_>,
        table: &mut RoutedTable<'_>,
        key: &[&Column],
    ) {
        self.restrict(statement, table);
        // For one column, that has done it.
        if key.len() == 1 {
            return;
        }
        let row = |values: Vec<&[u8]>| [b"(", &values.join(&b","[..])[..], b")"].concat();
        let names: Vec<_> = key
            .iter()
            .map(|it| column_name(statement, table, it))
            .collect();
        let names = row(names.iter().map(Vec::as_slice).collect());
        let places: Vec<usize> = key.iter().filter_map(|it| self.place(it)).collect();
        for (shard, rows) in self.by_shard() {
            let rows = rows
                .iter()
                .map(|found| row(places.iter().map(|it| &found[*it][..]).collect()));
            let rows: Vec<_> = rows.collect();
            table
                .reduction
                .add_own(shard, in_list(&names, rows.iter().map(Vec::as_slice)));
        }
    }

    /// Adds the keys of an edge to its target. Returns their number, or None if they are too many or were not read.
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
        let is_placed = places_rows(target, column);
        let copies = if is_placed { 1 } else { target.shards.len() };
        if values.len() > keys_max
            || values.iter().map(|it| it.len() + 1).sum::<usize>() * copies > SQL_BYTES_MAX
        {
            return None;
        }
        let mut by_shard: BTreeMap<usize, Vec<&[u8]>> = BTreeMap::new();
        for value in &values {
            let own = is_placed
                .then(|| shards_of(statement, target, column, value))
                .flatten();
            for shard in own.as_ref().unwrap_or(&target.shards) {
                by_shard.entry(*shard).or_default().push(value);
            }
        }
        if !target.is_copied {
            target.shards.retain(|it| by_shard.contains_key(it));
            // Otherwise any real shard would stand in, and might be read whole.
            target.reduction.is_required |= target.shards.is_empty();
        }
        let name = column_name(statement, target, column);
        for (shard, values) in by_shard {
            target.reduction.add_own(shard, in_list(&name, values));
        }
        Some(values.len())
    }
}

/// Where rows with this sharding key lie. None: that is not known.
fn shards_of(
    statement: &Statement<'_>,
    table: &RoutedTable<'_>,
    column: &Column,
    value: &[u8],
) -> Option<Vec<usize>> {
    let key = match column.kind {
        ColumnKind::Integer { .. } => Key::Integer(std::str::from_utf8(value).ok()?.parse().ok()?),
        kind => stored_literal(value, statement.options, kind),
    };
    let id = identity::id_of(table.table?.primary()?, &[key]).ok()?;
    Some(owners(table, Destination::One(id)))
}
