//! What this router knows of the fence for outdated routers: the switches that servers have told it of before any
//! coordinator did, and the servers to which it has connections.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use vt_proto::epoch::Revision;
use vt_proto::ids::KeyspaceName;
use vt_proto::layouts::{RouterTag, keyspace_number};
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;

/// Keeps a server among those in use.
pub type InUse = Arc<()>;

#[derive(Debug)]
pub struct Fence {
    router: u64,
    /// The keyspaces that need newer routing than this router has, with its revision.
    needed: Mutex<BTreeMap<KeyspaceName, Revision>>,
    servers: Mutex<BTreeMap<Endpoint, Weak<()>>>,
}

impl Default for Fence {
    fn default() -> Self {
        Self {
            router: rand::random(),
            needed: Mutex::default(),
            servers: Mutex::default(),
        }
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Fence {
    #[must_use]
    pub fn tag(&self, routing: &RoutingSnapshot) -> RouterTag {
        RouterTag {
            router: self.router,
            revision: routing.version.revision,
        }
    }

    /// Adds a server's rows, and forgets what `routing` has caught up with. Returns whether a keyspace is outdated.
    pub(super) fn update(&self, routing: &RoutingSnapshot, rows: &BTreeMap<u32, Revision>) -> bool {
        let mut needed = locked(&self.needed);
        for keyspace in routing.keyspaces.iter().filter(|_| !rows.is_empty()) {
            let number = keyspace_number(&routing.cluster_id, keyspace.name.as_str());
            if let Some(revision) = rows.get(&number) {
                let known = needed.entry(keyspace.name.clone()).or_default();
                *known = (*known).max(*revision);
            }
        }
        needed.retain(|_, it| *it > routing.version.revision);
        !needed.is_empty()
    }

    /// The keyspaces that may have switched after this routing.
    #[must_use]
    pub fn outdated(&self, routing: &RoutingSnapshot) -> Vec<KeyspaceName> {
        let needed = locked(&self.needed);
        let ahead = needed.iter().filter(|it| *it.1 > routing.version.revision);
        ahead.map(|it| it.0.clone()).collect()
    }

    #[must_use]
    pub fn use_server(&self, endpoint: &Endpoint) -> InUse {
        let mut servers = locked(&self.servers);
        let known = servers.entry(endpoint.clone()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let new = InUse::default();
            *known = Arc::downgrade(&new);
            new
        })
    }

    #[must_use]
    pub fn servers_in_use(&self) -> Vec<Endpoint> {
        let mut servers = locked(&self.servers);
        servers.retain(|_, it| it.strong_count() > 0);
        servers.keys().cloned().collect()
    }
}
