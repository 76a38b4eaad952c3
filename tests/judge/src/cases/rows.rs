//! The statements that create and fill a case's table, with the same rows unsharded and sharded, and the rows of its
//! lookup vindexes.

use vt_sql::value::string;
use vt_vschema::{
    CompiledTable, TableKind,
    vindex::{Destination, KeyspaceId, Params, Value, Vindex},
};

use super::tables::Table;
use crate::world::TestKeyspace;

/// The unsharded keyspace with the tables of all lookup vindexes.
pub const LOOKUPS: &str = "lookups";

/// The values of vindex columns. Row n of every table has the nth value, so that tables sharing a lookup vindex agree.
const NUMBERS: [&str; 7] = ["1", "2", "3", "4", "5", "42", "12"];
const TEXTS: [&str; 7] = ["'1'", "'2'", "'abc'", "'bb'", "'5'", "'foo'", "'aa'"];

pub fn value(text: &str) -> Value<'_> {
    // Vitess prints a single byte such as 0x04 as a `_binary'...'` literal; read that byte as a number.
    if let Some([byte, b'\'']) = text.as_bytes().strip_prefix(b"_binary'") {
        return Value::Signed(i64::from(*byte));
    }
    text.parse().map_or(
        Value::Bytes(text.trim_matches('\'').as_bytes()),
        Value::Signed,
    )
}

fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

pub struct Maker<'a> {
    table: &'a Table,
    place: &'a TestKeyspace,
    pub described: Option<&'a CompiledTable>,
}

impl<'a> Maker<'a> {
    pub fn new(table: &'a Table, place: &'a TestKeyspace) -> Self {
        Maker {
            table,
            place,
            described: place
                .vschema
                .as_ref()
                .and_then(|it| it.table(table.name.as_bytes())),
        }
    }

    pub fn is_copied(&self) -> bool {
        self.described
            .is_some_and(|it| matches!(it.kind, TableKind::Reference { .. }))
    }

