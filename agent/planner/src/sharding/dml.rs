//! The parts of a write's plan, which the passes for INSERT, REPLACE, UPDATE and DELETE share.

pub mod by_key;
pub mod column_values;
pub mod computed_values;
pub mod copies;
pub mod enum_errors;
pub mod hidden_rows;
pub mod in_place;
pub mod insert;
pub mod insert_batches;
pub mod insert_rows;
pub mod insert_source;
pub mod joined_rows;
pub mod keyspace_ids;
pub mod skipped_row;
pub mod stored_value;
pub mod upsert_update;
