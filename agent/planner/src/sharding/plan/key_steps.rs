//! The steps by which a write enforces the keys that span shards. `sharding::keys` plans them.

use super::query::Query;
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::column::Column;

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
}

/// A write to the children of rows that a statement has deleted or changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cascade {
    pub sql: Vec<u8>,
    /// The statement's LIMIT, if it has one. It is then repeated until it finds no row.
    pub limit: Option<u64>,
}
