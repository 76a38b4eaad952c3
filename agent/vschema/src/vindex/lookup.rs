//! The definitions of lookup vindexes. Their tables are read and written by plans, not by this module.

use super::column::Column;
use super::id::KeyspaceId;
use super::params::ParamReader;
use super::value::Value;
use super::{VindexError, des};

/// A lookup vindex: a table that maps column values to keyspace ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    /// The lookup table as configured: `table` or `keyspace.table`.
    pub table: String,
    /// The lookup table's columns that hold the values. Reads use only the first; deletes use all of them.
    pub from: Vec<String>,
    /// The lookup table's column that gives the keyspace id: see [`Lookup::id`].
    pub to: String,
    pub is_unique: bool,
    /// Whether this is a `consistent_lookup`, whose rows are written in separate transactions around the owner row's.
    pub is_consistent: bool,
    /// Whether `from` holds a hash of the text instead of the text: see [`Lookup::key`].
    pub is_of_loose_text: bool,
    /// Whether `to` holds a number whose `hash` is the keyspace id, instead of the id itself.
    pub holds_numbers: bool,
    /// Whether rows with a NULL value get no row in the lookup table.
    pub ignore_nulls: bool,
    /// Whether several values are looked up with one statement.
    pub batch_lookup: bool,
    pub read_lock: ReadLock,
    /// Whether the table is maintained but not used for routing, because it is still being filled.
    pub write_only: bool,
    /// Whether to skip the check that a written row matches its row in the lookup table.
    pub no_verify: bool,
    /// Whether lookup rows are committed at once, independently of the transaction, and are never deleted.
    pub autocommit: bool,
    /// Whether lookup rows are committed at once even if their statement writes to several shards.
    pub multi_shard_autocommit: bool,
}

/// How a read in a write transaction locks the rows of the lookup table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadLock {
    #[default]
    Exclusive,
    Shared,
    None,
}

impl Lookup {
    /// Returns `None` if `type_name` is not a lookup vindex type.
    pub(super) fn new(
        type_name: &str,
        params: &mut ParamReader<'_>,
    ) -> Result<Option<Self>, VindexError> {
        let (kind, is_unique) = match type_name.strip_suffix("_unique") {
            Some(kind) => (kind, true),
            None => (type_name, false),
        };
        let (is_consistent, is_of_loose_text, holds_numbers) = match kind {
            "lookup" => (false, false, false),
            "consistent_lookup" => (true, false, false),
            "lookup_hash" => (false, false, true),
            "lookup_unicodeloosemd5_hash" => (false, true, true),
            _ => return Ok(None),
        };
        let table = params.need("table", "the lookup table, as in `keyspace.table`")?;
        let from = params.need(
            "from",
            "the lookup table's columns that hold the values, as in `a, b`",
        )?;
        let from: Vec<String> = from.split(',').map(|name| name.trim().to_owned()).collect();
        if from.iter().any(String::is_empty) {
            return Err(params.wrong("from", "names of columns, as in `a, b`"));
        }
        let read_lock = match params.get("read_lock") {
            None | Some("exclusive") => ReadLock::Exclusive,
            Some("shared") => ReadLock::Shared,
            Some("none") => ReadLock::None,
            Some(_) => return Err(params.wrong("read_lock", "`exclusive`, `shared` or `none`")),
        };
        Ok(Some(Lookup {
            table: table.to_owned(),
            from,
            to: params
                .need(
                    "to",
                    "the lookup table's column that holds the keyspace ids",
                )?
                .to_owned(),
            is_unique,
            is_consistent,
            is_of_loose_text,
            holds_numbers,
            ignore_nulls: params.flag("ignore_nulls")?,
            batch_lookup: params.flag("batch_lookup")?,
            read_lock,
            write_only: params.flag("write_only")?,
            no_verify: params.flag("no_verify")?,
            autocommit: !is_consistent && params.flag("autocommit")?,
            multi_shard_autocommit: !is_consistent && params.flag("multi_shard_autocommit")?,
        }))
    }

    /// The keyspace of the lookup table, if its name is qualified.
    pub fn keyspace(&self) -> Option<&str> {
        Some(self.table.split_once('.')?.0.trim_matches('`'))
    }

    /// The lookup table's name without its keyspace.
    pub fn table_name(&self) -> &str {
        let name = self.table.split_once('.').map_or(&*self.table, |it| it.1);
        name.trim_matches('`')
    }

    /// Converts a value to the form stored in the first `from` column. Returns `None` if that is impossible.
    pub fn key<'a>(&self, value: Value<'a>) -> Option<Value<'a>> {
        if !self.is_of_loose_text {
            return Some(value);
        }
        let id = Column::LooseMd5.id(value)?;
        let (head, _) = id.split_first_chunk()?;
        Some(Value::Unsigned(u64::from_be_bytes(*head)))
    }

    /// Converts a value of the `to` column to a keyspace id. Returns `None` if it is not valid as one.
    pub fn id(&self, to: Value<'_>) -> Option<KeyspaceId> {
        match to {
            Value::Null => None,
            _ if self.holds_numbers => Column::Hash.id(to),
            _ => Column::Binary.id(to),
        }
    }

    /// Converts a keyspace id to the value stored in the `to` column. Returns `None` if that is impossible.
    pub fn to_value<'a>(&self, id: &'a [u8]) -> Option<Value<'a>> {
        if !self.holds_numbers {
            return Some(Value::Bytes(id));
        }
        let id = id.try_into().ok()?;
        Some(Value::Unsigned(des::block(u64::from_be_bytes(id))))
    }

    pub(super) fn cost(&self) -> u32 {
        if self.is_unique { 10 } else { 20 }
    }
}
