//! Plans the statements of sharded keyspaces: where each runs, and with which text. `vt_sql` reads the text, and
//! `vt_vschema` maps rows to keyspace ids.
//!
//! The crate is pure: no I/O, clock, randomness or caches.
//!
//! - [`sharding`] plans a statement over shards, or refuses it.
//! - [`ddl`] checks statements that define tables, and vschema entries.
//! - [`metadata`] answers SHOW and `information_schema` for a keyspace.
//! - [`vitess`] parses Vitess's own statements, targets and directives.
//! - [`load_data`] reads the rows of LOAD DATA.

pub mod ddl;
mod directive;
pub mod load_data;
pub mod metadata;
mod rows;
pub mod sharding;
mod target;
#[cfg(test)]
mod tests;
pub mod vitess;
