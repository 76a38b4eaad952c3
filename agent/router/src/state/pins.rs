//! What ties a session to its server connection between two statements.

use std::collections::BTreeSet;
use std::sync::Arc;

use vt_planner::sharding::Column;

use super::Locks;

/// Why the session keeps its connection between statements.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pins {
    /// The connection has state that cannot be replayed on another one. Lasts until the session is reset.
    pub state: bool,
    /// The GET_LOCK() locks that the router can count. They pin the connection until they are released.
    pub locks: Locks,
    /// SET TRANSACTION was run for the next transaction only. Lasts until that one begins.
    pub next_transaction: bool,
    /// The last statement left warnings or errors that the client may ask for. Lasts until a statement leaves none.
    pub diagnostics: bool,
    /// The ids of the prepared statements that have open cursors.
    pub cursors: BTreeSet<u32>,
    pub xa: Xa,
    /// The session has run LOCK TABLES, so it can use only the locked tables.
    pub has_table_locks: bool,
    /// The session has created a temporary table, in any keyspace.
    pub has_temporary_table: bool,
    /// The temporary tables in sharded keyspaces. The planner cannot find them in `information_schema`.
    pub temporary_tables: Vec<Arc<TemporaryTable>>,
}

/// A temporary table of a sharded keyspace. It is stored in the keyspace's first shard.
#[derive(Debug, PartialEq, Eq)]
pub struct TemporaryTable {
    pub keyspace: String,
    pub name: Vec<u8>,
    pub columns: Vec<Column>,
}

impl Pins {
    /// Whether the connection has variables, temporary tables or locks of the session.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.state || self.has_table_locks || !self.locks.is_empty()
    }

    #[must_use]
    pub fn temporary_table(&self, keyspace: &str, name: &[u8]) -> Option<&Arc<TemporaryTable>> {
        let mut known = self.temporary_tables.iter();
        known.find(|it| it.keyspace == keyspace && it.name == name)
    }
}

/// The state of the session's XA transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Xa {
    #[default]
    None,
    /// Not yet prepared, so the transaction exists only on its connection.
    Open,
    /// After XA PREPARE: any connection may end the transaction. Older servers block the preparing one until then.
    Prepared,
}
