//! Reads and rewrites pieces of SQL without regard to shards.

pub mod clauses;
pub mod key_checks;
pub mod literal;
pub mod rename;
pub mod select_item;
