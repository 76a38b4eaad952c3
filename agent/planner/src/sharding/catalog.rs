//! The information about keyspaces, shards and tables that the caller gives to the planner.

pub mod column;
pub mod details;
pub mod keys;
pub mod sequence;

use std::borrow::Cow;

use vt_vschema::CompiledKeyspace;

use self::column::Column;
use self::details::Details;
use self::keys::Keys;
use self::sequence::{IdSpacing, NewIds, Sequence};
use crate::sharding::limits::{
    BATCH_ROWS, KeyLimits, MEMORY_BYTES_MAX, ROWS_WORTH_A_PROBE, SHIPPED_BYTES_MAX,
};
use crate::sharding::refusal::Refusal;
use crate::target::Target;

/// Where some ids of a keyspace live.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// Its schema on the server.
    pub schema: String,
    /// A number for its replica set: shards with the same one share a server.
    pub set: usize,
}

/// Finds the shards that may own ids from the first to the second, which is not one of them; an empty second is no bound.
pub type Owners = dyn Fn(&[u8], &[u8]) -> Vec<usize>;

/// A keyspace as statements name it.
#[derive(Clone, Copy)]
pub struct Keyspace<'a> {
    pub name: &'a str,
    /// None: it is not sharded.
    pub vschema: Option<&'a CompiledKeyspace>,
    pub shards: &'a [Shard],
    pub owners: &'a Owners,
}

impl Keyspace<'_> {
    /// The one name under which a table is planned, however the statement spells it.
    pub fn spelling<'a>(&self, table: &'a [u8]) -> Cow<'a, [u8]> {
        self.vschema
            .map_or(Cow::Borrowed(table), |it| it.spelling(table))
    }

    /// Whether its servers take two names of tables, or two aliases, for the same.
    pub fn is_same_table(&self, one: &[u8], other: &[u8]) -> bool {
        one == other || self.vschema.is_some_and(|it| it.is_same_table(one, other))
    }
}

/// What is known of keyspaces and tables.
pub trait Catalog {
    /// By the name in the text, or the session's own.
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>>;

    /// The columns of a table, in their order. None: not known yet.
    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]>;

    /// What tells the rows of a sharded table apart. None: not known yet.
    fn keys(&self, _keyspace: &str, _table: &[u8]) -> Option<&Keys> {
        None
    }

    /// None: not known yet.
    fn details(&self, _keyspace: &str, _table: &[u8]) -> Option<&Details> {
        Some(Details::NONE)
    }

    /// Whether the user has rights on this table or view by its name. It may have none on the tables of such a view.
    fn is_granted_singly(&self, _keyspace: &str, _table: &[u8]) -> bool {
        false
    }

    /// Whether it is known that the sequence gives no number up to this one any more.
    fn is_past(&self, _sequence: &Sequence, _id: u64) -> bool {
        true
    }

    fn id_spacing(&self) -> IdSpacing {
        IdSpacing::NONE
    }

    /// Whether `sql_mode` makes an error of a value that does not fit its column.
    fn is_strict(&self) -> bool {
        true
    }

    /// The replica set whose server keeps the session's user variables. None: the session has none.
    fn variables_set(&self) -> Option<usize> {
        None
    }

    /// The first id of a shard and the first behind it; an empty one is no bound.
    fn range(&self, _keyspace: &str, _shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        None
    }

    /// The bytes of SQL that all fetched rows of one statement may take.
    fn shipped_bytes_max(&self) -> usize {
        SHIPPED_BYTES_MAX
    }

    /// The statement needs so much memory from now on, in place of what it has needed before.
    fn hold_memory(&self, bytes: usize) -> Result<(), Refusal> {
        let limit_mib = MEMORY_BYTES_MAX >> 20;
        match bytes <= MEMORY_BYTES_MAX {
            true => Ok(()),
            false => Err(Refusal::TooLarge { limit_mib }),
        }
    }

    fn key_limits(&self) -> KeyLimits {
        KeyLimits::default()
    }

    /// False in a transaction of the client in which each query sees newer rows, as with READ COMMITTED.
    fn has_snapshot(&self) -> bool {
        true
    }

    /// Whether an earlier statement of the client's transaction may have started the snapshot that queries read.
    fn has_older_snapshot(&self) -> bool {
        false
    }

    /// Whether a shard of the keyspace has ever changed its replica set.
    fn has_moved(&self, _keyspace: &str) -> bool {
        false
    }

    /// The rows that a sorted page must be about to read for nothing, before it asks the shards for bounds.
    fn rows_worth_a_probe(&self) -> u64 {
        ROWS_WORTH_A_PROBE
    }

    /// Whether the planner itself has written the statement. Its rows are then read part by part and once: they cannot be merged, and
    /// [`crate::sharding::Plan::rows_expected`] is not checked.
    fn is_inner_query(&self) -> bool {
        false
    }

    /// Whether a statement may go to all shards because no condition narrows it.
    fn may_scatter(&self, _keyspace: &str) -> bool {
        true
    }

    /// About so many rows of a large INSERT .. SELECT pass through the router at a time.
    fn batch_rows(&self) -> usize {
        BATCH_ROWS
    }

    /// Whether planning a query may lock its rows, and ask [`super::Question::Uncommitted`] for them. It may not if the query is only
    /// explained, or if its transaction has to stay on one connection.
    fn may_claim_rows(&self) -> bool {
        false
    }

    /// Whether the caller undoes an upsert that fails with a duplicate key or [`super::Refusal::Overtaken`], and plans it again.
    fn repeats_upserts(&self) -> bool {
        false
    }

    /// For an INSERT that the planner has written: the ids that the client's statement has got.
    fn outer_new_ids(&self) -> Option<&NewIds> {
        None
    }

    /// Whether a write takes shared locks on the rows that its queries read. It takes none below REPEATABLE READ.
    fn locks_sources(&self) -> bool {
        true
    }

    /// Whether `sql_safe_updates` is on. A server checks that only if it gets the client's own conditions.
    fn has_safe_updates(&self) -> bool {
        false
    }

    /// Whether the session has MySQL's default for `div_precision_increment`.
    fn has_usual_precision(&self) -> bool {
        true
    }

    /// Whether a query of several shards does without those of this replica set.
    fn is_left_out(&self, _set: usize) -> bool {
        false
    }
}

/// The keyspace that a qualifier means, and the qualifier if it names some of its shards: `shop:-80`, `shop[40-c0]`.
pub fn home<'a>(
    catalog: &'a dyn Catalog,
    schema: Option<&[u8]>,
) -> Option<(Keyspace<'a>, Option<Target>)> {
    if let Some(keyspace) = catalog.keyspace(schema) {
        return Some((keyspace, None));
    }
    let target = Target::of_shards(schema?)?;
    Some((
        catalog.keyspace(Some(target.keyspace.as_bytes()))?,
        Some(target),
    ))
}
