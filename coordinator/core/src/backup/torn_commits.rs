//! Finds the atomic commits of which a forced move has kept only a part. Each replica set stops at a point of its own, and
//! unlike a restore (see `whole_commits`), a replica cannot go back.
//!
//! A branch that is prepared but not committed is ended by its agent. That rolls it back if it finds no decision, even if
//! the decision was only deleted, after the old primary had committed the branch.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    atomic_commit::DECISION_SECONDS_MAX,
    wire::{CommitStep, KeptEnd, KeptPart, TornCommit, commit_step::Kind},
};

use super::whole_commits::MARGIN_US;

/// The longest time from a prepare to its decision.
const DECISION_US: u64 = DECISION_SECONDS_MAX * 1_000_000;
/// A router that can reach the old primary may finish a commit there for a moment after the new one has opened.
pub const LATE_US: u64 = 3_000_000;

#[derive(Clone, Debug, Default)]
pub struct Log {
    /// None for a replica set that has lost nothing.
    pub end: Option<KeptEnd>,
    /// When the oldest transaction in the binary logs was committed. Those of a clone begin late.
    pub begins_us: u64,
    /// All steps in the time that `window` returns.
    pub steps: Vec<CommitStep>,
}

/// Forgets the ends of earlier forced moves. Each end comes with whether its replica set still has stranded tablets. One
/// whose tablets have rejoined belongs to the same move if it took place after the others' loss had begun.
pub fn of_last_move(ends: &[(bool, Option<KeptEnd>)]) -> Vec<Option<KeptEnd>> {
    let stranded = ends.iter().filter(|it| it.0).filter_map(|it| it.1);
    let began_us = stranded.map(|it| it.last_kept_us).min().unwrap_or_default();
    let is_recent = |it: &KeptEnd| it.next_us.saturating_add(MARGIN_US) >= began_us;
    let recent = |&(is_stranded, end): &(bool, Option<KeptEnd>)| {
        end.filter(|it| is_stranded || is_recent(it))
    };
    ends.iter().map(recent).collect()
}

/// The time in which all binary logs must be read.
pub fn window<'a>(ends: impl Iterator<Item = &'a KeptEnd> + Clone) -> Option<(u64, u64)> {
    let first = ends.clone().map(|it| it.last_kept_us).min()?;
    let last = ends.map(|it| it.next_us).max()?;
    Some((
        first.saturating_sub(2 * MARGIN_US + DECISION_US),
        last.saturating_add(MARGIN_US),
    ))
}

/// A replica set with a branch that was prepared before the move and has not ended, so that it may yet be torn.
pub fn undecided(logs: &BTreeMap<String, Log>) -> Option<&String> {
    let has_one = |log: &Log| {
        let ends = log
            .steps
            .iter()
            .filter(|it| matches!(it.kind(), Kind::Commit | Kind::Rollback));
        let ended = BTreeSet::from_iter(ends.map(|it| &it.id));
        log.steps.iter().any(|it| {
            it.kind() == Kind::Prepare
                && log.end.is_some_and(|end| it.time_us <= end.last_kept_us)
                && !ended.contains(&it.id)
        })
    };
    logs.iter().find(|it| has_one(it.1)).map(|it| it.0)
}

/// By the time of their commit. `logs` are by the names of their replica sets.
pub fn torn(logs: &BTreeMap<String, Log>) -> Vec<TornCommit> {
    let mut commits = BTreeMap::<&str, Vec<(&String, &CommitStep)>>::new();
    for (set, log) in logs {
        for step in &log.steps {
            commits.entry(&step.id).or_default().push((set, step));
        }
    }
    let mut all = Vec::from_iter(
        commits
            .iter()
            .filter_map(|(id, steps)| judge(id, steps, logs)),
    );
    all.sort_by_key(|it| it.committed_unix_ms);
    all
}

