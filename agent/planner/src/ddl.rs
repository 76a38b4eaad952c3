//! Checks DDL and vschema entries of a sharded keyspace, and writes each shard's statement.

mod barred;
mod changes;
mod check;
mod collations;
mod definition;
mod entry_changes;
mod foreign;
mod functions;
mod late_checks;
mod lookup_table;
mod partitions;
mod program_uses;
mod programs;
mod proof;
mod reference;
mod routed;
mod trial;
mod unique;

pub use barred::Barred;
pub use changes::{Cascade, Changes, Verb, assigned_by_trigger_body};
pub use check::{TableFacts, check_entry, check_statement, newly_numbered, unenforceable_keys};
pub use definition::Definition;
pub use foreign::{check_foreign_key_mode, is_placed_by_router};
pub use functions::{called_functions, functions_of_session};
pub use lookup_table::{altered_lookup_table, lookup_table};
pub use partitions::UnplacedRows;
pub use program_uses::Uses;
pub use programs::{Program, Programs, Reach};
pub use proof::Proof;
pub use reference::check_reference_copies;
pub use routed::{RoutedCall, routed_write_problem};
pub use trial::{TRIAL_TABLE, Trial};
pub use unique::{KeyValue, NOT_CHECKED, UniqueCheck};
