//! The counters of rows that have changed shards. Each replica set has them, for the rows that have left or arrived there.
//!
//! A transaction raises a counter just before it commits, and so keeps it locked only while it does. A locking read of a
//! table's counters therefore waits for the commits under way, and for nothing else.

use crate::atomic_commit::SCHEMA;

pub const ROW_MOVES: &str = "row_moves";
/// A table has this many counters, so that as many of its moves can commit together.
const SLOTS: u32 = 8;

/// A table's counters. Two tables with the same number only make each other's statements run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MoveCounter(u32);

impl MoveCounter {
    #[must_use]
    pub fn of(keyspace: &str, table: &[u8]) -> Self {
        Self(crc32fast::hash(
            &[keyspace.as_bytes(), b".", table].concat(),
        ))
    }

    #[must_use]
    pub fn create_table() -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {SCHEMA}.{ROW_MOVES} (table_number INT UNSIGNED NOT NULL, slot TINYINT NOT NULL, \
             moves BIGINT UNSIGNED NOT NULL, PRIMARY KEY (table_number, slot)) ENGINE = InnoDB"
        )
    }

    /// The write that counts a move. `session` is any number that differs between sessions.
    #[must_use]
    pub fn raise(self, session: u32) -> String {
        let (number, slot) = (self.0, session % SLOTS);
        format!(
            "INSERT INTO {SCHEMA}.{ROW_MOVES} VALUES ({number}, {slot}, 1) ON DUPLICATE KEY UPDATE moves = moves + 1"
        )
    }

    #[must_use]
    pub fn read(self) -> String {
        let number = self.0;
        format!(
            "SELECT SUM(moves) FROM {SCHEMA}.{ROW_MOVES} WHERE table_number = {number} FOR SHARE"
        )
    }
}
