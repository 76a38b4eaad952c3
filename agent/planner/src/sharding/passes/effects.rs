//! Tells whether the shards of its own rows can run an UPDATE or DELETE alone.

use super::{lookup_writes, update_delete::sets_key};
use crate::sharding::context::Statement;
use crate::sharding::keys::duties::{Duties, Event};
use crate::sharding::keys::related::KeyedTable;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

/// Whether the write to this table moves rows, or concerns lookups or keys that span shards.
pub fn reach_other_shards(
    statement: &Statement<'_>,
    used: &RoutedTable<'_>,
) -> Result<bool, Refusal> {
    let Some(table) = KeyedTable::of(statement, used) else {
        return Ok(lookup_writes::is_affected(statement, used));
    };
    // Each copy has other children, so they would skip different rows.
    let may_differ = used.is_copied && !table.keys()?.referencing.is_empty();
    Ok(may_differ
        || lookup_writes::is_affected(statement, used)
        || sets_key(statement, used)?
        || !Duties::of(&table, &Event::of(statement, used))?.is_empty())
}
