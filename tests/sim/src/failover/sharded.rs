//! A second replica set, and a sharded keyspace on both sets.
//!
//! The second set has real agents, but no clients and no faults of its own: its route must stay as it is, whatever
//! happens to the first set and to the coordinators.

use std::sync::Arc;

use vt_coordinator_core::intent;
use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    routing::{RoutingSnapshot, ServingState},
};

use super::{
    host::Host,
    sabotage::Sabotage,
    world::{World, tablet},
};
use crate::check::routing::Routing;

pub(super) const KEYSPACE: &str = "sharded";
const SECOND_SET_TABLETS: usize = 2;
const SHARDS: u32 = 4;
/// The interval between requests to create the keyspace; a multiple of the simulation's periodic check interval.
const REQUEST_PERIOD_MS: u64 = 500;

fn second_set() -> ReplicaSetName {
    "rs-2".parse().expect("a name")
}

impl World {
    /// Adds the second replica set. Its hosts are numbered after those that faults can hit.
    pub(super) fn add_second_set(&mut self) {
        let (first, second) = (self.set.clone(), second_set());
        for _ in 0..SECOND_SET_TABLETS {
            let index = self.hosts.len();
            self.hosts.push(Host::new(index, tablet(index, &second)));
            self.routers.push(Arc::default());
        }
        let placement = vec![first.clone(), first, second.clone(), second.clone()];
        self.routing = Some(Routing::new(KEYSPACE, placement, second));
    }

    /// How many hosts the first replica set has. They are numbered from 0.
    pub(super) fn first_set_size(&self) -> usize {
        let hosts = self.hosts.iter();
        hosts.filter(|it| it.tablet.replica_set == self.set).count()
    }

    /// Requests the keyspace until it exists: a request is refused until both sets are known, and may be lost with a
    /// leader.
    pub(super) fn ask_sharded_keyspace(&mut self) {
        if self.routing.is_none() || !self.now_ms.is_multiple_of(REQUEST_PERIOD_MS) {
            return;
        }
        let name: KeyspaceName = KEYSPACE.parse().expect("a keyspace name");
        if self.committed.keyspaces.contains_key(&name) {
            return;
        }
        let sets = [self.set.clone(), second_set()];
        self.ask("sharded", |core, request, now| {
            intent::create_sharded_keyspace(core.state(), &name, SHARDS, &sets, request, now)
        });
    }

    /// Passes a published snapshot to the routing checker.
    pub(super) fn check_routing(&mut self, snapshot: &RoutingSnapshot) {
        let Some(routing) = &mut self.routing else {
            return;
        };
        let result = match self.sabotage {
            Some(sabotage) => routing.published(&spoil(snapshot.clone(), sabotage)),
            None => routing.published(snapshot),
        };
        self.check(result);
    }
}

/// Corrupts a routing snapshot as a coordinator with the deliberate bug `sabotage` would.
fn spoil(mut snapshot: RoutingSnapshot, sabotage: Sabotage) -> RoutingSnapshot {
    let mut keyspaces = snapshot.keyspaces.iter_mut();
    let keyspace = keyspaces.find(|it| it.name.as_str() == KEYSPACE);
    match (sabotage, keyspace) {
        (Sabotage::OmitShard, Some(keyspace)) => {
            Arc::make_mut(keyspace).shards.remove(1);
        }
        (Sabotage::MisplaceShard, Some(keyspace)) => {
            Arc::make_mut(keyspace).shards[0].replica_set = second_set();
        }
        (Sabotage::HoldEverySet, _) => {
            let mut sets = snapshot.replica_sets.iter();
            if sets.any(|set| set.state == ServingState::Moving) {
                for set in &mut snapshot.replica_sets {
                    Arc::make_mut(set).state = ServingState::Moving;
                }
            }
        }
        _ => {}
    }
    snapshot
}

#[cfg(test)]
mod tests {
    use crate::{
        failover::{Plan, Sabotage},
        runs::{Seeds, failing, tell},
    };

    const SEEDS: Seeds = Seeds {
        variables: "VT_SIM",
        usual: 10,
    };

    fn sharded(seed: u64) -> Plan {
        Plan {
            sharded: true,
            ..Plan::of(seed)
        }
    }

    #[test]
    fn a_failover_changes_neither_shard_placement_nor_the_route_of_another_replica_set() {
        SEEDS.hold(1, sharded);
        let has_failover = (1..=20).any(|seed| tell(&sharded(seed)).seen.epochs > 1);
        assert!(has_failover, "no primary changed");
    }

    #[test]
    fn the_checker_detects_deliberately_corrupted_routing_snapshots() {
        for (sabotage, words) in [
            (Sabotage::OmitShard, "do not cover the key range"),
            (Sabotage::MisplaceShard, "on the wrong replica set"),
            (Sabotage::HoldEverySet, "the route of the untouched set"),
        ] {
            let plan = |seed| Plan {
                sabotage: Some(sabotage),
                ..sharded(seed)
            };
            let found = failing(1..=20, plan, |violation| violation.contains(words), 1);
            assert!(!found.is_empty(), "{sabotage:?} was not noticed");
        }
    }
}
