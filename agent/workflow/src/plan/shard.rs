//! The flows that divide an unsharded keyspace among its shards and gather it again, and the checks of a vschema against
//! the tables.

use vt_planner::catalogue::{TableFacts, check_entry, unenforced_keys};
use vt_planner::sharding::{ColumnKind, Keys, UniqueKey};
use vt_planner::vindex::Reads;
use vt_planner::vschema::{CompiledKeyspace, CompiledTable, Keyspace, TableKind, TableVindex};
use vt_proto::keyrange::KeyRange;

use super::flow::{Flow, Lookup, Sharding};
use super::key::Key;
use super::table::{Name, Table, is_integer, joined, quoted};

/// The routers' counters for AUTO_INCREMENT, in the last shard.
pub const COUNTER_TABLE: &str = "_vitrail_sequences";

#[derive(Debug)]
pub struct Layout {
    pub keyspace: String,
    pub vschema: CompiledKeyspace,
    pub ranges: Vec<KeyRange>,
}

/// The vschema, in which the tables that it does not name are pinned to the first shard, where routers expect them.
pub fn compile(document: &str, tables: &[String]) -> Result<CompiledKeyspace, String> {
    let mut document = Keyspace::parse(document)
        .map_err(|it| joined(it, "; "))?
        .document;
    for table in tables {
        let entry = document.tables.entry(table.clone());
        entry.or_insert_with(|| vt_planner::vschema::Table {
            pinned: "00".to_owned(),
            ..Default::default()
        });
    }
    document.compile().map_err(|it| joined(it, "; "))
}

fn facts(table: &Table) -> TableFacts {
    TableFacts {
        name: table.name.clone().into_bytes(),
        columns: table.columns.clone(),
        ..TableFacts::default()
    }
}

impl Layout {
    pub fn entry(&self, table: &str) -> &CompiledTable {
        let entry = self.vschema.table(table.as_bytes());
        entry.unwrap_or(CompiledTable::unlisted())
    }

