//! Adjusts where the restores of several replica sets end, so that each atomic commit is in all of them or in none.
//!
//! An atomic commit leaves three kinds of marks in the binary logs, each caused by the one before: the prepares, the
//! decision, and the commits of the branches. It is restored if its decision is. So a restore ends before any mark
//! whose cause is not restored. It also adds the later commit of a decided branch, and omits the prepare of an
//! undecided one, because a restored primary would ask a deciding replica set that may not be restored yet.
//!
//! MySQL logs nothing for a branch that has changed no row. Today each branch writes a receipt, but in the archives of
//! release 0.3 a decision may name a replica set that has no mark of it at all.

use std::collections::BTreeMap;

pub use vt_proto::atomic_commit::XaStep;
use vt_proto::{
    atomic_commit::{CommitId, DECISION_SECONDS_MAX},
    ids::ReplicaSetName,
};

/// The logs must start this long before the earliest end: the time limit of a decision, plus as much for clock skew.
pub const MARGIN_US: u64 = 2 * DECISION_SECONDS_MAX * 1_000_000;

const CLOCK_DIFFERENCE_US_MAX: u64 = MARGIN_US / 2;
/// The clock skew assumed for a commit whose branches wrote no receipt rows, if no other commit shows the skew.
const CLOCK_DIFFERENCE_US_USUAL: u64 = 2_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    pub id: CommitId,
    pub step: XaStep,
    pub time_us: u64,
}

impl Mark {
    /// The other replica sets of the atomic commit that this binary log entry (mark) names.
    pub fn sets(&self) -> &[ReplicaSetName] {
        match &self.step {
            XaStep::Prepare { decider } | XaStep::Commit { decider } => {
                std::slice::from_ref(decider)
            }
            XaStep::Decision { participants, .. } => participants,
            XaStep::Rollback => &[],
        }
    }
}

/// The atomic commit marks in one replica set's binary log around the end of its restore.
#[derive(Clone, Debug, Default)]
pub struct Log {
    pub marks: Vec<Mark>,
    /// The number of `marks` that lie before the end of the restore.
    pub restored: usize,
    /// The archive has everything up to this time, on the clock of this replica set.
    pub archived_until_us: u64,
}

/// Where a restore ends in one binary log, in terms of its atomic commit entries (marks).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub restored: usize,
    /// The positions of commit marks after the first `restored` marks that are restored too.
    pub added: Vec<usize>,
    /// The positions of prepare marks among the first `restored` that are skipped, because they would stay undecided.
    pub left_out: Vec<usize>,
}

/// The positions of one atomic commit's marks in the logs of all replica sets.
#[derive(Default)]
struct Trace<'a> {
    first_us: Option<u64>,
    decision: Option<(&'a ReplicaSetName, usize)>,
    /// The participants that the decision names, except those that have nothing to commit in their logs.
    participants: Vec<&'a ReplicaSetName>,
    decider: Option<&'a ReplicaSetName>,
    prepares: BTreeMap<&'a ReplicaSetName, usize>,
    commits: BTreeMap<&'a ReplicaSetName, usize>,
    rollbacks: BTreeMap<&'a ReplicaSetName, usize>,
}

type Ends<'a> = BTreeMap<&'a ReplicaSetName, usize>;

impl<'a> Trace<'a> {
    /// Whether the commit's decision is restored. With `is_old`, a missing mark is assumed to precede its log.
    fn is_decided(&self, ends: &Ends<'a>, is_old: bool) -> bool {
        match self.decision {
            Some((set, at)) => at < ends[set],
            // If the deciding replica set has no log here, its decision is inferred from the branches' commits.
            None => is_old || self.decider.is_some_and(|it| !ends.contains_key(it)),
        }
    }

    fn is_prepared(&self, set: &ReplicaSetName, ends: &Ends<'a>, is_old: bool) -> bool {
        match self.prepares.get(set) {
            Some(at) => *at < ends[set],
            None => is_old,
        }
    }