    fn cell(&self, row: usize, column: &str) -> &'static str {
        let index = self
            .table
            .columns
            .iter()
            .position(|it| it.0 == column)
            .unwrap_or_default();
        let mut vindexes = self
            .described
            .iter()
            .flat_map(|it| &it.vindexes)
            .enumerate();
        let at = match vindexes.find(|(_, it)| it.columns.iter().any(|it| it == column)) {
            // Use NULL for a secondary functional vindex, because a value would map the row to another shard.
            Some((1.., vindex)) if vindex.vindex.function().is_some() => return "NULL",
            Some(_) => row,
            None => (row + index / 3) % 5,
        };
        if self.table.columns[index].1.starts_with("VAR") {
            TEXTS[at]
        } else {
            NUMBERS[at]
        }
    }

    /// The keyspace id of a row; `None` if the row is in every shard.
    fn id(&self, row: usize) -> Option<KeyspaceId> {
        let described = self.described?;
        let Some(primary) = described.primary() else {
            return described.pinned.clone();
        };
        let keys: Vec<_> = primary
            .columns
            .iter()
            .map(|it| value(self.cell(row, it)))
            .collect();
        let mut tables = self.place.vschema.as_ref()?.tables().map(|it| it.1);
        let owner = tables.find(|it| {
            it.vindexes
                .iter()
                .any(|it| it.is_owned && it.name == primary.name)
        });
        let hash = Vindex::new("hash", &Params::new()).ok()?;
        let (function, keys) = match primary.vindex.function() {
            Some(function) => (function, keys),
            None => match owner {
                Some(owner) => (owner.primary()?.vindex.function()?, vec![value(TEXTS[row])]),
                None => (hash.function()?, keys),
            },
        };
        match function.map(&keys) {
            Destination::One(id) => Some(id),
            _ => None,
        }
    }

    fn definition(&self) -> String {
        let keys = self
            .described
            .and_then(|it| it.primary())
            .map(|it| &it.columns[..])
            .unwrap_or_default();
        let numbered = self
            .described
            .and_then(|it| it.auto_increment.as_ref())
            .map(|it| &it.column);
        let columns = self.table.columns.iter().map(|(name, kind)| {
            let default = if keys.contains(name) && numbered != Some(name) {
                " DEFAULT 1"
            } else {
                ""
            };
            format!("{} {kind}{default}", quoted(name))
        });
        let mut parts: Vec<String> = columns.collect();
        parts.push(
            if self.is_copied() {
                "`row` INT INVISIBLE DEFAULT 0 PRIMARY KEY"
            } else {
                "`row` INT INVISIBLE AUTO_INCREMENT PRIMARY KEY"
            }
            .to_owned(),
        );
        for vindex in self
            .described
            .iter()
            .flat_map(|it| &it.vindexes)
            .filter(|it| it.is_owned && it.vindex.lookup().is_some_and(|it| it.is_unique))
        {
            parts.push(format!("UNIQUE ({})", vindex.columns.join(", ")));
        }
        // The cases' index hints refer to keys named `a` and `b`.
        parts.join(", ") + ", KEY a (`row`), KEY b (`row`)"
    }

    /// The table's row numbers, ordered by shard, as a comma-separated list.
    pub fn order(&self) -> String {
        let mut rows: Vec<usize> = (0..NUMBERS.len()).collect();
        rows.sort_by_key(|row| self.id(*row).map(|id| self.place.owners(&id, &id.next())));
        rows.iter()
            .map(|it| (it + 1).to_string())
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// The statements that recreate the table, with or without rows.
    pub fn statements(&self, has_rows: bool) -> Vec<String> {
        let count = if has_rows { NUMBERS.len() } else { 0 };
        let names: Vec<_> = self.table.columns.iter().map(|it| quoted(&it.0)).collect();
        let shards = self
            .place
            .shards
            .iter()
            .enumerate()
            .map(|(at, it)| (Some(at), &it.schema));
        let mut all = Vec::new();
        for (shard, schema) in shards.chain([(None, &self.place.name)]) {
            let name = format!("`{schema}`.{}", self.table.quoted());
            all.push(format!("DROP TABLE IF EXISTS {name}"));
            all.push(format!("CREATE TABLE {name} ({})", self.definition()));
            let is_here = |row: &usize| {
                shard
                    .zip(self.id(*row))
                    .is_none_or(|(shard, id)| self.place.owners(&id, &id.next()) == [shard])
            };
            for row in (0..count).filter(is_here) {
                let cells: Vec<_> = self
                    .table
                    .columns
                    .iter()
                    .map(|it| self.cell(row, &it.0))
                    .collect();
                all.push(format!(
                    "INSERT INTO {name} (`row`, {}) VALUES ({}, {})",
                    names.join(", "),
                    row + 1,
                    cells.join(", ")
                ));
            }
            if let (None, Some(sequence)) = (
                shard,
                self.described.and_then(|it| it.auto_increment.as_ref()),
            ) {
                let column = &sequence.column;
                all.push(format!("CREATE TRIGGER {name} BEFORE INSERT ON {name} FOR EACH ROW SET NEW.{column} = IFNULL(NULLIF(NEW.{column}, 0), @number := @number + 1)"));
            }
        }
        all
    }

    /// The statements that refill the table's lookup vindexes, which other tables may have used.
    pub fn lookups(&self, has_rows: bool) -> Vec<String> {
        let mut all = Vec::new();
        let written = |value: Option<Value<'_>>| match value {
            Some(Value::Bytes(it)) => string("binary", it),
            Some(Value::Signed(it)) => it.to_string(),
            Some(Value::Unsigned(it)) => it.to_string(),
            _ => "NULL".to_owned(),
        };
        for vindex in self.described.iter().flat_map(|it| &it.vindexes) {
            let Some(lookup) = vindex.vindex.lookup() else {
                continue;
            };
            let name = format!("`{LOOKUPS}$`.`{}`", vindex.name);
            let columns: String = lookup
                .from
                .iter()
                .map(|it| format!("{it} VARCHAR(99), "))
                .collect();
            let key = lookup.from.join(", ") + if lookup.is_unique { "" } else { ", k" };
            all.push(format!(
                "CREATE TABLE IF NOT EXISTS {name} ({columns} k VARBINARY(99), PRIMARY KEY ({key}))"
            ));
            all.push(format!("DELETE FROM {name}"));
            let rows = (0..NUMBERS.len()).filter_map(|row| {
                let cells = vindex
                    .columns
                    .iter()
                    .map(|it| written(lookup.key(value(self.cell(row, it)))) + ", ");
                Some(format!(
                    "({}{})",
                    cells.collect::<String>(),
                    written(lookup.to_value(&self.id(row)?))
                ))
            });
            let rows: Vec<String> = rows.filter(|_| has_rows).collect();
            if !rows.is_empty() {
                all.push(format!("INSERT INTO {name} VALUES {}", rows.join(", ")));
            }
        }
        all
    }

    /// The keyspace id of the row that one of this table's lookup vindexes finds for a value.
    pub fn looked_up(&self, vindex: &str, wanted: &str) -> Option<KeyspaceId> {
        let column = &self
            .described?
            .vindexes
            .iter()
            .find(|it| it.name == vindex)?
            .columns[0];
        self.id((0..NUMBERS.len())
            .find(|row| self.cell(*row, column).trim_matches('\'') == wanted.trim_matches('\''))?)
    }
}
