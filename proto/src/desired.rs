//! The desired state of one tablet. It is a pure function of the replicated records, so every coordinator computes the
//! same one.

pub use crate::wire::{Candidacy, SchemaTask};
use crate::{
    epoch::{Epoch, Generation, Incarnation},
    follow::Follow,
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
    task::Tasks,
    topology::{Endpoint, FinishedEpoch},
    wire::WorkflowOrders,
};

/// What this tablet should become.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Run mysqld, read-only, without replication: the replica set has no primary yet.
    Standby,
    /// Become the primary of the epoch: apply the relay log up to `start_gtid`, then accept writes and keep doing so.
    Primary {
        start_gtid: GtidSet,
        /// The number of semi-sync acknowledgements that each write needs.
        acks: u32,
        /// Permits restarting mysqld after the run with this number has exited. Otherwise an exited primary stays down.
        restart_after: Option<Incarnation>,
        /// Schemas that must exist.
        schemas: Vec<String>,
        schema_tasks: Vec<SchemaTask>,
        /// Write a row, and report `confirmed` once it is acknowledged. That proves that the current semi-sync replicas
        /// also have every earlier write.
        confirm: bool,
        /// Lock these accounts, close their connections, and report `locked_out`.
        locked_out: Vec<String>,
    },
    /// For a switchover: remain the primary, give transactions `grace_ms` to finish, become read-only and report
    /// `demoted`. Never accept writes again without a new goal.
    Demote { grace_ms: u64 },
    /// Record the new epoch on disk, and stop the replication IO thread whatever its state. Then report `revoked`,
    /// `silent` and the received GTID set. The applier keeps running.
    Revoke,
    /// Record the new epoch on disk, stop accepting writes as primary by any means, and report `fenced`.
    Fence,
    /// For a former primary whose data is needed: after the given run of mysqld has exited, restart it without writes
    /// or replication, so that its data can be read. Then report `fenced`.
    Reveal { restart_after: Incarnation },
    /// Replicate from the source.
    Replica {
        source: Endpoint,
        source_alias: TabletAlias,
        /// Whether this replica sends semi-sync acknowledgements.
        acker: bool,
        /// The transactions that survived each earlier primary's epoch. Any other transactions of those epochs must be
        /// cut from the binary log before mysqld starts.
        history: Vec<FinishedEpoch>,
        /// Whether this replica is about to become primary. `Prepares`: it does its slow preparations now, and reports
        /// `prepared`. `Awaited`: writes are paused until it reports that it has received everything.
        candidacy: Candidacy,
    },
}

/// The complete desired state of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    pub alias: TabletAlias,
    pub replica_set: ReplicaSetName,
    /// The version of this desired state, which only increases. The agent refuses and reports an older one.
    pub generation: Generation,
    /// The epoch that the agent must record on disk before it acts. It then never replicates from an older primary.
    pub epoch: Epoch,
    /// The replication accounts of the replica set's other tablets, and of tablets that clone it to move shards. They
    /// must exist on every server that these tablets may have to connect to.
    pub replicas: Vec<String>,
    pub goal: Goal,
    /// The external MySQL server that the replica set follows. A tablet replicates from it while its goal is `Standby`.
    pub follow: Option<Box<Follow>>,
    /// The agent's backup and restore tasks; `None` if the replica set is not backed up.
    pub tasks: Option<Box<Tasks>>,
    /// The workflows (table copies) to run. `None` unless the tablet is a stable primary that has some.
    pub workflows: Option<Box<WorkflowOrders>>,
    /// Non-empty while shards are being moved to this replica set by CLONE. The replication source is then another
    /// set's primary, and a tablet that lacks these transactions must clone that primary.
    pub clone_base: GtidSet,
    /// The epoch of the last forced move or accepted loss, or zero. The first primary after it skips ids in all sequences.
    pub forced_epoch: Epoch,
}

impl Desired {
    /// Removes the password, so that the state can be shown to operators and saved on a host's disk.
    #[must_use]
    pub fn without_secrets(self) -> Self {
        Self {
            follow: self.follow.map(|it| Box::new(it.without_password())),
            ..self
        }
    }
}
