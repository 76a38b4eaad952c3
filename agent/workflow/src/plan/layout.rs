//! Computes from a keyspace's shards and vschema which shards hold a table's rows and its lookup entries.

use std::collections::BTreeMap;

use vt_planner::ddl::TableFacts;
use vt_proto::keyrange::KeyRange;
use vt_sql::{IgnoreCase, ddl::NameCase};
use vt_vschema::{CompiledKeyspace, CompiledTable, Keyspace, TableKind, TableVindex};

use super::flow::{Lookup, Sharding};
use super::key::Key;
use super::table::{Name, Table, full_type, is_integer, joined, quoted};

/// An unsharded keyspace is one shard with an empty vschema.
#[derive(Debug)]
pub struct Layout {
    pub keyspace: String,
    pub vschema: CompiledKeyspace,
    pub ranges: Vec<KeyRange>,
    /// The schema that currently holds the tables of each shard.
    pub schemas: Vec<String>,
    /// Whether this is the layout after resharding. Only there is an unsuitable vindex refused, not in the old one.
    pub is_new: bool,
    pub extent: Extent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Keyspace,
    /// The layout covers only some of the keyspace's shards, and no row's keyspace id changes. So lookup tables and
    /// sequences are copied like any other table.
    SomeShards,
}

#[derive(Clone)]
pub struct Placement {
    /// The table's name in each shard that gets some of its rows.
    pub tables: Vec<Name>,
    /// Chooses a row's shard. None: every table in `tables` has every row.
    pub sharding: Option<Sharding>,
    pub lookups: Vec<Lookup>,
}

/// Compiles a vschema. Tables that it does not name are pinned to the first shard, where routers expect them.
pub fn compile(document: &str, tables: &[String]) -> Result<CompiledKeyspace, String> {
    let document = match document {
        "" => r#"{"sharded": true}"#,
        document => document,
    };
    let mut document = Keyspace::parse(document)
        .map_err(|it| joined(it, "; "))?
        .document;
    for table in tables {
        let entry = document.tables.entry(table.clone());
        entry.or_insert_with(|| vt_vschema::Table {
            pinned: "00".to_owned(),
            ..Default::default()
        });
    }
    document.compile().map_err(|it| joined(it, "; "))
}

/// How these vschemas spell each table, by [`NameCase::key`]. A server that ignores case lists its tables in lower
/// case, and a table whose entry is not found would be copied to the first shard only.
pub fn spellings(documents: &[String], case: NameCase) -> Result<BTreeMap<String, String>, String> {
    let mut found = BTreeMap::new();
    for document in documents {
        for (name, entry) in compile(document, &[])?.tables() {
            let lookups = entry.owned_lookups().map(|it| it.1.table_name().to_owned());
            for name in lookups.chain([String::from_utf8_lossy(name).into_owned()]) {
                if let Some(other) = found
                    .insert(case.key(&name), name.clone())
                    .filter(|it| *it != name)
                {
                    return Err(format!(
                        "{other} and {name} are one table under lower_case_table_names; use one spelling in the present and the new vschema"
                    ));
                }
            }
        }
    }
    Ok(found)
}

pub fn facts(table: &Table) -> TableFacts {
    TableFacts {
        name: table.name.clone().into_bytes(),
        columns: table.columns.clone(),
        ..TableFacts::default()
    }
}

impl Layout {
    pub fn is_whole(&self) -> bool {
        self.extent == Extent::Keyspace
    }

    pub fn entry(&self, table: &str) -> &CompiledTable {
        let entry = self.vschema.table(table.as_bytes());
        entry.unwrap_or(CompiledTable::unlisted())
    }

    /// The table's name in each shard that gets some of its rows.
    fn homes(&self, table: &str) -> Vec<Name> {
        let pinned = self.entry(table).pinned.as_ref();
        let shards = self.ranges.iter().zip(&self.schemas);
        let homes =
            shards.filter(|(range, _)| pinned.is_none_or(|it| range.contains(it.as_bytes())));
        homes.map(|(_, schema)| Name::new(schema, table)).collect()
    }

    fn sharding(&self, vindex: TableVindex, table: &Table) -> Result<Sharding, String> {
        let name = &vindex.name;
        let function = vindex.vindex.function().ok_or_else(|| {
            format!(
                "the primary vindex {name} of {} is a lookup; use a function such as hash",
                table.name
            )
        })?;
        for (at, column) in vindex.columns.iter().enumerate() {
            let subject = format!("column {column} of {}", table.name);
            let column = table
                .column(column)
                .ok_or_else(|| format!("there is no {subject}"))?;
            if !is_integer(column) && !column.kind.is_string() {
                return Err(format!(
                    "{subject} is a {}; shard by an integer or a string",
                    column.definition
                ));
            }
            if self.is_new && self.is_whole() && function.is_stricter_than(at, &column.collation) {
                return Err(format!(
                    "{subject} ignores case, but vindex {name} does not, so every query would go to all shards; use text_xxhash"
                ));
            }
        }
        Ok(Sharding {
            vindex,
            facts: facts(table),
            ranges: self.ranges.clone(),
        })
    }

