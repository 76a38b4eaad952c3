//! The decisions of an atomic commit across replica sets: the router's steps, what follows a failure at each of them,
//! and what agents do about the branches and rows that are left. docs/internals/atomic-commit.md gives the reasons.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    atomic_commit::{CommitId, Xid},
    ids::ReplicaSetName,
};

/// A branch that stays prepared for this long is overdue. Normally it is prepared for a few milliseconds.
pub const OVERDUE_MS: u64 = 400;

/// The pause between passes that delete old decision and receipt rows. A receipt is kept at least this long.
pub const CLEANING_MS: u64 = 10_000;

/// One connection of a transaction. The first in a list is the session's own, whose COMMIT decides the outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participant {
    pub replica_set: ReplicaSetName,
    pub has_written: bool,
    /// Whether it began with XA START, with an XID that identifies the first participant.
    pub is_branch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Takes the gate: a shared lock that makes a consistent snapshot across replica sets wait for this commit.
    LockGate,
    /// Inserts the decision row, which stays locked and invisible until `Decide`.
    WriteDecision,
    /// Runs XA END on a branch, which also checks that the participant is still connected.
    End,
    /// Runs XA END on a branch that will be prepared. It first inserts the branch's receipt row, so that MySQL logs the
    /// branch even if it has changed no other row, and so that its commit can be proved later.
    EndWithReceipt,
    Prepare,
    /// The first participant's COMMIT, which commits the whole transaction.
    Decide,
    /// Commits a prepared branch, or a participant that has only read.
    Finish,
}

/// Actions that participants run concurrently. The next round begins when all have succeeded.
pub type Round = Vec<(usize, Action)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Each participant commits by itself. That is atomic if at most one has written.
    InTurn,
    TwoPhases {
        rounds: Vec<Round>,
        /// The replica sets on which branches are prepared. They are stored in the decision row.
        prepared_at: Vec<ReplicaSetName>,
    },
    /// The commit must be atomic, and this participant cannot be prepared.
    Refused(usize),
}

pub fn protocol(participants: &[Participant], must_be_atomic: bool) -> Protocol {
    let all = 0..participants.len();
    let mut writers = Vec::from_iter(all.clone().filter(|it| participants[*it].has_written));
    let branches = Vec::from_iter(writers.iter().copied().filter(|it| *it > 0));
    match branches.iter().find(|it| !participants[**it].is_branch) {
        _ if writers.len() < 2 => return Protocol::InTurn,
        Some(plain) if must_be_atomic => return Protocol::Refused(*plain),
        Some(_) => return Protocol::InTurn,
        None => {}
    }
    // Take the gate lock, which snapshots wait for, on every written replica set but the last, in name order. A
    // snapshot that spans two of them always locks an earlier one.
    writers.sort_by_key(|it| &participants[*it].replica_set);
    writers.dedup_by_key(|it| &participants[*it].replica_set);
    writers.pop();
    let mut rounds = Vec::from_iter(writers.iter().map(|it| vec![(*it, Action::LockGate)]));
    let end = |it: usize| {
        if participants[it].has_written {
            (it, Action::EndWithReceipt)
        } else {
            (it, Action::End)
        }
    };
    rounds.extend([
        all.clone()
            .skip(1)
            .map(end)
            .chain([(0, Action::WriteDecision)])
            .collect(),
        branches.iter().map(|it| (*it, Action::Prepare)).collect(),
        vec![(0, Action::Decide)],
        all.skip(1).map(|it| (it, Action::Finish)).collect(),
    ]);
    let prepared_at = branches
        .iter()
        .map(|it| participants[*it].replica_set.clone());
    Protocol::TwoPhases {
        rounds,
        prepared_at: prepared_at.collect(),
    }
}

/// What a router knows of a transaction after a step has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureOutcome {
    /// The transaction can never commit, so the router may roll back its prepared branches.
    RolledBack,
    /// The router must leave the prepared branches to the agents.
    Unknown,
    /// The transaction is committed. Agents commit the branches that the router could not; only then is the OK sent.
    Committed,
}

/// The transaction's outcome after `action` failed. `may_have_run` is true unless the statement certainly did not run.
pub fn after_failure(action: Action, may_have_run: bool) -> FailureOutcome {
    match action {
        Action::Finish => FailureOutcome::Committed,
        Action::Decide if may_have_run => FailureOutcome::Unknown,
        _ => FailureOutcome::RolledBack,
    }
}

/// The branches that an agent has seen prepared on its server, and since when.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    since_ms: BTreeMap<Xid, u64>,
}

impl Watch {
    /// Returns prepared XA branches that their router seems to have abandoned. A false alarm only costs a wait.
    pub fn overdue(&mut self, prepared: Vec<Xid>, now_ms: u64) -> Vec<Xid> {
        let before = std::mem::take(&mut self.since_ms);
        for xid in prepared {
            let since_ms = before.get(&xid).copied().unwrap_or(now_ms);
            self.since_ms.insert(xid, since_ms);
        }
        let old = self
            .since_ms
            .iter()
            .filter(|it| now_ms.saturating_sub(*it.1) >= OVERDUE_MS);
        old.map(|it| it.0.clone()).collect()
    }
}

