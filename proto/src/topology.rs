//! The topology records, which the coordinators replicate. Each is stored with the revision of its last change.

use std::{collections::BTreeSet, fmt};

pub use crate::wire::Raising;
use crate::{
    epoch::{Epoch, Incarnation},
    gtid::GtidSet,
    ids::{CellName, KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
};

/// Tablets of one replica set: each has an account on every other, and keeps a connection to the primary.
pub const TABLETS_OF_A_SET_MAX: usize = 64;
/// How many finished epochs a replica set remembers for the return of an old primary.
pub const HISTORY_EPOCHS_MAX: usize = 64;

/// A failure zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    pub name: CellName,
}

/// A logical database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    pub name: KeyspaceName,
    /// An ALTER TABLE that a client sends to a router runs as a workflow if its table is large.
    pub online_ddl: bool,
    /// None: commits are atomic if all their replica sets can do that.
    pub transaction_mode: Option<crate::atomic_commit::TransactionMode>,
}

impl Keyspace {
    pub fn new(name: KeyspaceName) -> Self {
        Self {
            name,
            online_ddl: false,
            transaction_mode: None,
        }
    }
}

/// A range of keyspace ids and the replica set that holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub keyspace: KeyspaceName,
    pub range: KeyRange,
    pub replica_set: ReplicaSetName,
}

impl Shard {
    /// The MySQL schema that holds its rows.
    pub fn schema_name(&self) -> String {
        self.range.schema_name(&self.keyspace)
    }
}

/// What a tablet is for; who is primary stands in its replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TabletKind {
    /// May be promoted.
    Replica,
    /// Never promoted and never an acker: analytics, backups.
    Rdonly,
}

/// A network address of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// One mysqld under one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tablet {
    pub alias: TabletAlias,
    pub kind: TabletKind,
    pub replica_set: ReplicaSetName,
    /// Where its mysqld listens.
    pub mysql: Endpoint,
    /// Where its agent's router listens, for people who look for one.
    pub router: Option<Endpoint>,
}

/// MySQL's limit for names of accounts.
const ACCOUNT_LENGTH_MAX: usize = 32;

/// The account with which a tablet replicates, on every other tablet of its replica set. At another address it has another one: a machine may
/// take the alias of one whose mysqld lives on and would acknowledge.
#[must_use]
pub fn replication_user(alias: &TabletAlias, mysql: &Endpoint) -> String {
    let place = crc32fast::hash(format!("{}:{}", mysql.host, mysql.port).as_bytes());
    let name = format!("{REPLICATION_USERS}{alias}_{place:08x}");
    match name.len() <= ACCOUNT_LENGTH_MAX {
        true => name,
        // Two tablets with one uid have different server ids.
        false => format!(
            "{REPLICATION_USERS}{}{:08x}{place:08x}",
            alias.uid(),
            alias.server_id()
        ),
    }
}

/// What the names of these accounts begin with.
pub const REPLICATION_USERS: &str = "vtr_";

/// What makes a write safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Each OK means that `acks` (>= 1) ackers have the write in a relay log file; with `cross_cell` they live outside the primary's
    /// cell.
    SemiSync { acks: u32, cross_cell: bool },
}

impl Durability {
    /// The number of acknowledgements behind each OK: k.
    pub fn acks(self) -> u32 {
        let Durability::SemiSync { acks, .. } = self;
        acks
    }

    /// Whether a tablet may acknowledge this primary's writes.
    pub fn allows(self, primary: &TabletAlias, acker: &TabletAlias) -> bool {
        let Durability::SemiSync { cross_cell, .. } = self;
        !cross_cell || primary.cell() != acker.cell()
    }
}

/// Where a replica set stands. `docs/internals/failover-table.md` draws the transitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No primary yet: tablets are gathering.
    Forming,
    /// The primary of this epoch is open, or may be restarted in place.
    Stable,
    /// A planned switchover is under way in the old epoch; it can be taken back. Writes are slowed until the candidate has
    /// applied almost all, then they are held.
    Switching { candidate: TabletAlias, holds: bool },
    /// The epoch before this one is being revoked; nobody is primary of this one yet.
    Revoking {
        previous: TabletAlias,
        reason: Reason,
    },
    /// `primary` of this epoch is chosen for good and is not open yet.
    Establishing,
}

/// Why an epoch is revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The record comes from a copy of the topology, and its epoch is not yet above every promise.
    Restored,
    /// Anything else, for people.
    Told(String),
}

impl Reason {
    /// How [`Self::Restored`] is stored in every format so far. Do not change it.
    const RESTORED: &str = "the coordinators began again from a copy of the topology";
}

impl From<String> for Reason {
    fn from(stored: String) -> Self {
        match stored == Self::RESTORED {
            true => Self::Restored,
            false => Self::Told(stored),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restored => f.write_str(Self::RESTORED),
            Self::Told(text) => f.write_str(text),
        }
    }
}

/// An operator wants no failover of this replica set for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    pub set: ReplicaSetName,
    /// By the leader's clock.
    pub until_unix_ms: u64,
    pub reason: String,
}

/// How an epoch ended: what a returning tablet compares itself with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedEpoch {
    pub epoch: Epoch,
    pub primary: TabletAlias,
    /// Everything that was kept of it: the start of the following epoch.
    pub kept: GtidSet,
}

