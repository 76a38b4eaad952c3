//! Holds the newest routing snapshot. Every statement reads it; it is replaced atomically and never modified.
//!
//! It never contacts a coordinator: the code that receives a snapshot publishes it here.

mod alters;
mod fence;
mod used_sets;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use tokio::sync::watch;
use vt_proto::cluster::{Kinship, kinship};
use vt_proto::epoch::{Epoch, Revision};
use vt_proto::ids::{KeyspaceName, ReplicaSetName};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, RoutingVersion, ServingState};

pub use self::fence::{Fence, InUse};
pub use self::used_sets::UsedSets;

/// The routers' view of the cluster. Clones share it.
#[derive(Debug, Clone)]
pub struct Topology {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    current: ArcSwap<RoutingSnapshot>,
    /// The address of `current`. No other snapshot can have it while somebody holds that one to compare it.
    address: AtomicUsize,
    /// Whether any keyspace has routing rules. Cached here, because every statement checks it.
    has_rules: AtomicBool,
    /// Whether any keyspace is held for a workflow's switch, has shards that are being moved, or has outdated routing.
    has_holds: AtomicBool,
    /// Counts the published snapshots. Tasks that wait for a routing change watch it.
    taken: watch::Sender<u64>,
    /// The highest epoch ever seen of each replica set: a primary below it is never used again.
    highest: Mutex<BTreeMap<ReplicaSetName, Epoch>>,
    /// The routing version at which tables last moved from or to each keyspace. Snapshots forget completed moves.
    table_switches: Mutex<BTreeMap<KeyspaceName, RoutingVersion>>,
    alters: alters::Alters,
    used: Arc<UsedSets>,
    fence: Fence,
}

impl Default for Topology {
    fn default() -> Self {
        Self::new(RoutingSnapshot::default())
    }
}

impl Topology {
    #[must_use]
    pub fn new(first: RoutingSnapshot) -> Self {
        let topology = Self {
            shared: Arc::new(Shared {
                current: ArcSwap::from_pointee(RoutingSnapshot::default()),
                address: AtomicUsize::new(0),
                has_rules: AtomicBool::new(false),
                has_holds: AtomicBool::new(false),
                taken: watch::Sender::new(0),
                highest: Mutex::new(BTreeMap::new()),
                table_switches: Mutex::default(),
                alters: alters::Alters::default(),
                used: Arc::default(),
                fence: Fence::default(),
            }),
        };
        topology.publish(first);
        topology
    }

    /// Installs a snapshot, unless it is older than the current one, and returns whether it did. A replica set whose
    /// epoch is below the highest seen is marked as moving, because its primary was replaced.
    pub fn publish(&self, snapshot: impl Into<Arc<RoutingSnapshot>>) -> bool {
        let mut snapshot = snapshot.into();
        let mut highest = self
            .shared
            .highest
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let current = self.shared.current.load();
        match kinship(&snapshot.cluster_id, &current.cluster_id) {
            Kinship::Older => return false,
            // Versions also compare across a restore: restored coordinators continue above all the old version numbers.
            Kinship::Same | Kinship::Newer if snapshot.version < current.version => return false,
            Kinship::Same | Kinship::Newer => {}
            Kinship::Foreign => highest.clear(),
        }
        let mut held = Vec::new();
        for (index, set) in snapshot.replica_sets.iter().enumerate() {
            // Most replica sets are unchanged since the previous snapshot, and need no check.
            let before = current.replica_sets.get(index);
            if before.is_some_and(|before| Arc::ptr_eq(before, set)) {
                continue;
            }
            match highest.get_mut(&set.name) {
                Some(seen) if set.epoch < *seen => {
                    tracing::warn!(replica_set = %set.name, epoch = %set.epoch, highest = %seen,
                        "a routing snapshot names an older primary: statements for its replica set wait for a newer snapshot");
                    held.push(index);
                }
                Some(seen) => *seen = set.epoch,
                None => drop(highest.insert(set.name.clone(), set.epoch)),
            }
        }
        if !held.is_empty() {
            let snapshot = Arc::make_mut(&mut snapshot);
            for index in held {
                let set = Arc::make_mut(&mut snapshot.replica_sets[index]);
                set.state = ServingState::Moving;
                set.primary = None;
            }
        }
        self.note_table_switches(&current, &snapshot);
        self.shared.alters.note(&current, &snapshot);
        let has_rules = snapshot
            .keyspaces
            .iter()
            .any(|it| it.routing_rules.is_some());
        self.shared.has_rules.store(has_rules, Ordering::Release);
        let has_holds = snapshot
            .keyspaces
            .iter()
            .any(|it| it.is_held() || it.moving().is_some());
        self.shared.has_holds.fetch_or(has_holds, Ordering::Release);
        // First the address: a session that has loaded the new snapshot must not find that the old one is current.
        let address = Arc::as_ptr(&snapshot).addr();
        self.shared.address.store(address, Ordering::SeqCst);
        self.shared.current.store(Arc::clone(&snapshot));
        // Only now, or a statement could find no obstacle and the old snapshot.
        let is_outdated = self.shared.fence.update(&snapshot, &BTreeMap::new());
        self.shared
            .has_holds
            .store(has_holds || is_outdated, Ordering::Release);
        self.shared.taken.send_modify(|count| *count += 1);
        true
    }

    /// Takes a server's rows of layouts: the revision that routers need for each keyspace, by its number.
    pub fn note_layouts(&self, rows: &BTreeMap<u32, Revision>) {
        if rows.is_empty() {
            return;
        }
        let _no_publishing = self.shared.highest.lock();
        if self.shared.fence.update(&self.load(), rows) {
            self.shared.has_holds.store(true, Ordering::Release);
        }
    }

