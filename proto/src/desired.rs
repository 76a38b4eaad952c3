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
    /// Be the primary of the epoch: drain to `start_gtid`, open, keep open.
    Primary {
        start_gtid: GtidSet,
        /// Acknowledgements that each OK must have: k.
        acks: u32,
        /// Permission to start mysqld again after this life of it ended. Without it an exited primary stays down.
        restart_after: Option<Incarnation>,
        /// Schemas that must exist.
        schemas: Vec<String>,
        schema_tasks: Vec<SchemaTask>,
        /// Write a row and report `confirmed` when it is acknowledged: then everything before it is acknowledged as well by
        /// those who may acknowledge now.
        confirm: bool,
        /// Let nobody connect with these accounts, leave no connection of theirs, and report `locked_out`.
        locked_out: Vec<String>,
    },
    /// Planned: stay primary in name, let transactions end within `grace_ms`, become read-only, report `demoted`. Never reopen alone.
    Demote { grace_ms: u64 },
    /// Promise the epoch, stop the IO thread whatever it shows, then report `revoked` (and `silent`) and what was received. The
    /// applier goes on.
    Revoke,
    /// Promise the epoch and stop serving as primary, at any price; report `fenced`.
    Fence,
    /// Fenced, and needed: when this life of mysqld ended, start it again, closed and without replication, so that its data can
    /// be read. Then report `fenced` as for `Fence`.
    Reveal { restart_after: Incarnation },
    /// Replicate from the source.
    Replica {
        source: Endpoint,
        source_alias: TabletAlias,
        /// Acknowledge what is received (semi-sync).
        acker: bool,
        /// What was kept of the epochs before: transactions of an ended epoch beyond it must be cut before mysqld starts.
        history: Vec<FinishedEpoch>,
        /// `Prepares`: it becomes primary soon, so it does now what writers would otherwise wait for, and reports `prepared`.
        /// `Awaited`: writers are held until it reports that it has received everything.
        candidacy: Candidacy,
    },
}

/// The whole of what one agent should make true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    pub alias: TabletAlias,
    pub replica_set: ReplicaSetName,
    /// Only grows; the agent refuses and reports an older one.
    pub generation: Generation,
    /// To be promised, on disk, before acting.
    pub epoch: Epoch,
    /// The accounts with which the other tablets of the replica set replicate, and those that clone it for a move: they must exist wherever one may have to connect to.
    pub replicas: Vec<String>,
    pub goal: Goal,
    /// The old server that the replica set follows. A tablet does so while it stands by.
    pub follow: Option<Box<Follow>>,
    /// None where the replica set is not backed up.
    pub tasks: Option<Box<Tasks>>,
    /// None unless the tablet is a stable primary that has workflows to run.
    pub workflows: Option<Box<WorkflowOrders>>,
    /// Not empty while shards move here by a clone. The source is then another replica set's primary, and a tablet that
    /// lacks these transactions must replace its data by a clone of it.
    pub clone_base: GtidSet,
}

impl Desired {
    /// As it is shown to operators and kept on a host's disk.
    #[must_use]
    pub fn without_secrets(self) -> Self {
        Self {
            follow: self.follow.map(|it| Box::new(it.without_password())),
            ..self
        }
    }
}