    fn lookup(&self, vindex: &TableVindex, owner: &Table) -> Result<Lookup, String> {
        let subject = format!("vindex {} of {}", vindex.name, owner.name);
        let lookup = vindex.vindex.lookup().filter(|it| {
            let is_own = it.keyspace().is_none_or(|it| it == self.keyspace);
            vindex.is_owned && is_own && !it.holds_numbers
        });
        let lookup = lookup.ok_or_else(|| {
            format!(
                "{subject} cannot be filled: after its primary vindex a table may have only vindexes that it owns, of type \
                 lookup or consistent_lookup (or their _unique forms), with their table in this keyspace"
            )
        })?;
        let values = Key::of(owner, "", &vindex.columns).ok_or_else(|| {
            format!("{subject} needs columns of an integer, DECIMAL, CHAR, VARCHAR or date type")
        })?;
        if !owner
            .indexes
            .iter()
            .any(|it| it.columns.first() == vindex.columns.first())
        {
            return Err(format!(
                "{subject} needs an index that begins with its first column; add one"
            ));
        }
        let mut from = values.clone();
        for (column, name) in from.columns.iter_mut().zip(&lookup.from) {
            column.name.clone_from(name);
        }
        if self.entry(lookup.table_name()).kind != TableKind::Ordinary {
            return Err(format!(
                "the table of {subject} must be sharded or pinned; remove its `type`"
            ));
        }
        // The lookup table's own vindex, applied to the corresponding columns of the owner table.
        let sharding = self.entry(lookup.table_name()).primary().map(|primary| {
            let columns = primary.columns.iter().map(|name| {
                let at = lookup.from.iter().position(|it| it.eq_ignore_case(name))?;
                vindex.columns.get(at).cloned()
            });
            let columns = columns.collect::<Option<_>>();
            let columns = columns.ok_or_else(|| {
                format!("the table of {subject} must be sharded by its `from` columns")
            })?;
            self.sharding(
                TableVindex {
                    columns,
                    ..primary.clone()
                },
                owner,
            )
        });
        Ok(Lookup {
            vindex: vindex.name.clone(),
            tables: self.homes(lookup.table_name()),
            sharding: sharding.transpose()?,
            values,
            from,
            to: lookup.to.clone(),
            is_unique: lookup.is_unique,
            ignores_nulls: lookup.ignore_nulls,
        })
    }

    /// Finds the shards for a table's rows. Fails with a message if the table's vschema entry is unsuitable.
    pub fn placement(&self, table: &Table) -> Result<Placement, String> {
        let (name, entry) = (&table.name, self.entry(&table.name));
        if self.is_whole()
            && matches!(
                entry.kind,
                TableKind::Sequence | TableKind::Reference { source: Some(_) }
            )
        {
            return Err(format!(
                "table {name} is a sequence or has a `source`, which cannot be sharded in place; remove that from its entry"
            ));
        }
        let primary = entry
            .primary()
            .filter(|_| entry.pinned.is_none() && entry.kind == TableKind::Ordinary);
        if primary.is_none() && !entry.vindexes.is_empty() && self.is_whole() {
            return Err(format!(
                "table {name} is pinned or a reference table; remove its vindexes"
            ));
        }
        let sharding = primary.map(|it| self.sharding(it.clone(), table));
        let lookups = entry.vindexes.iter().skip(1).filter(|_| self.is_whole());
        Ok(Placement {
            tables: self.homes(name),
            sharding: sharding.transpose()?,
            lookups: lookups
                .map(|it| self.lookup(it, table))
                .collect::<Result<_, _>>()?,
        })
    }

    /// Whether routers derive the rows of this table from those of one of `tables`.
    pub fn is_lookup_table(&self, table: &str, tables: &[String]) -> bool {
        let mut lookups = tables.iter().flat_map(|it| self.entry(it).owned_lookups());
        self.is_whole()
            && lookups.any(|(_, it)| {
                it.table_name() == table && it.keyspace().is_none_or(|it| it == self.keyspace)
            })
    }
}

/// The CREATE TABLE text of a lookup table, after its name. It uses the owner table's column types, because other types
/// could treat different values as equal.
pub fn lookup_definition(lookup: &Lookup, owner: &Table) -> String {
    let columns = lookup.from.columns.iter().map(|it| {
        let like = &owner.columns[it.position];
        format!("{} {} NOT NULL", quoted(&it.name), full_type(like))
    });
    let to = quoted(&lookup.to);
    let key = [
        Some(lookup.from.names()),
        (!lookup.is_unique).then(|| to.clone()),
    ];
    format!(
        "({}, {to} VARBINARY(128) NOT NULL, PRIMARY KEY ({})) ENGINE = InnoDB",
        joined(columns, ", "),
        joined(key.into_iter().flatten(), ", ")
    )
}
