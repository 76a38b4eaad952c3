//! Plans the statements of sharded keyspaces: where each runs, and with which text. `vt_sql` reads the text, and
//! `vt_vschema` maps rows to keyspace ids.
//!
//! The crate is pure: no I/O, clock, randomness or caches.
//!
//! - [`sharding`] plans a statement over shards, or refuses it.
//! - [`catalogue`] handles statements that show or define schemas and tables.
//! - [`vitess`] parses Vitess's own statements, targets and directives.
//! - [`load_data`] reads the rows of LOAD DATA.

pub mod catalogue;
pub mod load_data;
mod rows;
pub mod sharding;
mod target;
pub mod vitess;
