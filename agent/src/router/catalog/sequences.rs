//! The numbers that a router's thread has taken from a sequence and not given out yet.

use std::time::{Duration, Instant};

use vt_proto::routing::RoutingSnapshot;

/// While fewer are made in a second than this, a router takes no more numbers than it needs: so they rise in time over all routers.
const CALM_RATE: u64 = 200;
const RATE_TIME: Duration = Duration::from_secs(1);

/// What a router has taken of a sequence and not given yet.
#[derive(Debug, Clone, Copy)]
pub struct Block {
    pub next: u64,
    pub end: u64,
    /// The most that its table lets a router take at once.
    cache: u64,
    since: Instant,
    /// Numbers given since then.
    given: u64,
    /// As it was before the numbers were taken.
    pub history: History,
}

impl Block {
    pub fn new(cache: u64) -> Self {
        Self {
            next: 0,
            end: 0,
            cache,
            since: Instant::now(),
            given: 0,
            history: History::default(),
        }
    }

    /// Gives so many, if they are there.
    pub fn give(&mut self, count: u64) -> Option<u64> {
        let first = self.next;
        if self.end - first < count {
            return None;
        }
        self.next += count;
        Some(first)
    }

    /// How many to take for the next that asks for `count`.
    pub fn wanted(&mut self, count: u64, now: Instant) -> u64 {
        if now - self.since >= RATE_TIME {
            (self.since, self.given) = (now, 0);
        }
        self.given += count;
        match self.given > CALM_RATE {
            true => count.max(self.cache),
            false => count,
        }
    }
}

/// Tells whether the table of a sequence may have gone back in time between two snapshots.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct History {
    /// Changes with each new primary of the sequence's replica set.
    pub epochs: u64,
    /// Zero while that replica set was never restored. Then it changes with each restore of any set, which may bring rows back.
    pub restores: u64,
}

impl History {
    pub fn of(snapshot: &RoutingSnapshot, keyspace: &str) -> Self {
        let shards = snapshot.keyspace(keyspace).map(|it| &it.shards);
        let mut history = Self::default();
        for shard in shards.into_iter().flatten() {
            if let Some(set) = snapshot.replica_set(&shard.replica_set) {
                history.epochs += set.epoch.0;
                history.restores += set.lineage;
            }
        }
        if history.restores > 0 {
            history.restores = snapshot.replica_sets.iter().map(|it| it.lineage).sum();
        }
        history
    }
}
