//! Decides which replica sets a keyspace's stream must read from its position, and which transactions may come next.
//! Pure.
//!
//! After a move of shards, a client gets the old replica set's log up to the switch, and then the new one's.

use std::collections::{BTreeSet, VecDeque};

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::moves::Handover;
use vt_proto::routing::KeyspaceRoute;

use crate::stream::fold::Gtid;

#[derive(Debug, Default)]
pub struct ReadOrder {
    /// The replica sets that hold the keyspace's shards now.
    present: BTreeSet<ReplicaSetName>,
    /// The shard moves between replica sets that the client's position has not reached, oldest first.
    pending: VecDeque<Handover>,
    known: u64,
    /// The GTIDs up to the last shard move that the client's position has reached.
    pub passed: GtidSet,
}

impl ReadOrder {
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

    /// Removes the pending shard moves that the GTID position `have` has reached. Returns whether there were any.
    pub fn advance(&mut self, have: &mut GtidSet) -> bool {
        let count = self.pending.len();
        // A client that started on the new replica set after the whole keyspace had moved skips all earlier moves.
        let is_start = |it: &Handover| {
            let of_old = it.closed_at.subtract(&it.opened_at);
            it.are_first
                && it.are_last
                && have.contains(&it.opened_at)
                && of_old.subtract(have) == of_old
        };
        let passed = self
            .pending
            .iter()
            .rposition(is_start)
            .map_or(0, |at| at + 1);
        for it in self.pending.drain(..passed) {
            self.passed = self.passed.union(&it.closed_at).union(&it.opened_at);
            *have = have.union(&it.closed_at).union(&it.opened_at);
        }
        while let Some(passed) = self.pending.pop_front_if(|it| have.contains(&it.closed_at)) {
            self.passed = self
                .passed
                .union(&passed.closed_at)
                .union(&passed.opened_at);
            // Skip the new replica set's log before the switch: it has only copied rows, and may have been purged.
            if passed.are_first {
                *have = have.union(&passed.opened_at);
            }
        }
        self.pending.len() < count
    }

    /// The replica sets that held the shards before the moves that the client has yet to reach.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::moved::tests::{gtids, handover};

    #[test]
    fn the_target_replica_set_of_a_move_is_streamed_only_after_the_cutover() {
        let (a, b): (ReplicaSetName, ReplicaSetName) = ("a".parse().unwrap(), "b".parse().unwrap());
        let mut read_order = ReadOrder {
            present: [a.clone(), b.clone()].into(),
            pending: [handover()].into(),
            known: 1,
            ..ReadOrder::default()
        };
        let source = gtids("B:1").sources().next().unwrap().clone();
        let mut have = gtids("A:1-9");
        assert!(!read_order.advance(&mut have));
        assert_eq!(read_order.sets(), [a.clone()].into());
        assert_eq!(
            [5, 6].map(|it| read_order.allows(&b, &(source.clone(), it))),
            [true, false]
        );

        have = gtids("A:1-10");
        assert!(read_order.advance(&mut have));
        assert_eq!(have, gtids("A:1-10,B:1-5"));
        assert_eq!(read_order.sets(), [a, b.clone()].into());
        assert!(read_order.allows(&b, &(source, 6)));
    }

    #[test]
    fn a_stream_that_began_after_a_data_move_skips_the_old_replica_sets_binlog() {
        let whole = Handover {
            are_last: true,
            ..handover()
        };
        for (position, is_past) in [("B:1-7", true), ("B:1-4", false), ("A:1-9,B:1-7", false)] {
            let mut read_order = ReadOrder {
                pending: [whole.clone()].into(),
                ..ReadOrder::default()
            };
            assert_eq!(
                read_order.advance(&mut gtids(position)),
                is_past,
                "{position}"
            );
        }
    }
}
