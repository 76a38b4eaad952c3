//! A simulated primary's agent: it ends XA branches that stay prepared too long, and deletes old commit decisions.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, seq::IndexedRandom};
use vt_agent_core::atomic_commit::{Watch, obsolete};
use vt_proto::{
    atomic_commit::{CommitId, Xid},
    ids::ReplicaSetName,
};

use super::{
    Sabotage,
    server::{Entry, Pending, SETS, SetEpoch, Shared, index, name},
};

/// The id of the dummy row that a primary writes to prove that it is still the primary.
pub const PROBE: CommitId = CommitId(0);

struct Question {
    id: CommitId,
    is_committed: bool,
    write: Pending,
}

#[derive(Default)]
struct Cleaning {
    rows: Vec<(CommitId, Vec<ReplicaSetName>)>,
    unasked: Vec<usize>,
    asking: Option<(BTreeSet<CommitId>, Pending)>,
    prepared: BTreeMap<ReplicaSetName, BTreeSet<CommitId>>,
}

pub struct Agent {
    pub place: SetEpoch,
    /// The latest epoch of each replica set that this agent knows of.
    pub routing: [usize; SETS],
    watch: Watch,
    question: Option<Question>,
    cleaning: Option<Cleaning>,
}

impl Agent {
    pub fn new(place: SetEpoch, routing: [usize; SETS]) -> Self {
        Self {
            place,
            routing,
            watch: Watch::default(),
            question: None,
            cleaning: None,
        }
    }

    pub fn step(&mut self, shared: &mut Shared) {
        if shared.rng.random_bool(0.5) {
            self.recover(shared)
        } else {
            self.clean(shared)
        }
    }

    /// Whether to trust a server's answer: only once `write` is acknowledged, proving it is primary. `None`: pending.
    fn believes(write: Pending, shared: &mut Shared) -> Option<bool> {
        let outcome = shared.outcome(write)?;
        Some(outcome || shared.sabotage == Some(Sabotage::BelievesAnyPrimary))
    }

    fn recover(&mut self, shared: &mut Shared) {
        if let Some(Question {
            id,
            is_committed,
            write,
        }) = self.question
        {
            let Some(counts) = Self::believes(write, shared) else {
                return;
            };
            self.question = None;
            if counts && shared.at(self.place).can_end(id) {
                shared.write(self.place, Entry::End(id, write.0.0, is_committed));
                shared.seen.committed_by_agents += usize::from(is_committed);
                shared.seen.rolled_back_by_agents += usize::from(!is_committed);
            }
            return;
        }
        let xid = |(id, decider): (&CommitId, &usize)| Xid {
            id: *id,
            number: 1,
            decider: name(*decider),
        };
        let prepared = shared.at(self.place).prepared.iter().map(xid).collect();
        let overdue = self.watch.overdue(prepared, shared.now_ms);
        let Some(Xid { id, decider, .. }) = overdue.choose(&mut shared.rng) else {
            return;
        };
        let place = (index(decider), self.routing[index(decider)]);
        let server = shared.at(place);
        if !server.is_down && !server.locked.contains(id) {
            self.question = Some(Question {
                id: *id,
                is_committed: server.decisions.get(id).is_some_and(|it| !it.is_empty()),
                write: shared.write(place, Entry::Asked(*id)),
            });
        }
    }

    fn clean(&mut self, shared: &mut Shared) {
        let Some(cleaning) = &mut self.cleaning else {
            let rows = Vec::from_iter(shared.at(self.place).decisions.clone());
            let unasked = BTreeSet::from_iter(rows.iter().flat_map(|it| &it.1).map(index));
            self.cleaning = (!rows.is_empty()).then(|| Cleaning {
                rows,
                unasked: unasked.into_iter().collect(),
                ..Cleaning::default()
            });
            return;
        };
        if let Some((found, write)) = cleaning.asking.clone() {
            if let Some(counts) = Self::believes(write, shared) {
                cleaning
                    .prepared
                    .extend(counts.then(|| (name(write.0.0), found)));
                cleaning.asking = None;
            }
        } else if let Some(set) = cleaning.unasked.pop() {
            let place = (set, self.routing[set]);
            if shared.sabotage == Some(Sabotage::DeletesUnasked) {
                cleaning.prepared.insert(name(set), BTreeSet::new());
            } else if !shared.at(place).is_down {
                let found = shared.at(place).prepared.keys().copied().collect();
                cleaning.asking = Some((found, shared.write(place, Entry::Asked(PROBE))));
            }
        } else {
            let ids = obsolete(&cleaning.rows, &cleaning.prepared);
            shared.write(self.place, Entry::Delete(ids));
            self.cleaning = None;
        }
    }
}
