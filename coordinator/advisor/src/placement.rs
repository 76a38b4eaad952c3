//! The ways to place one table, and the vschema that results from a placement for every table.

use std::collections::BTreeSet;

use vt_planner::sharding::{Column, ColumnKind};
use vt_vschema::{ColumnVindex, Keyspace, OWN_LOOKUP_SUFFIX, VindexDefinition};

use crate::schema::{Schema, Table, can_shard_by};

/// MySQL's limit for a table's name.
const NAME_LENGTH_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Placement {
    /// The whole table is in the first shard.
    Pinned,
    /// Every shard has a copy of the whole table.
    Reference,
    Sharded {
        column: usize,
        /// The columns that get a lookup vindex to speed up searches. Unique keys always get one.
        searched: BTreeSet<usize>,
    },
}

impl Placement {
    pub fn by(column: usize) -> Self {
        Self::Sharded {
            column,
            searched: BTreeSet::new(),
        }
    }

    pub fn describe(&self, table: &Table) -> String {
        let Self::Sharded { column, searched } = self else {
            let kind = if *self == Self::Pinned {
                "pinned"
            } else {
                "reference"
            };
            return kind.to_owned();
        };
        let lookups = lookups(table, *column, searched).into_iter();
        let lookups = lookups.map(|it| format!(", lookup for {}", it.names(table).join(" and ")));
        format!(
            "by {}{}",
            table.columns[*column].name,
            String::from_iter(lookups)
        )
    }
}

struct Lookup {
    columns: Vec<usize>,
    is_unique: bool,
}

impl Lookup {
    fn names(&self, table: &Table) -> Vec<String> {
        self.columns
            .iter()
            .map(|it| table.columns[*it].name.clone())
            .collect()
    }
}

fn lookups(table: &Table, key: usize, searched: &BTreeSet<usize>) -> Vec<Lookup> {
    let mut lookups: Vec<Lookup> = Vec::new();
    for index in table.indexes.iter().filter(|it| it.is_unique) {
        let columns: Option<Vec<usize>> =
            index.columns.iter().map(|it| table.position(it)).collect();
        let Some(columns) =
            columns.filter(|all| all.iter().all(|it| can_shard_by(&table.columns[*it])))
        else {
            continue;
        };
        let is_enforced = columns
            .iter()
            .any(|it| *it == key || table.columns[*it].is_numbered);
        let is_searched = columns.len() == 1 && searched.contains(&columns[0]);
        if (!is_enforced || is_searched) && lookups.iter().all(|it| it.columns != columns) {
            lookups.push(Lookup {
                columns,
                is_unique: true,
            });
        }
    }
    for column in searched {
        if lookups.iter().all(|it| it.columns[0] != *column) {
            lookups.push(Lookup {
                columns: vec![*column],
                is_unique: false,
            });
        }
    }
    lookups
}

/// Adds a hash vindex that maps equal values of the column to one shard, and returns the column's entry for it.
fn by_function(document: &mut Keyspace, column: &Column) -> ColumnVindex {
    let name = match column.kind {
        ColumnKind::Integer { .. } => "hash",
        _ if column.collation.is_empty() => "xxhash",
        // Also for a binary collation, because this one stays right if a migration changes the collation.
        _ => vt_vschema::vindex::TEXT_XXHASH,
    };
    let definition = VindexDefinition {
        type_name: name.to_owned(),
        ..Default::default()
    };
    document.vindexes.insert(name.to_owned(), definition);
    ColumnVindex {
        name: name.to_owned(),
        columns: vec![column.name.clone()],
    }
}

fn add_lookup(
    document: &mut Keyspace,
    schema: &Schema,
    table: &Table,
    lookup: &Lookup,
) -> ColumnVindex {
    let columns = lookup.names(table);
    let stem = format!("{}_by_{}", table.name, columns.join("_"));
    let stem = String::from_iter(
        stem.chars()
            .filter(|it| it.is_ascii_alphanumeric() || *it == '_')
            .take(NAME_LENGTH_MAX - 4 - OWN_LOOKUP_SUFFIX.len()),
    );
    let is_free = |name: &String| {
        !document.vindexes.contains_key(name)
            && schema
                .position(format!("{name}{OWN_LOOKUP_SUFFIX}").as_bytes())
                .is_none()
    };
    let mut names = std::iter::once(stem.clone()).chain((2..).map(|it| format!("{stem}_{it}")));
    let name = names.find(is_free).unwrap_or_default();
    // Routers hide a table with this suffix, and keep its definition in step with the owner's.
    let lookup_table = format!("{name}{OWN_LOOKUP_SUFFIX}");
    let mut params = vec![
        ("table", lookup_table.clone()),
        ("from", columns.join(",")),
        ("to", "keyspace_id".to_owned()),
    ];
    if lookup
        .columns
        .iter()
        .any(|it| table.columns[*it].is_nullable)
    {
        params.push(("ignore_nulls", "true".to_owned()));
    }
    let definition = VindexDefinition {
        type_name: if lookup.is_unique {
            "consistent_lookup_unique"
        } else {
            "consistent_lookup"
        }
        .to_owned(),
        params: params
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        owner: table.name.clone(),
    };
    document.vindexes.insert(name.clone(), definition);
    let own = vt_vschema::Table {
        column_vindexes: vec![by_function(document, &table.columns[lookup.columns[0]])],
        ..Default::default()
    };
    document.tables.insert(lookup_table, own);
    ColumnVindex { name, columns }
}

/// Builds a vschema with an entry for each of the given tables.
pub fn document<'a>(
    schema: &Schema,
    placements: impl Iterator<Item = (usize, &'a Placement)>,
) -> Keyspace {
    let mut document = Keyspace {
        sharded: true,
        ..Keyspace::default()
    };
    for (at, placement) in placements {
        let (table, mut entry) = (&schema.tables[at], vt_vschema::Table::default());
        match placement {
            Placement::Pinned => "00".clone_into(&mut entry.pinned),
            Placement::Reference => "reference".clone_into(&mut entry.type_name),
            Placement::Sharded { column, searched } => {
                entry
                    .column_vindexes
                    .push(by_function(&mut document, &table.columns[*column]));
                for lookup in lookups(table, *column, searched) {
                    entry
                        .column_vindexes
                        .push(add_lookup(&mut document, schema, table, &lookup));
                }
            }
        }
        document.tables.insert(table.name.clone(), entry);
    }
    document
}
