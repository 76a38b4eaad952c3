//! Plans writes. `insert` and `update_delete` are the entry points; the other modules handle the
//! cases that need more than one statement for each shard.

pub mod by_key;
pub mod column_values;
pub mod computed_values;
pub mod duplicate_key;
pub mod explicit_ids;
pub mod find_first;
pub mod insert;
pub mod insert_batches;
pub mod insert_in_shards;
pub mod insert_lookup;
pub mod insert_rows;
pub mod insert_select;
pub mod insert_source;
pub mod locks;
pub mod lookup_writes;
pub mod move_rows;
pub mod reference_tables;
pub mod sequence;
pub mod skipped_row;
pub mod update_delete;
