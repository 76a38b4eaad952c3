//! The routing snapshot, which contains only what routers need. It is versioned, replaced atomically, and saved on disk
//! by every agent.
//!
//! Snapshots share their unchanged parts: applying a delta copies pointers, not routes.

use std::sync::Arc;

mod delta;
mod handover;
mod load;

pub use delta::{DeltaError, RoutingDelta, RoutingUpdate};
pub use handover::Handover;
pub use load::Writers;

use crate::{
    epoch::{Epoch, Revision},
    ids::{CellName, KeyspaceName, ReplicaSetName, TabletAlias},
    keyrange::KeyRange,
    query_rule::QueryRule,
    topology::{CellPolicy, Endpoint, TabletKind},
    user::User,
    wire::{BusyTablet, WorkflowRoute},
};

/// The version of a routing snapshot. Versions are ordered by committed revision, then by health changes seen since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoutingVersion {
    pub revision: Revision,
    /// How many times the tablets' health has changed the routing since this revision of the topology.
    pub health: u64,
}

/// A shard, with its replica set and schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRoute {
    pub range: KeyRange,
    /// The MySQL schema to use on the backend.
    pub schema: String,
    pub replica_set: ReplicaSetName,
}

/// A keyspace and its shards, in order of their ranges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceRoute {
    pub name: KeyspaceName,
    pub shards: Vec<ShardRoute>,
    /// The vschema, as JSON in Vitess' format. `None` if the keyspace is not sharded.
    pub vschema: Option<String>,
    /// The routing rules for this keyspace's table names, as a Vitess vschema that contains nothing else.
    pub routing_rules: Option<String>,
    pub workflows: Vec<WorkflowRoute>,
    /// The most recent cut-overs that moved shards of this keyspace to another replica set, oldest first.
    pub handovers: Vec<Handover>,
    /// The shards before and after the most recent shardings, splits and merges, newest first.
    pub layouts: Vec<crate::wire::LoggedLayout>,
    /// The most recent cut-over of a schema change or sharding workflow.
    pub last_switch: Option<crate::wire::WorkflowSwitch>,
    /// A schema change is altering columns in the shards, so routers must not cache them.
    pub is_changing_columns: bool,
    /// Copied from the keyspace's record.
    pub online_ddl: bool,
    /// Copied from the keyspace's record.
    pub transaction_mode: Option<crate::atomic_commit::TransactionMode>,
}

impl KeyspaceRoute {
    /// Whether new statements must wait, because a workflow of the keyspace is cutting over to its new tables.
    pub fn is_held(&self) -> bool {
        self.workflows.iter().any(|it| it.holds)
    }

    /// Whether some or all shards are being cut over to another replica set right now.
    pub fn is_handing_over(&self) -> bool {
        self.moving().is_some_and(|it| it.holds || it.holds_moving)
    }

    /// The unfinished workflow that moves some of this keyspace's shards, if any.
    pub fn moving(&self) -> Option<&WorkflowRoute> {
        self.workflows
            .iter()
            .find(|it| !it.moving_schemas.is_empty())
    }

    /// The cut-overs of shards to another replica set that the older snapshot `before` does not have.
    pub fn handovers_since(&self, before: &RoutingSnapshot) -> &[Handover] {
        let known = match before.keyspace(self.name.as_str()) {
            Some(before) => before.handovers.last().map_or(0, |it| it.number),
            None => u64::MAX,
        };
        &self.handovers[self.handovers.partition_point(|it| it.number <= known)..]
    }

    pub fn is_in_doubt(&self) -> bool {
        self.workflows.iter().any(|it| it.in_doubt)
    }

    /// Whether a workflow can switch the keyspace to other shards, or move some of its tables to another keyspace.
    pub fn has_two_layouts(&self) -> bool {
        self.workflows
            .iter()
            .any(|it| !it.other_schemas.is_empty() || it.table_switches.is_some())
    }
}

/// Whether writes may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServingState {
    /// The primary accepts writes.
    Serving,
    /// The primary is being replaced: hold new statements and transactions.
    Moving,
    /// The primary will soon be replaced by a candidate that must catch up first. Routers admit new writes and
    /// transactions one at a time.
    Slowed,
}

/// A tablet that answers reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaRoute {
    pub alias: TabletAlias,
    pub kind: TabletKind,
    pub mysql: Endpoint,
    /// Whether the replica was replicating without errors at its last report.
    pub healthy: bool,
    pub lag_ms: Option<u64>,
    /// Its last check has found rows that differ from the primary's, so nobody should clone it.
    pub has_differing_rows: bool,
}

impl ReplicaRoute {
    #[must_use]
    pub fn serves_reads(&self) -> bool {
        self.healthy && !self.has_differing_rows
    }
}

/// A replica set as routers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSetRoute {
    pub name: ReplicaSetName,
    pub epoch: Epoch,
    pub state: ServingState,
    /// None before the first primary and while one is being chosen.
    pub primary: Option<(TabletAlias, Endpoint)>,
    pub replicas: Vec<ReplicaRoute>,
    /// The tablet that will soon be primary of the next epoch. Routers connect to it in advance.
    pub candidate: Option<TabletAlias>,
    /// The last epoch in which a restore or an accepted data loss set the data back; zero if that never happened.
    pub lineage: u64,
    pub atomic_commits: crate::wire::AtomicCommits,
    /// The tablets whose load is not normal.
    pub busy: Vec<BusyTablet>,
}

/// Everything a router knows about the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingSnapshot {
    pub cluster_id: String,
    pub version: RoutingVersion,
    /// Sorted by name.
    pub keyspaces: Vec<Arc<KeyspaceRoute>>,
    /// Sorted by name.
    pub replica_sets: Vec<Arc<ReplicaSetRoute>>,
    /// Sorted by name.
    pub users: Vec<Arc<User>>,
    /// The ids of revoked certificates, sorted.
    pub revoked: Arc<[String]>,
    /// Sorted by id. Some may have expired.
    pub query_rules: Arc<[QueryRule]>,
    pub cell_policies: Arc<[CellPolicy]>,
}

impl RoutingSnapshot {
    pub fn cell_policy(&self, cell: &CellName) -> Option<&CellPolicy> {
        self.cell_policies.iter().find(|it| it.cell == *cell)
    }

    pub fn keyspace(&self, name: &str) -> Option<&KeyspaceRoute> {
        let found = self
            .keyspaces
            .binary_search_by(|keyspace| keyspace.name.as_str().cmp(name));
        found.ok().map(|index| &*self.keyspaces[index])
    }

    /// Whether the replica set takes part in atomic commits. One that has not reported yet does: if it cannot, the commit
    /// is rolled back.
    pub fn commits_atomically(&self, name: &ReplicaSetName) -> bool {
        let set = self.replica_set(name);
        set.is_some_and(|it| it.atomic_commits != crate::wire::AtomicCommits::Unsupported)
    }

    pub fn replica_set(&self, name: &ReplicaSetName) -> Option<&ReplicaSetRoute> {
        let found = self.replica_sets.binary_search_by(|set| set.name.cmp(name));
        found.ok().map(|index| &*self.replica_sets[index])
    }

    pub fn user(&self, name: &str) -> Option<&Arc<User>> {
        let found = self
            .users
            .binary_search_by(|user| user.name.as_str().cmp(name));
        found.ok().map(|index| &self.users[index])
    }
}
