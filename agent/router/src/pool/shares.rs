//! Limits how many of a server's connections one keyspace may use at a time. Otherwise clients that all wait for one
//! table would take every connection, and the other keyspaces of that replica set would get none.
//!
//! It only counts; the pool does the waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use prometheus_client::metrics::gauge::Gauge;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;

use super::limit::Limit;

/// The connections that one keyspace leaves to the others: an eighth. A pool of fewer than four has none to spare.
fn reserve(connections: usize) -> usize {
    (connections / 8).max(usize::from(connections >= 4))
}

#[derive(Debug, Default)]
pub struct Shares {
    /// The routing snapshot from which `crowded` was computed.
    snapshot: Option<Arc<RoutingSnapshot>>,
    /// Replica sets with more than one keyspace.
    crowded: BTreeSet<ReplicaSetName>,
    limits: BTreeMap<Endpoint, BTreeMap<String, Rc<Limit>>>,
}

impl Shares {
    /// The limit of a keyspace at a server to which the pool has `connections`. `None`: it may use them all.
    pub fn of(
        &mut self,
        snapshot: &Arc<RoutingSnapshot>,
        (set, endpoint): (&ReplicaSetName, &Endpoint),
        keyspace: &str,
        connections: usize,
    ) -> Option<Rc<Limit>> {
        if !self
            .snapshot
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, snapshot))
        {
            self.renew(snapshot);
        }
        if reserve(connections) == 0 || !self.crowded.contains(set) {
            return None;
        }
        if let Some(limit) = self.limits.get(endpoint).and_then(|it| it.get(keyspace)) {
            return Some(Rc::clone(limit));
        }
        // Use a dummy gauge, because the pool's overall limit already counts these connections in the metrics.
        let limit = Limit::new(connections - reserve(connections), Gauge::default());
        let of_server = self.limits.entry(endpoint.clone()).or_default();
        of_server.insert(keyspace.to_owned(), Rc::clone(&limit));
        Some(limit)
    }

    pub fn of_server(&self, endpoint: &Endpoint) -> Vec<Rc<Limit>> {
        let limits = self.limits.get(endpoint).into_iter();
        limits.flat_map(BTreeMap::values).cloned().collect()
    }

    fn renew(&mut self, snapshot: &Arc<RoutingSnapshot>) {
        let before = self.snapshot.replace(Arc::clone(snapshot));
        self.limits.retain(|_, limits| {
            limits.retain(|_, it| Rc::strong_count(it) > 1);
            !limits.is_empty()
        });
        if before.is_some_and(|it| it.keyspaces == snapshot.keyspaces) {
            return;
        }
        self.crowded.clear();
        let mut first = BTreeMap::new();
        for keyspace in &snapshot.keyspaces {
            for shard in &keyspace.shards {
                if *first.entry(&shard.replica_set).or_insert(&keyspace.name) != &keyspace.name {
                    self.crowded.insert(shard.replica_set.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eighth_of_the_pool_is_reserved_for_other_keyspaces() {
        assert_eq!([1, 3, 4, 15, 16, 64].map(reserve), [0, 0, 1, 1, 2, 8]);
    }
}
