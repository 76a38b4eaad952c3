//! Adjusts where the restores of several replica sets end, so that each atomic commit is in all of them or in none.
//!
//! A commit leaves three kinds of marks in the binary logs, each caused by the one before: the prepares, the decision,
//! and the commits of the branches. It is restored if its decision is. So a log ends earlier where a mark lacks its
//! cause. A restore also goes on beyond its end for the commit of a branch that is decided, and leaves out the prepare of
//! one that is not: a restored primary would ask a decider that may not be restored yet.

use std::collections::BTreeMap;

use vt_proto::{
    atomic_commit::{CommitId, DECISION_SECONDS_MAX},
    ids::ReplicaSetName,
};

/// The logs must begin so long before the earliest end: the time for a decision, and as much for clocks that differ.
pub const MARGIN_US: u64 = 2 * DECISION_SECONDS_MAX * 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Prepare { decider: ReplicaSetName },
    Decision { participants: Vec<ReplicaSetName> },
    Commit { decider: ReplicaSetName },
    Rollback,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    pub id: CommitId,
    pub step: Step,
    pub time_us: u64,
}

impl Mark {
    /// The other replica sets that it names.
    pub fn sets(&self) -> &[ReplicaSetName] {
        match &self.step {
            Step::Prepare { decider } | Step::Commit { decider } => std::slice::from_ref(decider),
            Step::Decision { participants } => participants,
            Step::Rollback => &[],
        }
    }
}

/// What a replica set has logged around the end of its restore.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub marks: Vec<Mark>,
    /// So many of them lie before that end.
    pub restored: usize,
}

/// Which marks of a log are restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub restored: usize,
    /// The commits behind those.
    pub added: Vec<usize>,
    /// The prepares among those that would stay undecided.
    pub left_out: Vec<usize>,
}

/// Where the marks of one commit are.
#[derive(Default)]
struct Trace<'a> {
    first_us: Option<u64>,
    decision: Option<(&'a ReplicaSetName, usize, &'a [ReplicaSetName])>,
    decider: Option<&'a ReplicaSetName>,
    prepares: BTreeMap<&'a ReplicaSetName, usize>,
    commits: BTreeMap<&'a ReplicaSetName, usize>,
    rollbacks: BTreeMap<&'a ReplicaSetName, usize>,
}

type Ends<'a> = BTreeMap<&'a ReplicaSetName, usize>;

impl<'a> Trace<'a> {
    /// `is_old`: a mark that was not found lies before the beginning of its log.
    fn is_decided(&self, ends: &Ends<'a>, is_old: bool) -> bool {
        match self.decision {
            Some((set, at, _)) => at < ends[set],
            // Nothing is known of a replica set without a log, so its decision is taken from the commits.
            None => is_old || self.decider.is_some_and(|it| !ends.contains_key(it)),
        }
    }

    fn is_prepared(&self, set: &ReplicaSetName, ends: &Ends<'a>, is_old: bool) -> bool {
        match self.prepares.get(set) {
            Some(at) => *at < ends[set],
            None => is_old,
        }
    }

    /// The marks that must not be restored.
    fn orphans(&self, ends: &Ends<'a>, is_old: bool) -> Vec<(&'a ReplicaSetName, usize)> {
        if !self.is_decided(ends, is_old) {
            return self.commits.iter().map(|(set, at)| (*set, *at)).collect();
        }
        let can_commit = |set: &ReplicaSetName| {
            let was_committed_before = is_old && !self.prepares.contains_key(set);
            self.is_prepared(set, ends, is_old)
                && (self.commits.contains_key(set) || was_committed_before)
        };
        let lacking = self.decision.filter(|it| {
            it.2.iter()
                .any(|set| ends.contains_key(set) && !can_commit(set))
        });
        Vec::from_iter(lacking.map(|it| (it.0, it.1)))
    }
}

fn traces(logs: &BTreeMap<ReplicaSetName, Log>) -> Vec<Trace<'_>> {
    let mut traces: BTreeMap<CommitId, Trace<'_>> = BTreeMap::new();
    for (set, log) in logs {
        for (at, mark) in log.marks.iter().enumerate() {
            let trace = traces.entry(mark.id).or_default();
            trace.first_us = Some(
                trace
                    .first_us
                    .map_or(mark.time_us, |it| it.min(mark.time_us)),
            );
            match &mark.step {
                Step::Decision { participants } => trace.decision = Some((set, at, participants)),
                Step::Rollback => drop(trace.rollbacks.insert(set, at)),
                Step::Prepare { decider } => {
                    trace.decider = Some(decider);
                    trace.prepares.insert(set, at);
                }
                Step::Commit { decider } => {
                    trace.decider = Some(decider);
                    trace.commits.insert(set, at);
                }
            }
        }
    }
    traces.into_values().collect()
}

