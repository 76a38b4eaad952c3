//! A router that opens a consistent snapshot of two or three replica sets.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use vt_proto::atomic_commit::CommitId;

use super::{
    Sabotage,
    server::{SETS, SetEpoch, Shared},
};

const WAIT_MS_MAX: u64 = 2_000;

/// The transfers whose rows each replica set has.
pub type Contents = BTreeMap<usize, BTreeSet<CommitId>>;

pub struct SnapshotReader {
    places: Vec<SetEpoch>,
    since_ms: u64,
    locked: usize,
    settled: usize,
    awaited: Option<BTreeSet<CommitId>>,
    contents: Contents,
}

impl SnapshotReader {
    pub fn begin(shared: &mut Shared) -> Self {
        let left_out = shared.rng.random_range(0..=SETS);
        Self {
            places: (0..SETS)
                .filter(|it| *it != left_out)
                .map(|it| shared.primary(it))
                .collect(),
            since_ms: shared.now_ms,
            locked: 0,
            settled: 0,
            awaited: None,
            contents: Contents::new(),
        }
    }

    /// Advances the reader. Once it has ended, returns the contents that it saw, which are empty if it failed.
    pub fn step(&mut self, shared: &mut Shared) -> Option<Contents> {
        let has_failed = shared.now_ms - self.since_ms > WAIT_MS_MAX
            || self
                .places
                .iter()
                .any(|it| shared.at(*it).is_down || shared.at(*it).is_replaced);
        if has_failed || self.contents.len() == self.places.len() {
            self.places
                .iter()
                .for_each(|it| shared.at(*it).is_gate_wanted = false);
            shared.seen.snapshots += usize::from(!has_failed);
            return Some(if has_failed {
                Contents::new()
            } else {
                self.contents.clone()
            });
        }
        let is_careless = shared.sabotage == Some(Sabotage::IgnoresPreparedBranches);
        if let Some(place) = self.places.get(self.locked) {
            let server = shared.at(*place);
            server.is_gate_wanted = true;
            self.locked += usize::from(server.gate_holders.is_empty());
        } else if let Some(place) = self.places.get(self.settled).filter(|_| !is_careless) {
            let prepared = BTreeSet::from_iter(shared.at(*place).prepared.keys().copied());
            if self
                .awaited
                .get_or_insert_with(|| prepared.clone())
                .is_disjoint(&prepared)
            {
                (self.awaited, self.settled) = (None, self.settled + 1);
            }
        } else {
            let place = self.places[self.contents.len()];
            self.contents.insert(place.0, shared.at(place).rows.clone());
        }
        None
    }
}
