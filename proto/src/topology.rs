//! The topology records, which the coordinators replicate. Each is stored with the revision of its last change.

use std::{collections::BTreeSet, fmt};

pub use crate::wire::Raising;
use crate::{
    epoch::{Epoch, Incarnation},
    gtid::GtidSet,
    ids::{CellName, KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
};

/// The maximum number of tablets in a replica set. Each has an account on all others and a connection to the primary.
pub const TABLETS_OF_A_SET_MAX: usize = 64;
/// How many past epochs a replica set remembers, to check the transactions of an old primary that rejoins.
pub const HISTORY_EPOCHS_MAX: usize = 64;

/// A group of hosts that may fail together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cell {
    pub name: CellName,
}

/// What an operator has said about a cell. The fields are those of the message in `cells.proto`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellPolicy {
    pub cell: CellName,
    pub is_drained: bool,
    pub is_excluded: bool,
    pub coordinators: Vec<String>,
    pub region: String,
    pub is_lost: bool,
}

impl CellPolicy {
    /// The policy of a cell that has no record of one.
    pub fn new(cell: CellName) -> Self {
        Self {
            cell,
            is_drained: false,
            is_excluded: false,
            coordinators: Vec::new(),
            region: String::new(),
            is_lost: false,
        }
    }
}

/// The cell in which a replica set's primary should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreferredCell {
    pub set: ReplicaSetName,
    pub cell: CellName,
}

/// A logical database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    pub name: KeyspaceName,
    /// An ALTER TABLE that a client sends to a router runs as a workflow if its table is large.
    pub online_ddl: bool,
    /// The commit mode. With `None`, a commit is atomic if all its replica sets support that.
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
    /// The MySQL schema that holds the shard's rows.
    pub fn schema_name(&self) -> String {
        self.range.schema_name(&self.keyspace)
    }
}

/// Whether a tablet may become primary. The current primary is recorded in the replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TabletKind {
    /// May be promoted.
    Replica,
    /// Never promoted, and never sends semi-sync acknowledgements. For analytics and backups.
    Rdonly,
}

/// A network address of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

impl std::str::FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text
            .rsplit_once(':')
            .map(|(host, port)| (host.to_owned(), port.parse()));
        match parts {
            Some((host, Ok(port @ 1..))) if !host.is_empty() => Ok(Self { host, port }),
            _ => Err(format!("'{text}' is not host:port")),
        }
    }
}

/// One mysqld under one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tablet {
    pub alias: TabletAlias,
    pub kind: TabletKind,
    pub replica_set: ReplicaSetName,
    /// The address of the tablet's mysqld.
    pub mysql: Endpoint,
    /// The address of the agent's router, for operators who need to find one.
    pub router: Option<Endpoint>,
}

/// MySQL's limit for names of accounts.
const ACCOUNT_LENGTH_MAX: usize = 32;

/// The name of a tablet's replication account on the other tablets of its set. It depends on the address too, because a
/// new host may take over the alias of one whose mysqld is still running and would acknowledge writes.
#[must_use]
pub fn replication_user(alias: &TabletAlias, mysql: &Endpoint) -> String {
    let place = crc32fast::hash(format!("{}:{}", mysql.host, mysql.port).as_bytes());
    let name = format!("{REPLICATION_USERS}{alias}_{place:08x}");
    if name.len() <= ACCOUNT_LENGTH_MAX {
        name
    } else {
        // The short form is still unique: two tablets with the same uid have different server ids.
        format!(
            "{REPLICATION_USERS}{}{:08x}{place:08x}",
            alias.uid(),
            alias.server_id()
        )
    }
}

/// The prefix of the names of replication accounts.
pub const REPLICATION_USERS: &str = "vtr_";

/// The durability policy: what must happen before a write is confirmed to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A client gets its OK only when `acks` (at least 1) semi-sync replicas have the write in a relay log file. With
    /// `cross_cell`, they must be outside the primary's cell.
    SemiSync { acks: u32, cross_cell: bool },
}

impl Durability {
    /// The number of semi-sync acknowledgements that each write needs.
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

/// The phase of a replica set. `docs/internals/failover-table.md` shows the transitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// There is no primary yet; the first tablets are registering.
    Forming,
    /// The replica set has a primary, which accepts writes or may be restarted without a failover.
    Stable,
    /// A planned switchover is in progress in the old epoch, and can still be rolled back. Writes are slowed until the
    /// candidate has nearly caught up, and are then held.
    Switching { candidate: TabletAlias, holds: bool },
    /// A failover is detaching the replicas from the previous primary. No new primary has been chosen yet.
    Revoking {
        previous: TabletAlias,
        reason: Reason,
    },
    /// This epoch's `primary` is irrevocably chosen, but does not accept writes yet.
    Establishing,
}

/// Why a failover ends the current primary's epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The record was restored from a topology backup, so tablets may already know a higher epoch than it has.
    Restored,
    /// Any other reason, as text for operators.
    Told(String),
}

impl Reason {
    /// The text by which [`Self::Restored`] is identified in every storage format so far. Do not change it.
    const RESTORED: &str = "the coordinators began again from a copy of the topology";
}

