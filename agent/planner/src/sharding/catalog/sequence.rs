//! Where the ids of an AUTO_INCREMENT column come from.

use std::ops::RangeInclusive;

/// The table of AUTO_INCREMENT counters, in the last shard. Each set of shards has its own, so it is never copied.
pub const COUNTER_TABLE: &str = "_vitrail_sequences";
pub const COUNTER_COLUMNS: &str = "(name VARBINARY(256) PRIMARY KEY, next_id BIGINT UNSIGNED NOT NULL, leased_until DATETIME(6)) ENGINE = InnoDB";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sequence {
    pub keyspace: String,
    pub table: Vec<u8>,
    pub kind: SequenceKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SequenceKind {
    /// `table` is a sequence table, as in Vitess.
    Explicit,
    /// `table` has an AUTO_INCREMENT column, and the router keeps its counter.
    Automatic,
}

/// The session's `auto_increment_increment` and `auto_increment_offset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdSpacing {
    pub increment: u64,
    pub offset: u64,
}

impl IdSpacing {
    pub const NONE: IdSpacing = IdSpacing {
        increment: 1,
        offset: 1,
    };

    /// The smallest id at or above `number` that fits the increment and the offset.
    pub fn first_from(self, number: u64) -> u64 {
        let increment = self.increment.max(1);
        // A server ignores an offset above the increment.
        let offset = if self.offset > increment {
            1
        } else {
            self.offset
        };
        number.saturating_add((offset + increment - number % increment) % increment)
    }
}

/// The ids that a sequence gave an INSERT's rows. LAST_INSERT_ID() is the first one whose row is inserted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewIds {
    pub ids: RangeInclusive<u64>,
    pub table: Vec<u8>,
    pub column: String,
    /// Whether the INSERT has IGNORE or ON DUPLICATE KEY UPDATE.
    pub may_skip_rows: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_auto_increment_increment_and_offset() {
        for (increment, offset, from, expected) in [
            (1, 1, 7, 7),
            (10, 5, 1, 5),
            (10, 5, 5, 5),
            (10, 5, 6, 15),
            (2, 9, 4, 5),
            (3, 3, 1, 3),
        ] {
            assert_eq!(IdSpacing { increment, offset }.first_from(from), expected);
        }
    }
}