    /// This commit's binlog marks that must not be restored, because its decision or one of its branches is not.
    fn orphans(&self, ends: &Ends<'a>, is_old: bool) -> Vec<(&'a ReplicaSetName, usize)> {
        if !self.is_decided(ends, is_old) {
            return self.commits.iter().map(|(set, at)| (*set, *at)).collect();
        }
        let can_commit = |set: &ReplicaSetName| {
            let was_committed_before = is_old && !self.prepares.contains_key(set);
            self.is_prepared(set, ends, is_old)
                && (self.commits.contains_key(set) || was_committed_before)
        };
        let mut known = self
            .participants
            .iter()
            .filter(|it| ends.contains_key(**it));
        let is_whole = known.all(|set| can_commit(set));
        Vec::from_iter(self.decision.filter(|_| !is_whole))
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
                XaStep::Decision { participants, .. } => {
                    trace.decision = Some((set, at));
                    trace.participants = participants.iter().collect();
                }
                XaStep::Rollback => drop(trace.rollbacks.insert(set, at)),
                XaStep::Prepare { decider } => {
                    trace.decider = Some(decider);
                    trace.prepares.insert(set, at);
                }
                XaStep::Commit { decider } => {
                    trace.decider = Some(decider);
                    trace.commits.insert(set, at);
                }
            }
        }
    }
    let mut traces = Vec::from_iter(traces.into_values());
    drop_empty_branches(&mut traces, logs);
    traces
}

/// For each pair of replica sets, how far the first clock can be ahead, judging by the order of commit steps.
fn clock_leads<'a>(
    traces: &[Trace<'a>],
    logs: &BTreeMap<ReplicaSetName, Log>,
) -> BTreeMap<(&'a ReplicaSetName, &'a ReplicaSetName), u64> {
    let time_us = |(set, at): (&ReplicaSetName, usize)| logs[set].marks[at].time_us;
    let mut leads = BTreeMap::new();
    for trace in traces {
        let Some(decision) = trace.decision else {
            continue;
        };
        let prepares = trace
            .prepares
            .iter()
            .map(|(set, at)| ((*set, *at), decision));
        let commits = trace
            .commits
            .iter()
            .map(|(set, at)| (decision, (*set, *at)));
        for (cause, effect) in prepares.chain(commits) {
            let lead = leads
                .entry((effect.0, cause.0))
                .or_insert(CLOCK_DIFFERENCE_US_MAX);
            *lead = time_us(effect).saturating_sub(time_us(cause)).min(*lead);
        }
    }
    leads
}