/// Returns the decision rows that no XA branch needs any more. `prepared` lists the prepared commits of each replica
/// set that answered after `rows` were read, and then confirmed its primary with an acknowledged write.
pub fn obsolete(
    rows: &[(CommitId, Vec<ReplicaSetName>)],
    prepared: &BTreeMap<ReplicaSetName, BTreeSet<CommitId>>,
) -> Vec<CommitId> {
    let is_done = |id, set| prepared.get(set).is_some_and(|it| !it.contains(id));
    let done = rows
        .iter()
        .filter(|(id, sets)| sets.iter().all(|set| is_done(id, set)));
    done.map(|it| it.0).collect()
}

/// Delays deleting each receipt row (proof of a branch's commit) by one pass, as its router may still ask for it.
#[derive(Debug, Default)]
pub struct Receipts {
    earlier: BTreeSet<CommitId>,
    new: BTreeSet<CommitId>,
}

impl Receipts {
    /// The most receipts that are kept for another pass. Any beyond this number are deleted immediately.
    const KEPT_MAX: usize = 500_000;

    pub fn begin_pass(&mut self) {
        self.earlier = std::mem::take(&mut self.new);
    }

    pub fn may_delete(&mut self, id: CommitId) -> bool {
        let stays = !self.earlier.contains(&id) && self.new.len() < Self::KEPT_MAX;
        self.new.extend(stays.then_some(id));
        !stays
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, *};

    /// Parses participants. `B` is a branch on replica set b that wrote, `b` only read, and `B!` is not an XA branch.
    fn participants(text: &str) -> Vec<Participant> {
        let of = |word: &str| Participant {
            replica_set: word[..1].to_lowercase().parse().unwrap(),
            has_written: word.starts_with(char::is_uppercase),
            is_branch: !word.ends_with('!'),
        };
        text.split(' ').map(of).collect()
    }

    #[test]
    fn two_phase_commit_is_not_used_for_one_writer_or_if_a_writer_is_not_an_xa_branch() {
        for (text, by_default, if_required) in [
            ("a b c", Protocol::InTurn, Protocol::InTurn),
            ("A b c!", Protocol::InTurn, Protocol::InTurn),
            ("a B! c", Protocol::InTurn, Protocol::InTurn),
            ("A B C!", Protocol::InTurn, Protocol::Refused(2)),
        ] {
            let found = [false, true].map(|it| protocol(&participants(text), it));
            assert_eq!(found, [by_default, if_required], "{text}");
        }
    }

    #[test]
    fn the_commit_decision_row_is_written_before_any_xa_branch_is_prepared() {
        let expected = Protocol::TwoPhases {
            rounds: vec![
                vec![(3, LockGate)],
                vec![(0, LockGate)],
                vec![
                    (1, EndWithReceipt),
                    (2, End),
                    (3, EndWithReceipt),
                    (0, WriteDecision),
                ],
                vec![(1, Prepare), (3, Prepare)],
                vec![(0, Decide)],
                vec![(1, Finish), (2, Finish), (3, Finish)],
            ],
            prepared_at: vec!["d".parse().unwrap(), "b".parse().unwrap()],
        };
        assert_eq!(protocol(&participants("C D a! B"), true), expected);
    }

    #[test]
    fn an_xa_branch_is_overdue_if_it_is_still_prepared_after_the_time_limit() {
        let xid = |number| Xid {
            id: CommitId(1),
            number,
            decider: "a".parse().unwrap(),
        };
        let mut watch = Watch::default();
        assert_eq!(watch.overdue(vec![xid(1), xid(2)], 0), []);
        assert_eq!(watch.overdue(vec![xid(2), xid(3)], OVERDUE_MS), [xid(2)]);
        assert_eq!(watch.overdue(vec![xid(1)], 9 * OVERDUE_MS), []);
    }

    #[test]
    fn the_row_that_proves_an_xa_commit_is_deleted_only_by_the_second_cleanup_that_sees_it() {
        let mut receipts = Receipts::default();
        assert!(!receipts.may_delete(CommitId(2)));
        receipts.begin_pass();
        assert_eq!(
            [1, 2].map(|it| receipts.may_delete(CommitId(it))),
            [false, true]
        );
    }

    #[test]
    fn a_decision_row_is_kept_while_a_participant_has_not_answered_or_is_still_prepared() {
        let sets = |text: &str| vt_proto::atomic_commit::participants(text.as_bytes());
        let rows = [(1, "b"), (2, "b"), (3, "b,c"), (4, "")].map(|it| (CommitId(it.0), sets(it.1)));
        let prepared = [(sets("b").remove(0), [CommitId(2)].into())].into();
        assert_eq!(obsolete(&rows, &prepared), [CommitId(1), CommitId(4)]);
    }
}
