//! A router that reads two or three replica sets: it checks its snapshots, and stops commits if they keep differing.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use vt_agent_core::snapshots::{Reader, Servers, Step, Sums};
use vt_proto::atomic_commit::CommitId;

use super::{
    Sabotage,
    router::Transfer,
    server::{SETS, SetEpoch, Shared, name},
};

const WAIT_MS_MAX: u64 = 2_000;

/// The transfers whose rows each replica set has.
pub type Contents = BTreeMap<usize, BTreeSet<CommitId>>;

pub struct SnapshotReader {
    places: Vec<SetEpoch>,
    since_ms: u64,
    reader: Reader,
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
            reader: Reader {
                differed: 0,
                joins_late: false,
                can_reopen: shared.rng.random_bool(0.7),
                servers: Servers::Primaries,
            },
            locked: 0,
            settled: 0,
            awaited: None,
            contents: Contents::new(),
        }
    }

    fn differs(&self, transfers: &[Transfer]) -> bool {
        let mut sums = Sums::default();
        for (set, rows) in &self.contents {
            for transfer in transfers.iter().filter(|it| rows.contains(&it.id)) {
                for peer in transfer.writers.iter().filter(|it| *it != set) {
                    sums.add(&name(*set), name(*peer), transfer.mark);
                }
            }
        }
        !sums
            .differences(|it| self.contents.keys().any(|set| name(*set) == *it))
            .is_empty()
    }

    /// Advances the reader. Once it has ended, returns the contents that it saw, which are empty if it failed.
    pub fn step(&mut self, shared: &mut Shared, transfers: &[Transfer]) -> Option<Contents> {
        let is_gated = self.reader.next() == Step::Gate;
        if !is_gated
            && self.contents.len() == self.places.len()
            && shared.sabotage != Some(Sabotage::SkipsCheckOfSnapshots)
            && self.differs(transfers)
        {
            self.reader.differed += 1;
            self.contents.clear();
            return None;
        }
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
        if let Some(place) = self.places.get(self.locked).filter(|_| is_gated) {
            let server = shared.at(*place);
            server.is_gate_wanted = true;
            self.locked += usize::from(server.gate_holders.is_empty());
        } else if let Some(place) = self
            .places
            .get(self.settled)
            .filter(|_| is_gated && !is_careless)
        {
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