    #[must_use]
    pub fn fence(&self) -> &Fence {
        &self.shared.fence
    }

    fn note_table_switches(&self, before: &RoutingSnapshot, now: &RoutingSnapshot) {
        let count = |it: &KeyspaceRoute| it.workflows.iter().find_map(|it| it.table_switches);
        let mut known = self
            .shared
            .table_switches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        known.retain(|name, _| now.keyspace(name.as_str()).is_some());
        for keyspace in now.keyspaces.iter().filter(|it| count(it) > Some(0)) {
            if before.keyspace(keyspace.name.as_str()).and_then(count) != count(keyspace) {
                known.insert(keyspace.name.clone(), now.version);
            }
        }
    }

    /// The keyspaces from or to which tables have moved since the routing snapshot `before`.
    #[must_use]
    pub fn table_switches_since(&self, before: &RoutingSnapshot) -> Vec<String> {
        let known = self
            .shared
            .table_switches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let newer = known.iter().filter(|it| *it.1 > before.version);
        newer.map(|it| it.0.to_string()).collect()
    }

    #[must_use]
    pub fn alters(&self) -> &alters::Alters {
        &self.shared.alters
    }

    #[must_use]
    #[inline]
    pub fn used(&self) -> &Arc<UsedSets> {
        &self.shared.used
    }

    #[must_use]
    pub fn load(&self) -> Arc<RoutingSnapshot> {
        self.shared.current.load_full()
    }

    #[must_use]
    pub fn has_rules(&self) -> bool {
        self.shared.has_rules.load(Ordering::Acquire)
    }

    #[must_use]
    pub fn has_holds(&self) -> bool {
        self.shared.has_holds.load(Ordering::Acquire)
    }

    /// Whether `snapshot` is the current one. Cheap: it changes no reference count.
    #[must_use]
    #[inline]
    pub fn is_current(&self, snapshot: &Arc<RoutingSnapshot>) -> bool {
        self.shared.address.load(Ordering::SeqCst) == Arc::as_ptr(snapshot).addr()
    }

    /// A receiver that is notified of every new snapshot.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.shared.taken.subscribe()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use vt_proto::routing::{ReplicaSetRoute, RoutingVersion};
    use vt_proto::topology::Endpoint;

    pub(crate) fn snapshot(revision: u64, epoch: u64) -> RoutingSnapshot {
        let primary = (
            "zone1-1".parse().unwrap(),
            Endpoint {
                host: "127.0.0.1".to_owned(),
                port: 3306,
            },
        );
        RoutingSnapshot {
            cluster_id: "c".to_owned(),
            version: RoutingVersion {
                revision: Revision(revision),
                health: 0,
            },
            replica_sets: vec![Arc::new(ReplicaSetRoute {
                name: "rs0".parse().unwrap(),
                epoch: Epoch(epoch),
                state: ServingState::Serving,
                primary: Some(primary),
                replicas: Vec::new(),
                candidate: None,
                atomic_commits: Default::default(),
                lineage: 0,
                busy: Vec::new(),
            })],
            ..RoutingSnapshot::default()
        }
    }

    #[test]
    fn a_keyspace_is_outdated_until_routing_reaches_the_revision_of_its_row() {
        let with_shop = |revision| RoutingSnapshot {
            keyspaces: vec![Arc::new(KeyspaceRoute {
                name: "shop".parse().unwrap(),
                shards: Vec::new(),
                vschema: None,
                routing_rules: None,
                workflows: Vec::new(),
                handovers: Vec::new(),
                layouts: Vec::new(),
                last_switch: None,
                is_changing_columns: false,
                online_ddl: false,
                transaction_mode: None,
            })],
            ..snapshot(revision, 1)
        };
        let topology = Topology::new(with_shop(5));
        let is_outdated = || {
            let outdated = topology.fence().outdated(&topology.load());
            assert_eq!(topology.has_holds(), !outdated.is_empty());
            topology.has_holds()
        };
        let note = |cluster, revision| {
            let number = vt_proto::layouts::keyspace_number(cluster, "shop");
            topology.note_layouts(&[(number, Revision(revision))].into());
        };
        note("another", 9);
        note("c", 5);
        assert!(!is_outdated());
        note("c", 8);
        // A replica that lags has an older row.
        note("c", 6);
        topology.publish(with_shop(7));
        assert!(is_outdated());
        topology.publish(with_shop(8));
        assert!(!is_outdated());
    }

    #[test]
    fn an_older_snapshot_is_ignored() {
        let topology = Topology::new(snapshot(5, 1));
        assert!(!topology.publish(snapshot(4, 1)));
        assert!(topology.publish(snapshot(5, 1)));
        assert_eq!(topology.load().version.revision, Revision(5));
    }

    #[test]
    fn a_replica_set_reported_with_an_older_epoch_is_treated_as_changing_its_primary() {
        let topology = Topology::new(snapshot(1, 3));
        let mut changes = topology.subscribe();
        changes.mark_unchanged();
        assert!(topology.publish(snapshot(2, 2)));
        assert!(changes.has_changed().unwrap());
        let held = topology.load();
        assert_eq!(held.replica_sets[0].state, ServingState::Moving);
        assert_eq!(held.replica_sets[0].primary, None);
        assert!(topology.publish(snapshot(3, 4)));
        assert_eq!(topology.load().replica_sets[0].state, ServingState::Serving);
    }
}