impl From<String> for Reason {
    fn from(stored: String) -> Self {
        if stored == Self::RESTORED {
            Self::Restored
        } else {
            Self::Told(stored)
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
    /// When the pause of failovers ends, by the leading coordinator's clock.
    pub until_unix_ms: u64,
    pub reason: String,
}

/// Which transactions survived the end of a primary's term (epoch). A rejoining tablet compares its own with them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedEpoch {
    pub epoch: Epoch,
    pub primary: TabletAlias,
    /// The transactions that were kept from this epoch, which are the next epoch's starting GTID set.
    pub kept: GtidSet,
}

/// An unavailable semi-sync replica that is being removed. Until then, its acknowledgements still count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaving {
    pub acker: TabletAlias,
    /// The replica has proven that it stopped acknowledging, so the others have every write acknowledged from now on.
    pub silent: bool,
}

/// The tablets that replicate from one primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSet {
    pub name: ReplicaSetName,
    pub epoch: Epoch,
    pub phase: Phase,
    /// The primary. It is `None` before the first `Establishing` phase, and during `Revoking`.
    pub primary: Option<TabletAlias>,
    pub durability: Durability,
    /// The tablets that may send semi-sync acknowledgements. It never claims a stronger guarantee than mysqld enforces.
    pub ackers: BTreeSet<TabletAlias>,
    /// The GTID set at which the epoch begins.
    pub start_gtid: GtidSet,
    /// The number of the primary's mysqld run after whose exit mysqld is restarted instead of failed over.
    pub restart_after: Option<Incarnation>,
    /// The semi-sync replica that is being removed. Only set while no change of primary is in progress.
    pub leaving: Option<Leaving>,
    /// A pending increase of the required semi-sync acknowledgements. The primary gets it only in the stable phase.
    pub raising: Option<Raising>,
    /// Tablets whose accounts the primary must lock and disconnect, until they have saved and obeyed an order to stop
    /// replicating. Those not in `ackers` have provably acknowledged no write since they were locked out.
    pub locked_out: BTreeSet<TabletAlias>,
    /// How many semi-sync replicas of this epoch, or the one being ended, were deleted with their loss accepted. A
    /// failover does not wait for them, but needs answers from as many of the others as before.
    pub given_up: u32,
    /// The uuid of the primary's MySQL server or, during a failover, of the previous primary's.
    pub writer: Option<String>,
    /// The tablets that a forced move to another region has left behind. They take no part in anything, and stay fenced
    /// until an operator releases them, because they may have acknowledged writes that no other tablet has.
    pub stranded: BTreeSet<TabletAlias>,
    /// The epoch with which the last forced move began.
    pub forced_epoch: Epoch,
    /// The first epoch that may lack the writes of the last tablet that was deleted with its loss accepted.
    pub lossy_epoch: Epoch,
    /// The finished epochs, oldest first, at most [`HISTORY_EPOCHS_MAX`].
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
            stranded: Default::default(),
            forced_epoch: Default::default(),
            lossy_epoch: Default::default(),
            history: Vec::new(),
        }
    }

    /// The epoch of the primary that a failover would bring, or is bringing.
    pub fn epoch_of_next_primary(&self) -> Epoch {
        match self.phase {
            Phase::Stable => self.epoch.next(),
            _ => self.epoch,
        }
    }

    /// Returns this record with the removal of a semi-sync replica and any increase of the required acknowledgements
    /// suspended. Both run only while no change of primary is in progress.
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
    /// The pseudo-table name for the vschema's keyspace-wide settings. No real table name can end in a space.
    pub const BESIDES: &str = "keyspace ";
    /// The pseudo-table name for the keyspace's routing rules.
    pub const RULES: &str = "rules ";
}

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

/// Whether a coordinator should be a member of the Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The coordinator should become a voter as soon as it has caught up.
    Voter,
    /// The coordinator should leave the group. Its record is deleted once it has left.
    Leaving,
    /// The coordinator receives the log, but never votes or leads. A standby region recovers the group from it.
    NonVoter,
}

/// The desired membership of one coordinator in the Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coordinator {
    /// The member id. It is never reused, even after the coordinator is removed.
    pub id: u64,
    /// The coordinator's gRPC address, as host:port.
    pub address: String,
    /// The id of the data directory with which the coordinator has voted. Empty until it has joined.
    pub directory_id: String,
    pub standing: Standing,
    /// The highest format of log entries and snapshots that the coordinator supports; 0 until it has reported one.
    pub formats: u32,
}

/// A tablet whose host is due for maintenance. It stops being primary, and is promoted only if no other tablet can be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    pub alias: TabletAlias,
}

/// One entry of the audit log: a decision, its subject and its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    /// The wall-clock time of the leader that proposed the event. It is for display only.
    pub time_unix_ms: u64,
    /// The stored name of a [`crate::audit::EventKind`], such as `failover.revoke`.
    pub kind: String,
    /// The record that the event is about, such as `replica-set/rs-1`.
    pub subject: String,
    pub message: String,
    /// The facts behind the decision, as name and value, in the order in which they were gathered.
    pub evidence: Vec<(String, String)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_account_names_are_unique_and_fit_mysqls_limit() {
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
