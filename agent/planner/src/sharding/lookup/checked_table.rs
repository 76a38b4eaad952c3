//! One of the two tables of a lookup's check: how a client of a router reads it in pages, and with exact values.

use vt_sql::{
    splice::{qualified, quoted},
    value::{Form, Value, hex},
};
use vt_vschema::vindex::KeyspaceId;

use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::plan::entries::Entry;
use crate::sharding::refusal::Refusal;

#[derive(Debug, Clone)]
pub struct CheckedTable {
    pub keyspace: String,
    pub name: String,
    pub columns: Vec<Column>,
    /// A unique key without NULLs, in the order of its index.
    pub key: Vec<String>,
    /// The key ranges of its shards. Empty: it is not sharded.
    pub ranges: Vec<String>,
}

/// A row of the owner, or an entry of the lookup.
#[derive(Debug, Clone, Default)]
pub struct CheckedRow {
    pub(super) key: Entry,
    /// In the columns of the vindex.
    pub(super) values: Entry,
    /// Those values, for people.
    pub shown: String,
    /// Where a row is, or where an entry points.
    pub(super) id: Option<KeyspaceId>,
    /// A digit for each row that was asked about: 1 if the server takes their values for equal.
    pub(super) equals: Vec<u8>,
}

pub(super) fn text(sql: &[u8]) -> String {
    String::from_utf8_lossy(sql).into_owned()
}

pub(super) fn name(name: &str) -> String {
    text(&quoted(name.as_bytes()))
}

pub(super) fn list(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|it| name(it))).join(", ")
}

pub(super) fn shown(value: &Value<'_>) -> String {
    match value.payload().map(|it| (it, std::str::from_utf8(it))) {
        Some((_, Ok(text))) if !text.contains(char::is_control) => text.to_owned(),
        Some((bytes, _)) => format!("0x{}", hex(bytes)),
        None => value.literal(),
    }
}

impl CheckedTable {
    pub fn path(&self) -> String {
        text(&qualified(&self.keyspace, self.name.as_bytes()))
    }

    /// Its name in each shard. A router uses no lookup for a statement that names one shard.
    pub fn shards(&self) -> Vec<String> {
        let path = |range| {
            text(&qualified(
                &format!("{}[{range}]", self.keyspace),
                self.name.as_bytes(),
            ))
        };
        match self.ranges.len() {
            0 | 1 => vec![self.path()],
            _ => self.ranges.iter().map(path).collect(),
        }
    }

    pub(super) fn find(&self, names: &[String]) -> Result<Vec<Column>, Refusal> {
        let find = |name: &String| {
            let column = self
                .columns
                .iter()
                .find(|it| it.name.to_lowercase() == name.to_lowercase());
            column.cloned().ok_or_else(|| {
                Refusal::Definition(format!("table {} has no column {name}", self.name))
            })
        };
        names.iter().map(find).collect()
    }

    /// An ENUM sorts by the numbers of its members, so a page has to begin at one of those.
    pub(super) fn key_columns(&self) -> Result<Vec<Column>, Refusal> {
        let mut columns = self.find(&self.key)?;
        for column in columns.iter_mut().filter(|it| it.kind == ColumnKind::Named) {
            column.form = Form::Unsigned;
        }
        Ok(columns)
    }

    /// The condition for the rows behind this one. MySQL would use no index for `(a, b) > (1, 2)`.
    pub(super) fn after(&self, row: &CheckedRow) -> String {
        let parts = self.key.iter().zip(&row.key).rev();
        parts.fold("FALSE".to_owned(), |rest, (column, value)| {
            let (column, value) = (name(column), text(value));
            format!("({column} > {value} OR {column} = {value} AND {rest})")
        })
    }
}
