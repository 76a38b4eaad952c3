//! The steps by which a write enforces the keys that span shards. `sharding::keys` plans them.

use super::moves::MovingRows;
use super::query::Query;
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::sequence::Sequence;

/// The values of a key as literals.
pub type KeyValues = Vec<Vec<u8>>;

/// A search for the values of a unique key in the shards of its table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueSearch {
    pub(crate) shards: Vec<Shard>,
    pub(crate) table: Vec<u8>,
    pub(crate) key: String,
    pub(crate) columns: Vec<Column>,
}

/// Fails a write if another shard has one of the unique values that it has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UniqueCheck {
    pub search: UniqueSearch,
    /// The stored values, each with the index of its shard.
    pub rows: Vec<(usize, KeyValues)>,
    /// For values that the server has computed: the queries that read them, each with the index of its shard.
    pub queries: Vec<(usize, Query)>,
    /// Whether the write is a REPLACE, an INSERT IGNORE or an upsert, for which a duplicate is no error.
    pub is_upsert: bool,
    /// A value that this transaction has deleted in another shard has moved, as its row would by an UPDATE.
    pub arrivals: MovingRows,
    /// Set if a sequence fills a column of the key.
    pub ids: Option<KeyIds>,
}

impl UniqueCheck {
    /// Whether the check is needed only if the INSERT has stored its generated ids late.
    pub fn is_for_late_ids(&self) -> bool {
        self.ids == Some(KeyIds::Generated)
    }
}

/// Where the ids in a key come from. A generated id that is stored soon needs no check, because a write of the same id
/// waits that long before it searches. So one of the two always finds the other's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyIds {
    /// From the client, in the column with this index in the key.
    Given(Sequence, usize),
    Generated,
}

/// The write of one row of a statement with IGNORE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippableRow {
    /// Without IGNORE, so that it fails as a whole.
    pub strict: Vec<u8>,
    /// For an UPDATE, the same with IGNORE, in case a value has to be adjusted.
    pub lenient: Option<Vec<u8>>,
}

impl SkippableRow {
    /// Keeps the lenient statement from being split into rows again.
    const MARK: &'static [u8] = b"/* one row */ ";

    pub(crate) fn new(strict: Vec<u8>, lenient: Option<&[u8]>) -> Self {
        let lenient = lenient.map(|it| [Self::MARK, it].concat());
        SkippableRow { strict, lenient }
    }

    pub(crate) fn is_lenient(sql: &[u8]) -> bool {
        sql.starts_with(Self::MARK)
    }
}

/// A write to the children of rows that a statement has deleted or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cascade {
    pub sql: Vec<u8>,
    /// Set if the statement has a LIMIT. It is then repeated until it finds no row.
    pub pages: Option<Box<ChildPages>>,
    /// For a cascade that copies new values: the parent table, and its row as MySQL's error 1761 shows them.
    pub copied_from: Option<(String, String)>,
}

/// Reads the keys of very many children shard by shard. Each repetition of a statement with a LIMIT would read the rows
/// of all earlier ones again, which InnoDB keeps until the commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildPages {
    pub(crate) shards: Vec<Shard>,
    pub(crate) table: Vec<u8>,
    /// The columns that identify a row, and those of them that decide its shard.
    pub(crate) identity: Vec<Column>,
    pub(crate) sharding: Vec<String>,
    /// The cascade's statement up to its WHERE, and its condition.
    pub(crate) change: Vec<u8>,
    pub(crate) filter: Vec<u8>,
}