    /// The table in each shard that gets rows of it.
    fn homes(&self, table: &str, schemas: &[String]) -> Vec<Name> {
        let pinned = self.entry(table).pinned.as_ref();
        let shards = self.ranges.iter().zip(schemas);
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
            let is_text = matches!(column.kind, ColumnKind::Text | ColumnKind::FixedText);
            if is_text && column.collation.ends_with("_ci") && function.reads(at) == Reads::Bytes {
                return Err(format!(
                    "{subject} ignores case, but vindex {name} does not, so queries would miss rows; use unicode_loose_xxhash"
                ));
            }
        }
        Ok(Sharding {
            vindex,
            facts: facts(table),
            ranges: self.ranges.clone(),
        })
    }

    fn lookup(
        &self,
        vindex: &TableVindex,
        owner: &Table,
        schemas: &[String],
    ) -> Result<Lookup, String> {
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
        // The lookup table's own vindex, over the owner's columns that have the same values.
        let sharding = self.entry(lookup.table_name()).primary().map(|primary| {
            let columns = primary.columns.iter().map(|name| {
                let at = lookup
                    .from
                    .iter()
                    .position(|it| it.eq_ignore_ascii_case(name))?;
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
            tables: self.homes(lookup.table_name(), schemas),
            sharding: sharding.transpose()?,
            values,
            from,
            to: lookup.to.clone(),
            is_unique: lookup.is_unique,
            ignores_nulls: lookup.ignore_nulls,
        })
    }

    /// From the unsharded table to its shards. Fails with what is wrong with the table's entry.
    pub fn forward(&self, table: &Table, old: &str, shards: &[String]) -> Result<Flow, String> {
        let (name, entry) = (&table.name, self.entry(&table.name));
        if matches!(
            entry.kind,
            TableKind::Sequence | TableKind::Reference { source: Some(_) }
        ) {
            return Err(format!(
                "table {name} is a sequence or has a `source`, which cannot be sharded in place; remove that from its entry"
            ));
        }
        if entry.auto_increment.is_some() {
            return Err(format!(
                "the entry of {name} names a sequence; remove `auto_increment`, because the column's own counter continues over all shards"
            ));
        }
        check_entry(&self.vschema, &facts(table), None, entry)?;
        let key = Key::candidates(table)
            .next()
            .ok_or_else(|| Key::missing(name))?;
        let mut flow = Flow::new((table, key.clone()), (table, key), |it| Some(it.to_owned()));
        flow.sources = vec![Name::new(old, name)];
        flow.targets = self.homes(name, shards);
        let primary = entry
            .primary()
            .filter(|_| entry.pinned.is_none() && entry.kind == TableKind::Ordinary);
        flow.sharding = primary
            .map(|it| self.sharding(it.clone(), table))
            .transpose()?;
        if flow.sharding.is_none() && !entry.vindexes.is_empty() {
            return Err(format!(
                "table {name} is pinned or a reference table; remove its vindexes"
            ));
        }
        let lookups = entry
            .vindexes
            .iter()
            .skip(1)
            .map(|it| self.lookup(it, table, shards));
        flow.lookups = lookups.collect::<Result<_, _>>()?;
        Ok(flow)
    }

    /// A warning for each unique key that shards cannot enforce.
    pub fn warnings(&self, table: &Table) -> Vec<String> {
        let unique = table
            .indexes
            .iter()
            .filter(|it| it.is_unique)
            .map(|it| UniqueKey {
                name: it.name.clone(),
                columns: it.columns.clone(),
                // Leaves out the advice for empty tables.
                is_plain: false,
            });
        let keys = Keys {
            unique: unique.collect(),
            is_referenced: false,
        };
        let warnings = unenforced_keys(&facts(table), self.entry(&table.name), &keys).into_iter();
        warnings
            .map(|it| format!("{it}; a unique lookup vindex would enforce it"))
            .collect()
    }
}

/// From the shards back to the unsharded table. Routers keep the lookup tables current meanwhile.
pub fn reversed(mut flow: Flow) -> Flow {
    std::mem::swap(&mut flow.sources, &mut flow.targets);
    if flow.sharding.take().is_none() {
        // All copies of a reference table are equal.
        flow.sources.truncate(1);
    }
    flow.lookups.clear();
    flow
}

/// What follows the name in the CREATE TABLE of a lookup table. With other types than its owner's, it could treat
/// different values as equal.
pub fn lookup_definition(lookup: &Lookup, owner: &Table) -> String {
    let columns = lookup.from.columns.iter().map(|it| {
        let like = &owner.columns[it.position];
        let collate = if like.collation.is_empty() {
            ""
        } else {
            " COLLATE "
        };
        format!(
            "{} {}{collate}{} NOT NULL",
            quoted(&it.name),
            like.definition,
            like.collation
        )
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::table::tests::table;

    fn forward(entry: &str) -> Result<Flow, String> {
        let document = format!(
            r#"{{"sharded": true, "tables": {{{entry}}}, "vindexes": {{"hash": {{"type": "hash"}}, "xxhash": {{"type": "xxhash"}},
                "mail": {{"type": "lookup_unique", "owner": "t", "params": {{"table": "l", "from": "m", "to": "id"}}}}}}}}"#
        );
        let layout = Layout {
            keyspace: "s".to_owned(),
            vschema: compile(&document, &["t".to_owned()])?,
            ranges: KeyRange::split(2),
        };
        let table = table(
            &["id int", "mail varchar(9) utf8mb4_0900_ai_ci", "day date"],
            &["id", "mail"],
        );
        layout.forward(&table, "s", &["a".to_owned(), "b".to_owned()])
    }

    fn by(pairs: &[(&str, &str)]) -> String {
        let each = pairs
            .iter()
            .map(|(column, name)| format!(r#"{{"column": "{column}", "name": "{name}"}}"#));
        format!(r#""t": {{"column_vindexes": [{}]}}"#, joined(each, ","))
    }

    #[test]
    fn each_kind_of_table_goes_to_its_shards_and_comes_back_once() {
        let schemas = |names: &[Name]| joined(names.iter().map(|it| &it.schema), "");
        for (entry, there, back) in [
            ("", "a", "a"),
            (r#""t": {"pinned": "c0"}"#, "b", "b"),
            (r#""t": {"type": "reference"}"#, "ab", "a"),
            (&by(&[("id", "hash"), ("mail", "mail")]), "ab", "ab"),
        ] {
            let flow = forward(entry).unwrap();
            assert_eq!(schemas(&flow.targets), there);
            assert_eq!(schemas(&reversed(flow).sources), back);
        }
        let sharding = forward(&by(&[("id", "hash")])).unwrap().sharding.unwrap();
        let shards = ["1", "4"].map(|id| sharding.place(&[Some(id)]).map(|it| it.1));
        assert_eq!(shards, [Some(0), Some(1)]);
        assert_eq!(sharding.place(&[None::<&str>]), None);
    }

    #[test]
    fn entries_that_would_hide_rows_are_refused() {
        for (entry, words) in [
            (by(&[("mail", "xxhash")]), "ignores case"),
            (by(&[("gone", "hash")]), "gone"),
            (by(&[("day", "xxhash")]), "day"),
            (by(&[("id", "hash"), ("id", "xxhash")]), "cannot be filled"),
            (by(&[("id", "hash"), ("day", "mail")]), "needs an index"),
        ] {
            let problem = forward(&entry).unwrap_err();
            assert!(problem.contains(words), "{problem}");
        }
    }
}
