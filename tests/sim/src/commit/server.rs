//! The primaries of the replica sets, and what all actors share.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use vt_proto::{atomic_commit::CommitId, ids::ReplicaSetName};

use super::{Sabotage, Seen};

pub const SETS: usize = 3;

pub fn name(set: usize) -> ReplicaSetName {
    ["a", "b", "c"][set].parse().expect("a valid name")
}

pub fn index(set: &ReplicaSetName) -> usize {
    usize::from(set.as_str().as_bytes()[0] - b'a')
}

/// One transaction in a binary log.
#[derive(Clone, Debug)]
pub enum Entry {
    Prepare(CommitId, usize),
    /// XA COMMIT or XA ROLLBACK.
    End(CommitId, usize, bool),
    /// The commit that decides the outcome: the replica sets with XA branches, and whether it also writes rows.
    Decision(CommitId, Vec<ReplicaSetName>, bool),
    /// An agent inserts an empty decision row to force a rollback. It has no effect if a decision exists.
    Asked(CommitId),
    Delete(Vec<CommitId>),
}

/// One primary in one epoch. Sessions see the acknowledged entries only.
#[derive(Clone, Default)]
pub struct Server {
    pub log: Vec<(u64, Entry)>,
    acknowledged: usize,
    pub is_down: bool,
    pub is_replaced: bool,
    /// The transfers whose rows are committed here.
    pub rows: BTreeSet<CommitId>,
    /// The prepared branches, each with its deciding replica set.
    pub prepared: BTreeMap<CommitId, usize>,
    pub decisions: BTreeMap<CommitId, Vec<ReplicaSetName>>,
    /// Decision rows that an open transaction has locked.
    pub locked: BTreeSet<CommitId>,
    pub gate_holders: BTreeSet<CommitId>,
    /// A snapshot reader holds, or waits for, the lock that blocks atomic commits on this server.
    pub is_gate_wanted: bool,
}

impl Server {
    pub fn acknowledge(&mut self) {
        let Some((_, entry)) = self.log.get(self.acknowledged).cloned() else {
            return;
        };
        self.acknowledged += 1;
        match entry {
            Entry::Prepare(id, decider) => drop(self.prepared.insert(id, decider)),
            Entry::End(id, _, commits) => {
                self.prepared.remove(&id);
                self.rows.extend(commits.then_some(id));
                self.gate_holders.remove(&id);
            }
            Entry::Decision(id, participants, has_rows) => {
                self.decisions.insert(id, participants);
                self.rows.extend(has_rows.then_some(id));
                self.locked.remove(&id);
                self.gate_holders.remove(&id);
            }
            Entry::Asked(id) => drop(self.decisions.entry(id).or_default()),
            Entry::Delete(ids) => self.decisions.retain(|id, _| !ids.contains(id)),
        }
    }

    pub fn is_at_rest(&self) -> bool {
        self.acknowledged == self.log.len()
    }

    fn is_committing(&self, id: CommitId) -> bool {
        self.log[self.acknowledged..]
            .iter()
            .any(|(_, entry)| match entry {
                Entry::Prepare(it, _) | Entry::End(it, ..) | Entry::Decision(it, ..) => *it == id,
                Entry::Asked(_) | Entry::Delete(_) => false,
            })
    }

    /// Whether XA COMMIT or XA ROLLBACK would find the branch.
    pub fn can_end(&self, id: CommitId) -> bool {
        self.prepared.contains_key(&id) && !self.is_committing(id)
    }

    /// Closes a transaction's connection. A commit in progress continues, and a prepared branch keeps its locks.
    pub fn disconnect(&mut self, id: CommitId) {
        if !self.is_committing(id) && !self.prepared.contains_key(&id) {
            self.locked.remove(&id);
            self.gate_holders.remove(&id);
        }
    }

    /// The primary after a failover: it has all acknowledged log entries, plus `more` unacknowledged ones.
    pub fn successor(&self, more: usize) -> Self {
        let mut next = Self::default();
        next.log
            .extend(self.log.iter().take(self.acknowledged + more).cloned());
        (0..next.log.len()).for_each(|_| next.acknowledge());
        next
    }
}

/// Identifies one primary by the index of its replica set and its epoch.
pub type SetEpoch = (usize, usize);
/// A write that waits for its acknowledgement.
pub type Pending = (SetEpoch, usize);

pub struct Shared {
    pub rng: StdRng,
    pub now_ms: u64,
    pub sets: [Vec<Server>; SETS],
    pub sabotage: Option<Sabotage>,
    pub seen: Seen,
    pub trace: Option<Vec<String>>,
}

impl Shared {
    pub fn at(&mut self, (set, epoch): SetEpoch) -> &mut Server {
        &mut self.sets[set][epoch]
    }

    pub fn primary(&self, set: usize) -> SetEpoch {
        (set, self.sets[set].len() - 1)
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:6} {}", self.now_ms, text()));
        }
    }

    pub fn write(&mut self, place: SetEpoch, entry: Entry) -> Pending {
        self.note(|| format!("{place:?} logs {entry:?}"));
        let now_ms = self.now_ms;
        let log = &mut self.at(place).log;
        log.push((now_ms, entry));
        (place, log.len())
    }

    /// Whether the write was acknowledged (`false`: its client will never see that). `None`: it is still waiting.
    pub fn outcome(&mut self, (place, length): Pending) -> Option<bool> {
        let server = self.at(place);
        match server.acknowledged >= length {
            _ if server.is_down => Some(false),
            true => Some(true),
            false => server.is_replaced.then_some(false),
        }
    }
}
