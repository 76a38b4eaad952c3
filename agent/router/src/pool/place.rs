//! The server that was chosen for a session's statements, with the routing snapshot that it came from.
//!
//! `backend` makes the choice.

use std::rc::Rc;
use std::sync::Arc;

use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::{RoutingSnapshot, ShardRoute};
use vt_proto::topology::{Endpoint, TabletKind};

use super::bucket::{Bucket, Purpose};
use super::limit::Limit;

/// The replica set and schema of a shard. Cloning does not allocate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub replica_set: Rc<ReplicaSetName>,
    pub schema: Rc<str>,
}

impl Target {
    #[must_use]
    pub fn of(shard: &ShardRoute) -> Self {
        Self {
            replica_set: Rc::new(shard.replica_set.clone()),
            schema: shard.schema.as_str().into(),
        }
    }
}

/// A server for a session's statements, and the pool's bucket for it.
#[derive(Debug, Clone)]
pub struct ServerPlace {
    /// The routing snapshot from which this server was chosen.
    pub snapshot: Arc<RoutingSnapshot>,
    pub replica_set: ReplicaSetName,
    pub bucket: Rc<Bucket>,
    /// The keyspace's limit on pooled connections, if the server also holds other keyspaces.
    pub share: Option<Rc<Limit>>,
    pub schema: Option<Rc<str>>,
    /// Whether the keyspace has other shards, or may have.
    pub is_sharded: bool,
    /// Whether this primary is about to switch over, so that new writes are throttled.
    pub is_slowed: bool,
    /// The pool bucket for the next primary, if it is known.
    pub successor: Option<Rc<Bucket>>,
    /// The kind of replica that it was chosen as. `None` for the primary.
    pub kind: Option<TabletKind>,
}

impl ServerPlace {
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.bucket.key.endpoint
    }

    #[must_use]
    pub fn is_primary(&self) -> bool {
        matches!(self.bucket.key.purpose, Purpose::Primary(_))
    }

    /// Whether both lead to the same server, for the same purpose.
    #[must_use]
    pub fn is_same_server(&self, other: &ServerPlace) -> bool {
        let (key, other_key) = (&self.bucket.key, &other.bucket.key);
        self.replica_set == other.replica_set
            && key.endpoint == other_key.endpoint
            && key.purpose == other_key.purpose
    }

    /// Whether, according to `snapshot`, this server has lost the role that it was chosen for.
    #[must_use]
    pub fn is_replaced(&self, snapshot: &RoutingSnapshot) -> bool {
        let Some(set) = snapshot.replica_set(&self.replica_set) else {
            return true;
        };
        match self.bucket.key.purpose {
            Purpose::Primary(epoch) => set.epoch > epoch,
            // A replica that has become the primary may finish its reads.
            Purpose::Read => {
                let primary = set.primary.iter().map(|(_, mysql)| mysql);
                let replicas = set.replicas.iter().filter(|replica| replica.healthy);
                let mut present = primary.chain(replicas.map(|replica| &replica.mysql));
                !present.any(|mysql| mysql == self.endpoint())
            }
        }
    }
}