/// Removes participants that changed no row. A branch is prepared before its decision, so if an archive extends past
/// the decision without a mark of the branch, none will follow.
fn drop_empty_branches(traces: &mut [Trace<'_>], logs: &BTreeMap<ReplicaSetName, Log>) {
    let leads = clock_leads(traces, logs);
    for trace in traces {
        let Some((decider, at)) = trace.decision else {
            continue;
        };
        let decision = &logs[decider].marks[at];
        trace.participants.retain(|set| {
            let lead_us = match decision.step {
                XaStep::Decision {
                    has_receipts: true, ..
                } => CLOCK_DIFFERENCE_US_MAX,
                _ => *leads
                    .get(&(*set, decider))
                    .unwrap_or(&CLOCK_DIFFERENCE_US_USUAL),
            };
            let ends_early = |it: &Log| it.archived_until_us < decision.time_us + lead_us;
            trace.prepares.contains_key(set) || logs.get(*set).is_none_or(ends_early)
        });
    }
}

/// An earlier start for the logs, if `cuts` may depend on marks before `start_us`: a log ends close to that time, or has
/// a prepare there whose outcome was not found.
pub fn earlier_start_us(
    logs: &BTreeMap<ReplicaSetName, Log>,
    cuts: &BTreeMap<ReplicaSetName, Cut>,
    start_us: u64,
) -> Option<u64> {
    let moved = cuts
        .iter()
        .filter(|(set, cut)| cut.restored < logs[*set].restored);
    let mut times = Vec::from_iter(moved.map(|(set, cut)| logs[set].marks[cut.restored].time_us));
    for trace in traces(logs).iter().filter(|it| it.decision.is_none()) {
        if trace.rollbacks.is_empty()
            && trace
                .prepares
                .keys()
                .any(|it| !trace.commits.contains_key(it))
        {
            times.extend(trace.first_us);
        }
    }
    let first_us = times.into_iter().min()?;
    (start_us > 0 && first_us < start_us + CLOCK_DIFFERENCE_US_MAX)
        .then(|| first_us.saturating_sub(MARGIN_US))
}

/// Computes where each restore ends. `logs` need all marks from `start_us` to [`MARGIN_US`] past the latest end.
pub fn cuts(logs: &BTreeMap<ReplicaSetName, Log>, start_us: u64) -> BTreeMap<ReplicaSetName, Cut> {
    let mut ends: Ends<'_> = logs.iter().map(|(set, log)| (set, log.restored)).collect();
    let mut traces = traces(logs);
    // Ends only move to earlier positions, so handling the newest commits first needs few passes.
    traces.sort_by_key(|it| std::cmp::Reverse(it.first_us));
    // Detect commits whose prepare is not in the log: a replica set that was down commits long after it prepared.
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

    /// Parses a log. `P1`, `D1`, `C1` and `R1` are the marks of commit 1, and `|` ends the restore. Commits from 5 on
    /// are old. `E1` is a decision without receipts, and `+3` says that the archive continues for 3 s.
    fn log(text: &str, other: &str) -> Log {
        let (mut log, other) = (Log::default(), other.parse::<ReplicaSetName>().unwrap());
        for word in text.split(' ') {
            let step = match &word[..1] {
                "P" => XaStep::Prepare {
                    decider: other.clone(),
                },
                "R" => XaStep::Rollback,
                "+" => {
                    log.archived_until_us =
                        MARGIN_US + word[1..].parse::<u64>().unwrap() * 1_000_000;
                    continue;
                }
                kind @ ("D" | "E") => XaStep::Decision {
                    has_receipts: kind == "D",
                    participants: vec![other.clone()],
                },
                "C" => XaStep::Commit {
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

    fn logs(a: &str, b: &str) -> BTreeMap<ReplicaSetName, Log> {
        let logs = [("a", log(a, "b")), ("b", log(b, "a"))];
        logs.map(|it| (it.0.parse().unwrap(), it.1)).into()
    }

    #[test]
    fn a_commit_decision_is_not_restored_if_only_clock_skew_makes_an_archive_seem_to_cover_it() {
        let mut logs = logs("E1 E2 |", "P1 C1 | +10");
        logs.values_mut().next().unwrap().marks[1].time_us += 1;
        for mark in &mut logs.values_mut().next_back().unwrap().marks {
            mark.time_us += 10_000_000;
        }
        let restored = cuts(&logs, 0).into_values().map(|it| it.restored);
        assert_eq!(Vec::from_iter(restored), [1, 2]);
    }

    #[test]
    fn binary_logs_are_read_further_back_if_earlier_two_phase_commits_may_affect_the_restore_point()
    {
        for (a, b, expected) in [
            ("D5 |", "P5 |", Some(0)),
            ("|", "P5 |", Some(0)),
            ("|", "P5 C5 P6 R6 |", None),
            ("D1 |", "P1 |", None),
        ] {
            let logs = logs(a, b);
            assert_eq!(
                earlier_start_us(&logs, &cuts(&logs, 1), 1),
                expected,
                "{a} and {b}"
            );
        }
    }

    #[test]
    fn an_atomic_commit_is_restored_in_all_replica_sets_or_in_none() {
        for (a, b, expected) in [
            ("D1 |", "P1 | C1", ["D1", "P1 C1"]),
            ("| D1", "P1 | C1", ["", ""]),
            ("|", "P1 R1 P2 | R2", ["", "P1 R1"]),
            // The two clocks differ, so one restore ends before the cause of a mark that the other would include.
            ("D1 |", "| P1 C1", ["", ""]),
            ("| D1", "P1 C1 |", ["", ""]),
            // One archive ends early. Leaving one commit out of the restore can force another out too.
            ("D1 |", "P1 |", ["", ""]),
            ("|", "P1 C1 |", ["", ""]),
            ("P2 D1 P3 C2 C3 |", "D2 D3 |", ["P2 C2", "D2"]),
            // The commit's other marks lie before the start of the logs.
            ("D5 |", "C6 |", ["D5", "C6"]),
            ("|", "P5 | C5", ["", "P5 C5"]),
            ("|", "C1 | C2", ["", "C1 C2"]),
            // A branch without marks counts as having changed no row, unless its archive may end before its prepare.
            ("E1 |", "| +3", ["E1", ""]),
            ("E1 |", "| +1", ["", ""]),
            ("D1 |", "| +3", ["", ""]),
            ("E1 |", "P1 | +40", ["", ""]),
            // Commit 2 shows that the clocks of both replica sets agree.
            ("E1 E2 |", "P2 C2 | +0", ["E1 E2", "P2 C2"]),
        ] {
            let found = cuts(&logs(a, b), 0)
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
