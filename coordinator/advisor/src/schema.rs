//! The tables of a keyspace: their definitions, their sizes, and how the values of their columns are spread.

use std::collections::BTreeMap;

use vt_planner::ddl::{Programs, TableFacts};
use vt_planner::sharding::{Column, ColumnKind, ForeignKey, Keys};
use vt_sql::IgnoreCase;

#[derive(Debug, Clone, Default)]
pub struct Schema {
    pub keyspace: String,
    pub tables: Vec<Table>,
    /// The views, triggers, routines and events, and the foreign keys of all tables.
    pub programs: Programs,
    /// The routines that a suggestion may disable, so that the tables that they use can be sharded.
    pub dispensable_routines: Vec<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Table {
    pub name: String,
    pub bytes: u64,
    pub columns: Vec<Column>,
    pub indexes: Vec<Index>,
    /// The distribution of each column's values, by lower-case column name. Empty for an empty table.
    pub spreads: BTreeMap<String, Spread>,
}

#[derive(Debug, Clone, Default)]
pub struct Index {
    pub name: String,
    pub is_unique: bool,
    /// The column names in lower case. A column prefix or an expression has an empty name.
    pub columns: Vec<String>,
}

/// The distribution of a column's values in a sample of rows.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Spread {
    /// The share of the rows that have the most frequent value.
    pub largest: f64,
    /// The number of distinct values divided by the number of rows.
    pub distinct: f64,
    pub has_null: bool,
}

impl Spread {
    /// Computes the distribution from hashes of the values. None: there are no rows.
    pub fn of(values: impl IntoIterator<Item = Option<u64>>) -> Option<Self> {
        let mut counts: BTreeMap<Option<u64>, f64> = BTreeMap::new();
        for value in values {
            *counts.entry(value).or_default() += 1.0;
        }
        let rows: f64 = counts.values().sum();
        Some(Self {
            largest: counts.values().copied().reduce(f64::max)? / rows,
            distinct: counts.len() as f64 / rows,
            has_null: counts.contains_key(&None),
        })
    }
}

/// Whether a vindex can read the column, and a workflow can fill a lookup for it.
pub fn can_shard_by(column: &Column) -> bool {
    let is_short = ["char", "varchar", "binary", "varbinary"]
        .iter()
        .any(|it| column.definition.starts_with(it));
    !column.is_generated && (is_short || matches!(column.kind, ColumnKind::Integer { .. }))
}

impl Schema {
    pub fn position(&self, table: &[u8]) -> Option<usize> {
        self.tables
            .iter()
            .position(|it| it.name.as_bytes() == table)
    }

    pub(crate) fn foreign_keys<'a>(
        &'a self,
        table: &'a Table,
    ) -> impl Iterator<Item = &'a ForeignKey> {
        self.programs
            .foreign_keys
            .iter()
            .filter(|it| it.child == table.name)
    }

    pub(crate) fn keys(&self, table: &Table) -> Keys {
        let unique = table.indexes.iter().filter(|it| it.is_unique);
        let parts = unique.flat_map(|index| {
            index
                .columns
                .iter()
                .map(|it| (index.name.clone(), it.clone()))
        });
        let referencing = self
            .programs
            .foreign_keys
            .iter()
            .filter(|it| it.parent == table.name);
        Keys {
            foreign: self.foreign_keys(table).cloned().collect(),
            referencing: referencing.cloned().collect(),
            ..Keys::of_rows(parts)
        }
    }
}

impl Table {
    pub fn position(&self, column: &str) -> Option<usize> {
        let name = column.to_lower_name();
        self.columns
            .iter()
            .position(|it| it.name.to_lower_name() == name)
    }

    pub(crate) fn spread(&self, column: &str) -> Spread {
        self.spreads
            .get(&column.to_lower_name())
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn facts(&self) -> TableFacts {
        TableFacts {
            name: self.name.clone().into_bytes(),
            columns: self.columns.clone(),
            ..TableFacts::default()
        }
    }

    /// Whether the table has a unique NOT NULL key, by which a workflow can identify its rows.
    pub(crate) fn has_key(&self) -> bool {
        let is_set = |name: &String| {
            self.position(name)
                .is_some_and(|at| !self.columns[at].is_nullable)
        };
        self.indexes
            .iter()
            .any(|it| it.is_unique && it.columns.iter().all(is_set))
    }
}
