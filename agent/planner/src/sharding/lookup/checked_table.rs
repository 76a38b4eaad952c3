//! A table in a check of lookups or of copies, and the SQL to read it in pages with exact values.

use vt_sql::{
    IgnoreCase,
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
    /// The key ranges of the table's shards. Empty if it is not sharded.
    pub ranges: Vec<String>,
}

/// A row of the owner table or of the lookup table.
#[derive(Debug, Clone, Default)]
pub struct CheckedRow {
    pub(super) key: Entry,
    /// The row's values in the vindex's columns.
    pub(super) values: Entry,
    /// The vindex values, formatted for messages.
    pub shown: String,
    /// The keyspace id of an owner row, or the one that a lookup entry points to.
    pub(super) id: Option<KeyspaceId>,
    /// One digit for each row that this one was compared with: 1 if MySQL considers their values equal.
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

impl CheckedTable {
    /// A value for people.
    pub fn shown(value: &Value<'_>) -> String {
        match value.payload().map(|it| (it, std::str::from_utf8(it))) {
            Some((_, Ok(text))) if !text.contains(char::is_control) => text.to_owned(),
            Some((bytes, _)) => format!("0x{}", hex(bytes)),
            None => value.literal(),
        }
    }

    pub fn path(&self) -> String {
        text(&qualified(&self.keyspace, self.name.as_bytes()))
    }

    /// The table's name qualified with each shard. The router uses no lookup for a statement that names one shard.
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
                .find(|it| it.name.to_lower_name() == name.to_lower_name());
            column.cloned().ok_or_else(|| {
                Refusal::Definition(format!("table {} has no column {name}", self.name))
            })
        };
        names.iter().map(find).collect()
    }

    /// The key's columns. An ENUM is read as its member number, because it sorts by that, and pages must start at one.
    pub fn key_columns(&self) -> Result<Vec<Column>, Refusal> {
        let mut columns = self.find(&self.key)?;
        for column in columns.iter_mut().filter(|it| it.kind == ColumnKind::Named) {
            column.form = Form::Unsigned;
        }
        Ok(columns)
    }

    /// The condition for the rows after this key. MySQL would use no index for `(a, b) > (1, 2)`.
    pub fn after(&self, key: &[impl AsRef<[u8]>]) -> String {
        let parts = self.key.iter().zip(key).rev();
        parts.fold("FALSE".to_owned(), |rest, (column, value)| {
            let (column, value) = (name(column), text(value.as_ref()));
            format!("({column} > {value} OR {column} = {value} AND {rest})")
        })
    }
}
