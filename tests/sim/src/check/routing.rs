//! Checks the published routing: shards cover the key range exactly once and stay on their replica sets, and a failover
//! in one replica set changes no other set's route.

use vt_proto::{
    epoch::Epoch,
    ids::{ReplicaSetName, TabletAlias},
    routing::{KeyspaceRoute, RoutingSnapshot, RoutingVersion, ServingState},
};

use super::Violation;

/// The fields that determine where a router sends writes.
type WriteRoute = (Epoch, ServingState, Option<TabletAlias>);

/// Watches a sharded keyspace and a replica set that no fault touches.
#[derive(Debug)]
pub struct Routing {
    keyspace: &'static str,
    /// The replica set of each shard, in the order of their ranges.
    placement: Vec<ReplicaSetName>,
    untouched: ReplicaSetName,
    newest: Option<RoutingVersion>,
    has_keyspace: bool,
    /// The write route of the replica set that no fault touches, as first published when it began to serve.
    route: Option<WriteRoute>,
}

impl Routing {
    pub fn new(
        keyspace: &'static str,
        placement: Vec<ReplicaSetName>,
        untouched: ReplicaSetName,
    ) -> Self {
        Self {
            keyspace,
            placement,
            untouched,
            newest: None,
            has_keyspace: false,
            route: None,
        }
    }

    /// Whether the keyspace was published and the fault-free set has served. Until then the checks prove nothing.
    pub fn has_seen_both(&self) -> bool {
        self.has_keyspace && self.route.is_some()
    }

    /// Checks a snapshot that a coordinator has published.
    pub fn published(&mut self, snapshot: &RoutingSnapshot) -> Result<(), Violation> {
        for keyspace in &snapshot.keyspaces {
            check_cover(keyspace)?;
        }
        // A deposed leader may still publish older versions, which routers ignore.
        if self.newest >= Some(snapshot.version) {
            return Ok(());
        }
        self.newest = Some(snapshot.version);
        self.check_placement(snapshot)?;
        self.check_untouched(snapshot)
    }

    fn check_placement(&mut self, snapshot: &RoutingSnapshot) -> Result<(), Violation> {
        let name = self.keyspace;
        let Some(keyspace) = snapshot.keyspace(name) else {
            return if self.has_keyspace {
                Err(format!("keyspace {name} is no longer published"))
            } else {
                Ok(())
            };
        };
        self.has_keyspace = true;
        let sets = keyspace.shards.iter().map(|shard| &shard.replica_set);
        if !sets.eq(&self.placement) {
            let shards = &keyspace.shards;
            return Err(format!(
                "a shard of {name} is on the wrong replica set: {shards:?}"
            ));
        }
        let mut sets = self.placement.iter();
        match sets.find(|set| snapshot.replica_set(set).is_none()) {
            Some(set) => Err(format!("{name} has a shard on {set}, which has no route")),
            None => Ok(()),
        }
    }

    fn check_untouched(&mut self, snapshot: &RoutingSnapshot) -> Result<(), Violation> {
        let now: Option<WriteRoute> = snapshot.replica_set(&self.untouched).map(|set| {
            let primary = set.primary.as_ref().map(|(alias, _)| alias.clone());
            (set.epoch, set.state, primary)
        });
        if self.route.is_none() {
            self.route = now.filter(|(_, state, _)| *state == ServingState::Serving);
        } else if self.route != now {
            return Err(format!(
                "the route of the untouched set {} changed from {:?} to {now:?}",
                self.untouched, self.route
            ));
        }
        Ok(())
    }
}

/// Each shard begins where the one before it ends. An empty bound is the start or the end of the key range.
fn check_cover(keyspace: &KeyspaceRoute) -> Result<(), Violation> {
    // Where the next shard must begin; None once the end is reached.
    let mut next: Option<&[u8]> = Some(&[]);
    let mut is_contiguous = true;
    for shard in &keyspace.shards {
        let (from, to) = shard.range.bounds();
        is_contiguous &= next == Some(from);
        next = (!to.is_empty()).then_some(to);
    }
    if is_contiguous && next.is_none() {
        return Ok(());
    }
    Err(format!(
        "the shards of {} do not cover the key range exactly once: {:?}",
        keyspace.name, keyspace.shards
    ))
}
