//! The planner's passes, in the order in which `pass_loop` runs them. A pass leaves a statement unchanged, rewrites it,
//! or plans it.

mod all_statements;
mod constants;
mod duplicate_key;
pub mod effects;
mod exists;
mod find_first;
mod found_rows;
mod ignore;
mod insert;
mod insert_in_shards;
mod insert_select;
mod keys_of_change;
mod keys_of_insert;
mod lock_first;
mod lookup_writes;
mod move_rows;
pub mod pass;
mod printed_numbers;
mod query;
mod reference_locks;
mod reference_tables;
mod safe_updates;
mod sequence;
mod skip_locked;
mod stars;
mod stream;
mod update_delete;
pub mod variables;
mod views;
mod vindex_table;
mod with_names;

use self::pass::PassFunction::{Change, Insert, Query, Tables, Text, Values};
use self::pass::PassOption::{NotAfter, Once, Optional, Outermost};
use self::pass::{Pass, pass};

#[rustfmt::skip]
pub const PASSES: &[Pass] = &[
    pass("next_value", Text(sequence::next_value)),
    PLAIN_SYNTAX,
    pass("version_comments", Text(all_statements::version_comments)),
    pass("with_names", Text(with_names::run)),
    pass("vindex_table", Text(vindex_table::run)),
    REFERENCE_SOURCES,
    CATALOG,
    VIEWS,
    pass("variables", Tables(variables::replace)),
    pass("checks", Tables(all_statements::checks)),
    pass("no_tables", Tables(all_statements::no_tables)),
    pass("column_list", Text(insert::column_list)),
    // Before this pass, every table is assumed to need all its shards.
    pass("routing", Tables(all_statements::routing)),

    pass("watch_moves", Tables(all_statements::watch_moves)),
    pass("reference_locks", Query(reference_locks::run)),
    pass("assignment", Query(variables::assignment)),
    pass("queue_comments", Query(skip_locked::version_comments)),
    pass("skip_locked", Query(skip_locked::run)).with(&[Once]),
    pass("named_locks", Query(query::named_locks)),
    pass("printed_numbers", Query(printed_numbers::run)).with(&[Once]),
    pass("repeated_hour", Query(query::repeated_hour)),
    pass("constants", Query(constants::run)),
    pass("automatic_keys", Query(query::automatic_keys)),
    pass("found_rows", Query(found_rows::run)),
    pass("exists", Query(exists::run)),
    pass("lists", Query(query::lists)),
    pass("stored_dates", Query(query::stored_dates)),
    pass("stream", Query(stream::run)),
    pass("stars", Query(stars::of_query)),
    pass("reduce", Query(query::reduce)),
    pass("target", Query(query::target)),

    pass("insert_stars", Tables(stars::of_insert)),
    pass("unsharded_insert", Tables(insert::unsharded)),
    pass("unknown_table", Insert(insert::unknown_table)),
    pass("sequence", Values(sequence::fill_ids)),
    pass("reference_defaults", Values(reference_tables::defaults)),
    pass("reference_values", Values(reference_tables::values)).with(&[Once]),
    pass("key_defaults", Values(keys_of_insert::defaults)),
    pass("key_values", Values(keys_of_insert::values)).with(&[Once]),
    pass("key_checks_off", Values(keys_of_insert::checks_off)),
    pass("unique_keys", Values(duplicate_key::unique_keys)),
    // Lock lookup values before searching for conflicts. SQL rewritten by `vindex_values` has been searched already.
    pass("lock_lookups", Values(duplicate_key::lock_lookups)).with(&[NotAfter("vindex_values")]),
    pass("conflicts", Values(duplicate_key::conflicts)),
    pass("insert_keys", Values(keys_of_insert::check)),
    pass("insert_in_copies", Values(reference_tables::insert_in_copies)),
    pass("pinned_insert", Insert(insert::pinned)),
    pass("insert_clock", Insert(insert_select::clock)),
    pass("insert_in_shards", Insert(insert_in_shards::run)),
    pass("insert_select", Insert(insert_select::run)),
    pass("vindex_values", Values(insert::vindex_values)).with(&[Once, NotAfter("unique_keys")]),
    pass("insert_rows", Values(insert::by_rows)),

    pass("safe_updates", Change(safe_updates::run)).with(&[Outermost]),
    pass("lock_first", Change(lock_first::run)).with(&[Outermost, Optional]),
    pass("ignore", Change(ignore::run)).with(&[Outermost]),
    pass("follow_ids", Change(sequence::follow_update)),
    pass("change_keys", Change(keys_of_change::run)).with(&[Once]),
    pass("reference_rows", Change(reference_tables::by_key)).with(&[Once]),
    pass("change_in_copies", Change(reference_tables::change_in_copies)),
    pass("several_tables", Change(update_delete::several_tables)),
    pass("move_rows", Change(move_rows::run)).with(&[Once]),
    pass("lookup_writes", Change(lookup_writes::run)).with(&[Once]),
    pass("local_write", Change(update_delete::local)),
    pass("find_first", Change(find_first::run)).with(&[Outermost, Optional]),
    pass("write_with_unions", Change(update_delete::with_unions)),
    pass("by_key", Change(update_delete::by_key)),
];

/// The names of the passes that only writes go through.
pub fn passes_of_writes() -> impl Iterator<Item = &'static str> {
    let names = PASSES.iter().map(|it| it.name);
    names.skip_while(|it| *it != "target").skip(1)
}

// These passes also run when a statement is planned for PREPARE, or checked for a chosen shard.
pub const CATALOG: Pass = pass("catalog", Tables(all_statements::complete_catalog));
pub const VIEWS: Pass = pass("views", Tables(views::run));
pub const PLAIN_SYNTAX: Pass = pass("plain_syntax", Text(all_statements::plain_syntax));
pub const REFERENCE_SOURCES: Pass = pass("reference_sources", Tables(reference_tables::sources));