/// An acker that is lost and on its way out of the set of ackers; until it is out, it counts like any other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaving {
    pub acker: TabletAlias,
    /// It has proven that it acknowledges nothing any more. What is acknowledged from here on, others have.
    pub silent: bool,
}

/// The tablets that replicate from one primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSet {
    pub name: ReplicaSetName,
    pub epoch: Epoch,
    pub phase: Phase,
    /// Set from the first establishing on; in `Revoking` nobody.
    pub primary: Option<TabletAlias>,
    pub durability: Durability,
    /// Who may acknowledge: E. Never stronger than what mysqld enforces.
    pub ackers: BTreeSet<TabletAlias>,
    /// The GTID set at which the epoch begins.
    pub start_gtid: GtidSet,
    /// The life of the primary's mysqld whose exit is answered by a restart in place.
    pub restart_after: Option<Incarnation>,
    /// Who of the ackers is being taken out; only while the set is stable.
    pub leaving: Option<Leaving>,
    /// A stricter policy that is on its way; ordered only while the set is stable.
    pub raising: Option<Raising>,
    /// Whom the primary is to refuse: their accounts there are locked and no connection is left, until they have stopped by an order on
    /// their own disk. Who of them is no acker has provably acknowledged nothing since.
    pub locked_out: BTreeSet<TabletAlias>,
    /// How many ackers of this epoch, or of the one that is revoked, were deleted and their loss accepted. Nobody waits for them, and as
    /// many of the others are asked as before.
    pub given_up: u32,
    /// The uuid of the server that writes in this epoch, or wrote in the one that is revoked.
    pub writer: Option<String>,
    /// Oldest first, at most [`HISTORY_EPOCHS_MAX`].
    pub history: Vec<FinishedEpoch>,
}

impl ReplicaSet {
    /// A replica set before its first primary.
    pub fn forming(name: ReplicaSetName, durability: Durability) -> Self {
        Self {
            name,
            epoch: Epoch::ZERO,
            phase: Phase::Forming,
            primary: None,
            durability,
            ackers: Default::default(),
            start_gtid: GtidSet::new(),
            restart_after: None,
            leaving: None,
            raising: None,
            locked_out: Default::default(),
            given_up: 0,
            writer: None,
            history: Vec::new(),
        }
    }

    /// This record without the steps that are taken only while a set is stable.
    pub fn without_steps(&self) -> Self {
        let raising = self.raising.map(|raising| Raising {
            ordered: false,
            ..raising
        });
        Self {
            leaving: None,
            raising,
            ..self.clone()
        }
    }
}

/// The vschema of one table. For an unsharded keyspace it only names the table; sharding adds to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VschemaTable {
    pub keyspace: KeyspaceName,
    pub table: String,
    /// The table's specification as JSON text, kept as it was given.
    pub spec_json: String,
}

impl VschemaTable {
    /// Under this name stands what a vschema says besides its tables. No table can be called so: names do not end with a blank.
    pub const BESIDES: &str = "keyspace ";
    /// Under this name stand the routing rules for names of the keyspace.
    pub const RULES: &str = "rules ";
}

/// How far a schema change is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChangeStatus {
    Pending,
    Done,
    Failed { error: String },
}

/// DDL that an operator wants applied to a keyspace; carried out by the primaries of its shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaChange {
    pub id: u64,
    pub keyspace: KeyspaceName,
    pub statements: Vec<String>,
    pub status: SchemaChangeStatus,
}

/// Whether a coordinator is to be in the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is to vote, as soon as it has caught up.
    Voter,
    /// It is to go; its record goes when it has.
    Leaving,
}

/// One member of the coordinators' group, as it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coordinator {
    /// Never used again, also when it is gone.
    pub id: u64,
    /// Where it serves gRPC, as host:port.
    pub address: String,
    /// The data directory in which it lives and has voted; empty until it joined.
    pub directory_id: String,
    pub standing: Standing,
    /// The highest format of log entries and snapshots that it understands; 0 until it said so.
    pub formats: u32,
}

/// A tablet whose host is to be maintained: it gives up being primary, and becomes it only where nobody else can.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    pub alias: TabletAlias,
}

/// One entry of the audit: what was decided, about whom, on what evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// Wall-clock time of the proposing leader, for people only.
    pub time_unix_ms: u64,
    /// The word of a [`crate::audit::EventKind`], as in `failover.revoke`.
    pub kind: String,
    /// The record it is about, as in `replica-set/rs-1`.
    pub subject: String,
    pub message: String,
    /// What was known, as name and value, in the order it was gathered.
    pub evidence: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tablet_has_an_account_of_its_own_that_mysql_takes() {
        let user = |alias: &str, port| {
            let host = "db1".to_owned();
            replication_user(&alias.parse().unwrap(), &Endpoint { host, port })
        };
        let users = [
            user("zone1-100", 3306),
            user("zone1-100", 3307),
            user("zone1-101", 3306),
            user("a_cell_with_a_long_nam_1-4294967295", 3306),
            user("a_cell_with_a_long_nam_2-4294967295", 3306),
        ];
        assert!(users[0].starts_with("vtr_zone1-100_"), "{users:?}");
        let different: std::collections::BTreeSet<_> = users.iter().collect();
        assert_eq!(different.len(), users.len(), "{users:?}");
        assert!(
            users.iter().all(|it| it.len() <= ACCOUNT_LENGTH_MAX),
            "{users:?}"
        );
    }
}