/// All `logs` have every mark from `start_us` on that their archive has, until [`MARGIN_US`] behind the latest end.
pub fn cuts(logs: &BTreeMap<ReplicaSetName, Log>, start_us: u64) -> BTreeMap<ReplicaSetName, Cut> {
    let mut ends: Ends<'_> = logs.iter().map(|(set, log)| (set, log.restored)).collect();
    let mut traces = traces(logs);
    // Ends only move back, so few passes are needed with the newest first.
    traces.sort_by_key(|it| std::cmp::Reverse(it.first_us));
    // A replica set that was down commits its branches long after it has prepared them.
    let is_late = |trace: &Trace<'_>| {
        trace
            .commits
            .keys()
            .any(|it| !trace.prepares.contains_key(it))
    };
    let is_old =
        |trace: &Trace<'_>| trace.first_us < Some(start_us + MARGIN_US / 2) || is_late(trace);
    let mut has_moved = true;
    while std::mem::take(&mut has_moved) {
        for trace in &traces {
            for (set, at) in trace.orphans(&ends, is_old(trace)) {
                if at < ends[set] {
                    ends.insert(set, at);
                    has_moved = true;
                }
            }
        }
    }
    let cut = |set: &ReplicaSetName| {
        let whole = traces.iter().filter(|it| {
            it.is_decided(&ends, is_old(it)) && it.is_prepared(set, &ends, is_old(it))
        });
        let commits = whole.filter_map(|it| it.commits.get(set).copied());
        let is_restored = |at: &usize| *at < ends[set];
        let undecided = traces.iter().filter(|it| {
            !it.is_decided(&ends, is_old(it)) && !it.rollbacks.get(set).is_some_and(is_restored)
        });
        Cut {
            left_out: undecided
                .filter_map(|it| it.prepares.get(set).copied())
                .filter(is_restored)
                .collect(),
            restored: ends[set],
            added: commits.filter(|at| *at >= ends[set]).collect(),
        }
    };
    logs.keys().map(|set| (set.clone(), cut(set))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `P1`, `D1`, `C1` and `R1` are the marks of commit 1, and `|` is the end. Commits from 5 on are old.
    fn log(text: &str, other: &str) -> Log {
        let (mut log, other) = (Log::default(), other.parse::<ReplicaSetName>().unwrap());
        for word in text.split(' ') {
            let step = match &word[..1] {
                "P" => Step::Prepare {
                    decider: other.clone(),
                },
                "R" => Step::Rollback,
                "D" => Step::Decision {
                    participants: vec![other.clone()],
                },
                "C" => Step::Commit {
                    decider: other.clone(),
                },
                _ => {
                    log.restored = log.marks.len();
                    continue;
                }
            };
            let id = CommitId(word[1..].parse().unwrap());
            let time_us = if id.0 < 5 { MARGIN_US } else { 0 };
            log.marks.push(Mark { id, step, time_us });
        }
        log
    }

    #[test]
    fn a_commit_is_restored_everywhere_or_nowhere() {
        for (a, b, expected) in [
            ("D1 |", "P1 | C1", ["D1", "P1 C1"]),
            ("| D1", "P1 | C1", ["", ""]),
            ("|", "P1 R1 P2 | R2", ["", "P1 R1"]),
            // The clocks differ.
            ("D1 |", "| P1 C1", ["", ""]),
            ("| D1", "P1 C1 |", ["", ""]),
            // One archive ends early, and a commit that goes takes another with it.
            ("D1 |", "P1 |", ["", ""]),
            ("|", "P1 C1 |", ["", ""]),
            ("P2 D1 P3 C2 C3 |", "D2 D3 |", ["P2 C2", "D2"]),
            // The other marks lie before the logs.
            ("D5 |", "C6 |", ["D5", "C6"]),
            ("|", "P5 | C5", ["", "P5 C5"]),
            ("|", "C1 | C2", ["", "C1 C2"]),
        ] {
            let logs =
                [("a", log(a, "b")), ("b", log(b, "a"))].map(|it| (it.0.parse().unwrap(), it.1));
            let found = cuts(&logs.into(), 0)
                .into_values()
                .zip([a, b])
                .map(|(cut, text)| {
                    let words = Vec::from_iter(text.split(' ').filter(|it| *it != "|"));
                    let restored = (0..cut.restored).filter(|it| !cut.left_out.contains(it));
                    Vec::from_iter(restored.chain(cut.added.clone()).map(|it| words[it])).join(" ")
                });
            assert_eq!(Vec::from_iter(found), expected, "{a} and {b}");
        }
    }
}
