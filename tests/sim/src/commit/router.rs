//! A simulated router that commits one money transfer atomically across replica sets.

use rand::{RngExt, seq::SliceRandom};
use vt_agent_core::atomic_commit::{
    Action, FailureOutcome, Participant, Protocol, Round, after_failure, protocol,
};
use vt_proto::{atomic_commit::CommitId, ids::ReplicaSetName};

use super::{
    Sabotage,
    server::{Entry, Pending, SETS, SetEpoch, Shared, name},
};

pub struct Transfer {
    pub id: CommitId,
    pub writers: Vec<usize>,
    pub mark: u64,
    /// The outcome that the client received. `None`: the commit is in progress.
    pub told: Option<FailureOutcome>,
    places: Vec<SetEpoch>,
    rounds: Vec<Round>,
    prepared_at: Vec<ReplicaSetName>,
    /// The statements of the commit's current phase that have not finished yet.
    running: Vec<(usize, Action, Option<Pending>)>,
    failure: Option<FailureOutcome>,
}

impl Transfer {
    pub fn begin(id: CommitId, shared: &mut Shared) -> Self {
        let mut sets = Vec::from_iter(0..SETS);
        sets.shuffle(&mut shared.rng);
        let reader = shared.rng.random_range(0..=SETS);
        let writers = Vec::from_iter(sets.iter().copied().filter(|it| *it != reader));
        let participant = |set: &usize| Participant {
            replica_set: name(*set),
            has_written: writers.contains(set),
            is_branch: *set != sets[0],
        };
        let Protocol::TwoPhases {
            mut rounds,
            prepared_at,
        } = protocol(&Vec::from_iter(sets.iter().map(participant)), true)
        else {
            panic!("two writers commit in two phases");
        };
        rounds.reverse();
        Self {
            id,
            writers,
            mark: shared.rng.random(),
            told: None,
            places: sets.iter().map(|it| shared.primary(*it)).collect(),
            rounds,
            prepared_at,
            running: Vec::new(),
            failure: None,
        }
    }

    pub fn step(&mut self, shared: &mut Shared) {
        if self.running.is_empty() {
            match (self.failure, self.rounds.pop()) {
                (Some(outcome), _) => self.end(outcome, shared),
                (None, None) => self.end(FailureOutcome::Committed, shared),
                (None, Some(round)) => {
                    self.running = round.iter().map(|it| (it.0, it.1, None)).collect()
                }
            }
            return;
        }
        let at = shared.rng.random_range(0..self.running.len());
        let (index, action, pending) = self.running[at];
        let (done, may_have_run) = match pending {
            Some(pending) => (shared.outcome(pending), true),
            None if shared.at(self.places[index]).is_down => (Some(false), false),
            None => (self.send(at, shared), false),
        };
        let Some(has_succeeded) = done else {
            return;
        };
        self.running.remove(at);
        if !has_succeeded {
            let is_unsure = may_have_run && shared.sabotage != Some(Sabotage::RollsBackWhenUnsure);
            self.failure.get_or_insert(after_failure(action, is_unsure));
        }
    }

    /// Sends one step to its server, and returns whether it succeeded. `None`: the step is still waiting.
    fn send(&mut self, at: usize, shared: &mut Shared) -> Option<bool> {
        let (index, action, _) = self.running[at];
        let (id, place, decider) = (self.id, self.places[index], self.places[0].0);
        let server = shared.at(place);
        let entry = match action {
            Action::LockGate if server.is_gate_wanted => {
                return server.is_replaced.then_some(false);
            }
            Action::LockGate => return Some(server.gate_holders.insert(id)),
            Action::WriteDecision => {
                return Some(!server.decisions.contains_key(&id) && server.locked.insert(id));
            }
            Action::Prepare => Entry::Prepare(id, decider),
            Action::Decide => Entry::Decision(
                id,
                self.prepared_at.clone(),
                self.writers.contains(&decider),
            ),
            Action::Finish if server.can_end(id) => Entry::End(id, decider, true),
            Action::End | Action::EndWithReceipt | Action::Finish => return Some(true),
        };
        self.running[at].2 = Some(shared.write(place, entry));
        None
    }

    /// Ends the transfer. Also called when the router dies, which the client sees as [`FailureOutcome::Unknown`].
    pub fn end(&mut self, outcome: FailureOutcome, shared: &mut Shared) {
        shared.note(|| format!("the client of {:?} hears {outcome:?}", self.id));
        for place in &self.places {
            let server = shared.at(*place);
            if outcome == FailureOutcome::RolledBack && !server.is_down && server.can_end(self.id) {
                shared.write(*place, Entry::End(self.id, self.places[0].0, false));
            }
            shared.at(*place).disconnect(self.id);
        }
        shared.seen.committed += usize::from(outcome == FailureOutcome::Committed);
        shared.seen.unknown += usize::from(outcome == FailureOutcome::Unknown);
        self.told = Some(outcome);
    }
}
