//! Builds a query's SQL for the server that answers it. That server gets the client's text, with each table replaced by
//! its shard or a union of shards, and computes everything else, from joins to window functions.

pub mod automatic_keys;
pub mod columns;
pub mod concatenate;
pub mod dependent_columns;
pub mod hidden_members;
pub mod hints;
pub mod instants;
pub mod listing;
pub mod lists;
pub mod merge_sort;
pub mod needed_columns;
pub mod page_bounds;
pub mod pushdown;
pub mod reduce;
pub mod repeated_hour;
pub mod scan;
mod shard_columns;
pub mod short_page;
pub mod stored_dates;
pub mod target;
mod text_search;
pub mod transfer;
pub mod union_branches;
pub mod union_types;
pub mod vindex_query;
pub mod workarounds;