fn judge(
    id: &str,
    steps: &[(&String, &CommitStep)],
    logs: &BTreeMap<String, Log>,
) -> Option<TornCommit> {
    let of_kind = |kind| steps.iter().filter(move |it| it.1.kind() == kind);
    let on = |set: &String, kind| of_kind(kind).find(|it| it.0 == set);
    // Outside this time the step's counterpart was logged, if perhaps not within the window.
    let may_have_lost = |set: &String, time_us| {
        let log = logs.get(set).and_then(|it| Some((it.end?, it.begins_us)));
        log.is_some_and(|(end, begins_us)| {
            let from_us = end.last_kept_us.saturating_sub(MARGIN_US).max(begins_us);
            (from_us..end.next_us + LATE_US).contains(&time_us)
        })
    };
    let (kept, lost_on, time_us): (Vec<_>, Vec<_>, _) = match of_kind(Kind::Decision).next() {
        Some((decider, decision)) => {
            let is_lost = |set: &&String| {
                let is_missing =
                    steps.iter().all(|it| it.0 != *set) && may_have_lost(set, decision.time_us);
                set != decider && (is_missing || on(set, Kind::Rollback).is_some())
            };
            let kept = of_kind(Kind::Decision).chain(of_kind(Kind::Prepare));
            let kept = kept.filter(|it| on(it.0, Kind::Rollback).is_none());
            (
                kept.collect(),
                decision.replica_sets.iter().filter(is_lost).collect(),
                decision.time_us,
            )
        }
        None => {
            let committed =
                Vec::from_iter(of_kind(Kind::Commit).filter_map(|it| on(it.0, Kind::Prepare)));
            let prepare = committed.first()?.1;
            let decider = prepare
                .replica_sets
                .iter()
                .filter(|it| may_have_lost(it, prepare.time_us));
            let rolled_back = of_kind(Kind::Prepare)
                .map(|it| it.0)
                .filter(|it| on(it, Kind::Commit).is_none());
            let mut lost_on = Vec::from_iter(decider);
            if !lost_on.is_empty() {
                lost_on.extend(rolled_back);
            }
            (committed, lost_on, prepare.time_us)
        }
    };
    let part = |(set, step): &(&String, &CommitStep)| KeptPart {
        replica_set: (*set).clone(),
        gtid: step.gtid.clone(),
    };
    (!lost_on.is_empty()).then(|| TornCommit {
        id: id.to_owned(),
        committed_unix_ms: time_us / 1_000,
        kept: kept.into_iter().map(part).collect(),
        lost_on: lost_on.into_iter().cloned().collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    /// For one commit at this second, decided by `a` for `b` and `c`: where it is kept, and where it is lost. Each text
    /// has the initials of the steps that its replica set has. All have binary logs from second 970 on, and have kept
    /// what came before second 1,000.
    fn verdict(second: u64, has: [&str; 3]) -> Option<(String, String)> {
        let found = torn(&logs(second, has)).pop()?;
        Some((
            found.kept.iter().map(|it| &*it.replica_set).collect(),
            found.lost_on.concat(),
        ))
    }

    fn logs(second: u64, has: [&str; 3]) -> BTreeMap<String, Log> {
        let step = |letter| {
            let (kind, sets) = match letter {
                'D' => (Kind::Decision, vec!["b", "c"]),
                'P' => (Kind::Prepare, vec!["a"]),
                'R' => (Kind::Rollback, vec![]),
                _ => (Kind::Commit, vec!["a"]),
            };
            let replica_sets = sets.into_iter().map(str::to_owned).collect();
            CommitStep {
                kind: kind.into(),
                replica_sets,
                time_us: second * SECOND,
                ..Default::default()
            }
        };
        let end = Some(KeptEnd {
            last_kept_us: 1_000 * SECOND,
            next_us: 1_200 * SECOND,
        });
        let log = |steps: &str| Log {
            end,
            begins_us: 970 * SECOND,
            steps: steps.chars().map(step).collect(),
        };
        let names = ["a", "b", "c"].map(str::to_owned);
        names.into_iter().zip(has.map(log)).collect()
    }

    #[test]
    fn only_a_branch_from_before_the_move_is_waited_for() {
        for (second, has, expected) in [
            (999, "P", true),
            (999, "PR", false),
            (999, "PC", false),
            (1_201, "P", false),
        ] {
            assert_eq!(undecided(&logs(second, ["D", has, ""])).is_some(), expected);
        }
    }

    #[test]
    fn a_commit_is_torn_if_a_decided_branch_is_missing_or_a_committed_one_has_no_decision() {
        for (second, has, expected) in [
            (1_001, ["D", "PC", "PC"], None),
            (1_001, ["D", "P", "P"], None),
            (1_001, ["", "P", "P"], None),
            (1_001, ["D", "PC", ""], Some(("ab", "c"))),
            (1_001, ["D", "", ""], Some(("a", "bc"))),
            (1_001, ["", "PC", "P"], Some(("b", "ac"))),
            // The decision had been deleted when the agent looked for it.
            (999, ["D", "PC", "PR"], Some(("ab", "c"))),
            (999, ["", "PR", "PR"], None),
            // The other steps lie before the window, or were logged after it was read.
            (900, ["D", "", ""], None),
            (1_001, ["", "C", ""], None),
            (1_210, ["D", "", ""], None),
            // They lie before the binary logs of a clone.
            (960, ["D", "", ""], None),
            // The old primary has decided just after the new one had opened.
            (1_201, ["", "PC", "PC"], Some(("bc", "a"))),
        ] {
            let expected =
                expected.map(|(kept, lost): (&str, &str)| (kept.to_owned(), lost.to_owned()));
            assert_eq!(verdict(second, has), expected, "{second} {has:?}");
        }
    }

    #[test]
    fn a_replica_set_that_has_rejoined_counts_unless_it_moved_long_before() {
        let end = |kept: u64, next: u64| {
            Some(KeptEnd {
                last_kept_us: kept * SECOND,
                next_us: next * SECOND,
            })
        };
        let (stranded, rejoined) = (end(1_000, 1_200), end(990, 1_200));
        assert_eq!(
            of_last_move(&[
                (true, stranded),
                (false, rejoined),
                (false, end(10, 20)),
                (false, None)
            ]),
            [stranded, rejoined, None, None]
        );
    }
}
