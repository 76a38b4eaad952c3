//! Locks rows of a reference table in all its copies. Every writer goes through the copies in the same order.

use vt_sql::{splice::qualified, value::Form};

use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query, by_set};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::identity::condition;

/// Each query makes the planner begin again, so there are few of them.
const KEYS_PER_QUERY: usize = 5_000;

/// Locks the rows with these values of the key `columns`. `clause` is FOR UPDATE with its options.
pub fn lock_rows(
    statement: &Statement<'_>,
    copied: &RoutedTable<'_>,
    (columns, rows): (&[String], &[&[Vec<u8>]]),
    clause: &[u8],
) -> Result<(), Refusal> {
    for rows in rows.chunks(KEYS_PER_QUERY) {
        let filter = condition(columns, &[], rows);
        lock(statement, copied, |shard| {
            let table = qualified(&copied.keyspace.shards[shard].schema, &copied.name);
            [
                b"SELECT COUNT(*) FROM ",
                &table[..],
                b" WHERE ",
                &filter,
                clause,
            ]
            .concat()
        })?;
    }
    Ok(())
}

/// Runs a locking read in each copy. `count` gives its SQL for a shard, which returns one number.
pub fn lock(
    statement: &Statement<'_>,
    copied: &RoutedTable<'_>,
    count: impl Fn(usize) -> Vec<u8>,
) -> Result<(), Refusal> {
    let shards = copied.keyspace.shards.iter().enumerate();
    let parts = by_set(shards.map(|(index, shard)| (shard, count(index))));
    let items = vec![Item::Stored(String::new(), Form::Number)];
    statement.questions.rows(Query::of_parts(parts, items))?;
    Ok(())
}
