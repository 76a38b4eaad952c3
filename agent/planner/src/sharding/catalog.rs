//! The information about keyspaces, shards and tables that the caller gives to the planner.

pub mod column;
pub mod details;
pub mod key_scope;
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

/// The location of one shard: its schema and its replica set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    pub schema: String,
    /// The number of the shard's replica set. Shards with the same number share a server.
    pub set: usize,
}

/// Finds the shards that may own keyspace ids in the range `[start, end)`. An empty end means no upper bound.
pub type Owners = dyn Fn(&[u8], &[u8]) -> Vec<usize> + Send + Sync;

/// A keyspace, with its vschema and its shards.
#[derive(Clone, Copy)]
pub struct Keyspace<'a> {
    pub name: &'a str,
    /// `None` if the keyspace is not sharded.
    pub vschema: Option<&'a CompiledKeyspace>,
    pub shards: &'a [Shard],
    pub owners: &'a Owners,
}

impl Keyspace<'_> {
    /// A table's canonical name, however the statement spells it.
    pub fn spelling<'a>(&self, table: &'a [u8]) -> Cow<'a, [u8]> {
        self.vschema
            .map_or(Cow::Borrowed(table), |it| it.spelling(table))
    }

    /// Whether the keyspace's servers treat two table names, or two aliases, as the same.
    pub fn is_same_table(&self, one: &[u8], other: &[u8]) -> bool {
        one == other || self.vschema.is_some_and(|it| it.is_same_table(one, other))
    }
}

/// The isolation levels, as far as they differ in their locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// This includes READ UNCOMMITTED. No gap is locked, so rows can appear where a statement has already looked.
    ReadCommitted,
    RepeatableRead,
    /// In a transaction of the client's, where even a plain read locks its rows.
    Serializable,
}

/// Whether a query is to see whole transactions, and where it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlainReads {
    Unchecked,
    OfPrimaries,
    OfReplicas,
}

/// The planner's source of information about keyspaces, tables and the session.
pub trait Catalog {
    /// Looks up a keyspace by name, or returns the session's current one for `None`.
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>>;

    /// The columns of a table, in their order. None: not known yet.
    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]>;

    /// The unique keys of a sharded table. `None` if they have not been read yet.
    fn keys(&self, _keyspace: &str, _table: &[u8]) -> Option<&Keys> {
        None
    }

    /// A table's view definition, triggers and stray rows ([`Details`]). `None` if they have not been read yet.
    fn details(&self, _keyspace: &str, _table: &[u8]) -> Option<&Details> {
        Some(Details::NONE)
    }

    /// Whether the user has privileges on this specific table or view. A view's user may have none on its tables.
    fn is_granted_singly(&self, _keyspace: &str, _table: &[u8]) -> bool {
        false
    }

    /// Whether the sequence is known to be past `id`, so that it will only return larger numbers.
    fn is_past(&self, _sequence: &Sequence, _id: u64) -> bool {
        true
    }

    fn id_spacing(&self) -> IdSpacing {
        IdSpacing::NONE
    }

    /// Whether `sql_mode` is strict, so that a value that does not fit its column is an error.
    fn is_strict(&self) -> bool {
        true
    }

    /// Whether the zone that the session has set has a fixed offset. `None` if it has the server's default zone.
    fn has_fixed_offset(&self) -> Option<bool> {
        None
    }

    /// The replica set whose server keeps the session's user variables. None: the session has none.
    fn variables_set(&self) -> Option<usize> {
        None
    }

    /// A shard's keyspace id range, as `[start, end)`. An empty value means no bound.
    fn range(&self, _keyspace: &str, _shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        None
    }

    /// The limit on the size, as SQL text, of all rows fetched for one statement.
    fn shipped_bytes_max(&self) -> usize {
        SHIPPED_BYTES_MAX
    }

    /// Sets the statement's memory reservation to `bytes`, replacing the previous one. Fails above the limit.
    /// It is called all through planning, so an error also stops the planner.
    fn hold_memory(&self, bytes: usize) -> Result<(), Refusal> {
        let limit_mib = MEMORY_BYTES_MAX >> 20;
        if bytes <= MEMORY_BYTES_MAX {
            Ok(())
        } else {
            Err(Refusal::TooLarge { limit_mib })
        }
    }

    fn key_limits(&self) -> KeyLimits {
        KeyLimits::default()
    }

    /// Whether successive queries see one snapshot. False in a client's transaction at READ COMMITTED, for example.
    fn has_snapshot(&self) -> bool {
        true
    }

    /// Whether an earlier statement of the client's transaction may already have started its InnoDB snapshot.
    fn has_older_snapshot(&self) -> bool {
        false
    }

    fn plain_reads(&self) -> PlainReads {
        PlainReads::Unchecked
    }

    /// Whether a shard of the keyspace has ever moved to another replica set.
    fn has_moved(&self, _keyspace: &str) -> bool {
        false
    }

    /// How many rows ORDER BY .. LIMIT must discard before it pays to first query the shards for the page's bounds.
    fn rows_worth_a_probe(&self) -> u64 {
        ROWS_WORTH_A_PROBE
    }

    /// Whether the caller checks a [`crate::sharding::ShortPage`], and plans the query again if that is incomplete.
    fn may_shorten_pages(&self) -> bool {
        false
    }

    /// Whether the planner itself generated the statement. Its rows are then read once, part by part: they cannot be
    /// merged, and [`crate::sharding::Plan::rows_expected`] is not checked.
    fn is_inner_query(&self) -> bool {
        false
    }

    /// Whether a statement with no condition that selects shards may run on all shards of the keyspace.
    fn may_scatter(&self, _keyspace: &str) -> bool {
        true
    }

    /// About how many rows of a large INSERT .. SELECT pass through the router at a time.
    fn batch_rows(&self) -> usize {
        BATCH_ROWS
    }

    /// Whether planning a query may lock its rows and read them at READ UNCOMMITTED. It may not if the query is only
    /// explained, or if its transaction has to stay on one connection.
    fn may_claim_rows(&self) -> bool {
        false
    }

    /// Whether the caller undoes and replans an upsert that fails because another session inserted the same key.
    fn repeats_upserts(&self) -> bool {
        false
    }

    /// For an INSERT that the planner generated: the ids that were allocated for the client's statement.
    fn outer_new_ids(&self) -> Option<&NewIds> {
        None
    }

    /// The level of the statement's transaction.
    fn isolation(&self) -> Isolation {
        Isolation::RepeatableRead
    }

    /// Whether `foreign_key_checks` is on.
    fn checks_foreign_keys(&self) -> bool {
        true
    }

    /// Whether `sql_safe_updates` is on. A server can enforce it only if it gets the client's own WHERE clause.
    fn has_safe_updates(&self) -> bool {
        false
    }

    /// The session's `collation_connection`, if it is known.
    fn collation(&self) -> Option<&str> {
        None
    }

    /// Whether the session has MySQL's default for `div_precision_increment`.
    fn has_usual_precision(&self) -> bool {
        true
    }

    /// Whether every server can take dates from JSON in this session. MySQL 8.0 cannot with a wide character set.
    fn receives_dates(&self) -> bool {
        false
    }

    /// Whether multi-shard queries skip the shards of this replica set.
    fn is_left_out(&self, _set: usize) -> bool {
        false
    }
}

/// Resolves a schema qualifier to its keyspace and its shard target, if any, as in `shop:-80` or `shop[40-c0]`.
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
