//! Enforces the unique keys and foreign keys whose rows may be in different shards.
//!
//! Such keys stay in the definition of every shard's table, so MySQL shows, alters and copies them like any other.
//! A write that MySQL would judge wrongly from one shard runs with `foreign_key_checks` off, and the planner then
//! does the work of all foreign keys that the write touches.

pub mod children;
pub mod duties;
pub mod new_rows;
pub mod parents;
pub mod related;
pub mod unique;
pub mod validation;
