//! Which replica sets a position of a keyspace has to read, and which of their transactions may come next. Pure.
//!
//! When shards have moved, a client gets the old replica set's log up to the switch before the new one's from there on.

use std::collections::{BTreeSet, VecDeque};

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::moves::Handover;
use vt_proto::routing::KeyspaceRoute;

use crate::router::stream::fold::Gtid;

#[derive(Debug, Default)]
pub struct Course {
    /// Where the shards are now.
    present: BTreeSet<ReplicaSetName>,
    /// The handovers that the client has not reached, oldest first.
    pending: VecDeque<Handover>,
    known: u64,
}

impl Course {
    pub fn follow(&mut self, keyspace: &KeyspaceRoute) {
        self.present = keyspace
            .shards
            .iter()
            .map(|it| it.replica_set.clone())
            .collect();
        let new = keyspace
            .handovers
            .iter()
            .filter(|it| it.number > self.known);
        self.pending.extend(new.cloned());
        self.known = keyspace.handovers.last().map_or(0, |it| it.number);
    }

    /// Passes the handovers that the position has reached, and says whether there was one.
    pub fn advance(&mut self, have: &mut GtidSet) -> bool {
        let count = self.pending.len();
        while let Some(passed) = self.pending.pop_front_if(|it| have.contains(&it.closed_at)) {
            // Until then that replica set's log has only copies, and may be purged.
            if passed.are_first {
                *have = have.union(&passed.opened_at);
            }
        }
        self.pending.len() < count
    }

    /// Those that had the shards before the pending handovers.
    pub fn sets(&self) -> BTreeSet<ReplicaSetName> {
        let mut sets = self.present.clone();
        for handover in self.pending.iter().rev() {
            sets.insert(handover.from.clone());
            if handover.are_first {
                sets.remove(&handover.to);
            }
        }
        sets
    }

    pub fn allows(&self, set: &ReplicaSetName, (source, number): &Gtid) -> bool {
        let mut arrivals = self.pending.iter().filter(|it| it.to == *set);
        arrivals.all(|it| it.opened_at.has(source, *number))
    }
}
