//! Rows that change shards while a statement looks for them.
//!
//! Shards are searched one after the other. Below REPEATABLE READ no gap is locked, so a row can move from a shard that
//! the search has not reached into one that it has passed. So a transaction that moves rows raises a counter when it
//! commits, and a search is repeated if that counter has changed meanwhile.

use crate::sharding::catalog::Shard;

/// The rows of a table that leave or arrive in these shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovingRows {
    pub keyspace: String,
    pub table: Vec<u8>,
    /// One shard of each replica set.
    pub shards: Vec<Shard>,
}

impl MovingRows {
    pub(crate) fn new<'s>(
        (keyspace, table): (&str, &[u8]),
        shards: impl Iterator<Item = &'s Shard>,
    ) -> Self {
        let mut shards = Vec::from_iter(shards);
        shards.sort_by_key(|it| it.set);
        shards.dedup_by_key(|it| it.set);
        MovingRows {
            keyspace: keyspace.to_owned(),
            table: table.to_vec(),
            shards: shards.into_iter().cloned().collect(),
        }
    }
}
