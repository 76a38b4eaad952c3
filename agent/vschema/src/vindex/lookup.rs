//! The definitions of lookup vindexes. Their tables are read and written by plans, not by this module.

use super::column::Column;
use super::id::KeyspaceId;
use super::params::ParamReader;
use super::value::Value;
use super::{VindexError, des};

/// A table whose rows say where the rows with a value lie.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    /// As it is given: with its keyspace and a dot before it, or without.
    pub table: String,
    /// The columns with the values. Reads use the first one alone; deletes all of them.
    pub from: Vec<String>,
    /// The column that says where the row lies: see [`Lookup::id`].
    pub to: String,
    pub is_unique: bool,
    /// Its rows are written in transactions of their own, before and after the row's: see `consistent_lookup`.
    pub is_consistent: bool,
    /// `from` holds a number made of the text: see [`Lookup::key`].
    pub is_of_loose_text: bool,
    /// `to` holds the number whose `hash` the id is.
    pub holds_numbers: bool,
    /// Rows whose value is NULL have no row here.
    pub ignore_nulls: bool,
    /// Several values are looked up by one statement.
    pub batch_lookup: bool,
    pub read_lock: ReadLock,
    /// Kept up, and not used to find rows: it is being filled.
    pub write_only: bool,
    /// That a row which is written agrees with its row here is taken for granted.
    pub no_verify: bool,
    /// Its rows are written at once, whatever becomes of the transaction, and are never deleted.
    pub autocommit: bool,
    /// The same, where it is a statement for several shards.
    pub multi_shard_autocommit: bool,
}

/// How a read in a transaction that writes locks the rows of the lookup table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ReadLock {
    #[default]
    Exclusive,
    Shared,
    None,
}

impl Lookup {
    /// `None`: there is no such type.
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

    /// That of its table, if it is given.
    pub fn keyspace(&self) -> Option<&str> {
        Some(self.table.split_once('.')?.0.trim_matches('`'))
    }

    /// Without its keyspace.
    pub fn table_name(&self) -> &str {
        let name = self.table.split_once('.').map_or(&*self.table, |it| it.1);
        name.trim_matches('`')
    }

    /// What the first column of `from` holds for a value. `None`: it can hold none for it.
    pub fn key<'a>(&self, value: Value<'a>) -> Option<Value<'a>> {
        if !self.is_of_loose_text {
            return Some(value);
        }
        let id = Column::LooseMd5.id(value)?;
        let (head, _) = id.split_first_chunk()?;
        Some(Value::Unsigned(u64::from_be_bytes(*head)))
    }

    /// The id that a value of `to` stands for. `None`: it stands for none.
    pub fn id(&self, to: Value<'_>) -> Option<KeyspaceId> {
        match to {
            Value::Null => None,
            _ if self.holds_numbers => Column::Hash.id(to),
            _ => Column::Binary.id(to),
        }
    }

    /// What `to` has to hold for an id. `None`: it cannot hold this one.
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
