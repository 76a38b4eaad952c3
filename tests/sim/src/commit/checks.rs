//! Checks the atomicity properties of the commit simulation, which [`super`] lists.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use vt_agent_core::atomic_commit::FailureOutcome;
use vt_coordinator_core::backup::whole_commits::{Cut, Log, MARGIN_US, Mark, XaStep, cuts};
use vt_proto::atomic_commit::CommitId;

use super::{
    Sabotage,
    router::Transfer,
    server::{Entry, SETS, Shared, index, name},
    snapshot::Contents,
};
use crate::check::Violation;

const CLOCK_DIFFERENCE_MS_MAX: u64 = 300;

pub fn whole(number: u8, contents: &Contents, transfers: &[Transfer]) -> Result<(), Violation> {
    for Transfer { id, writers, .. } in transfers {
        let found = Vec::from_iter(
            writers
                .iter()
                .filter_map(|it| Some(contents.get(it)?.contains(id))),
        );
        if found.contains(&true) && found.contains(&false) {
            return Err(format!(
                "{number}: {id:?} has written to {writers:?}, and is found there: {found:?}"
            ));
        }
    }
    Ok(())
}

pub fn at_end(shared: &mut Shared, transfers: &[Transfer]) -> Result<(), Violation> {
    let contents =
        Contents::from_iter((0..SETS).map(|it| (it, shared.at(shared.primary(it)).rows.clone())));
    whole(1, &contents, transfers)?;
    for transfer in transfers {
        let is_there = contents[&transfer.writers[0]].contains(&transfer.id);
        let wrong = if is_there {
            FailureOutcome::RolledBack
        } else {
            FailureOutcome::Committed
        };
        if transfer.told == Some(wrong) {
            return Err(format!(
                "2: the client of {:?} has heard {wrong:?}",
                transfer.id
            ));
        }
    }
    Ok(())
}

/// The XA events in a replica set's archive up to `archived_ms`, each with the transfer whose rows it commits.
fn marks(shared: &mut Shared, set: usize, archived_ms: u64) -> Vec<(Mark, Option<CommitId>)> {
    let ahead_ms = shared.rng.random_range(0..CLOCK_DIFFERENCE_MS_MAX);
    let log = &shared.at(shared.primary(set)).log;
    let archived = log.iter().take_while(|it| it.0 <= archived_ms);
    let marks = archived.filter_map(|(time_ms, entry)| {
        let (id, step, has_rows) = match entry.clone() {
            Entry::Prepare(id, set) => (id, XaStep::Prepare { decider: name(set) }, false),
            Entry::End(id, set, true) => (id, XaStep::Commit { decider: name(set) }, true),
            Entry::Decision(id, participants, has_rows) => (
                id,
                XaStep::Decision {
                    participants,
                    has_receipts: true,
                },
                has_rows,
            ),
            Entry::End(id, _, false) => (id, XaStep::Rollback, false),
            Entry::Asked(_) | Entry::Delete(_) => return None,
        };
        let time_us = MARGIN_US + (time_ms + ahead_ms) * 1000;
        Some((Mark { id, step, time_us }, has_rows.then_some(id)))
    });
    marks.collect()
}

/// Restores all replica sets to a random time before `until_ms`, or to the ends of archives that stop about then.
pub fn restore(
    shared: &mut Shared,
    transfers: &[Transfer],
    until_ms: u64,
) -> Result<(), Violation> {
    let (time_ms, is_latest) = (
        shared.rng.random_range(0..until_ms),
        shared.rng.random_bool(0.3),
    );
    let (mut logs, mut rows) = (BTreeMap::new(), Vec::new());
    for set in 0..SETS {
        let archived_ms = if is_latest {
            time_ms + shared.rng.random_range(0..500)
        } else {
            u64::MAX
        };
        let (marks, of_set): (Vec<Mark>, Vec<_>) =
            marks(shared, set, archived_ms).into_iter().unzip();
        let is_before = |it: &&Mark| is_latest || it.time_us <= MARGIN_US + time_ms * 1000;
        let restored = marks.iter().take_while(is_before).count();
        let archived_until_us = marks.last().map_or(0, |it| it.time_us);
        logs.insert(
            name(set),
            Log {
                marks,
                restored,
                archived_until_us,
            },
        );
        rows.push(of_set);
    }
    let mut contents = Contents::new();
    for (set, mut cut) in cuts(&logs, 0) {
        let Log {
            marks, restored, ..
        } = &logs[&set];
        shared.seen.restores_moved_back += usize::from(cut.restored < *restored);
        if shared.sabotage == Some(Sabotage::RestoresByTimeAlone) {
            cut = Cut {
                restored: *restored,
                added: Vec::new(),
                left_out: Vec::new(),
            };
        }
        let kept = (0..cut.restored).filter(|it| !cut.left_out.contains(it));
        let applied = Vec::from_iter(kept.chain(cut.added.clone()));
        let mut prepared = BTreeSet::new();
        for Mark { id, step, .. } in applied.iter().map(|it| &marks[*it]) {
            match step {
                XaStep::Prepare { .. } => drop(prepared.insert(id)),
                XaStep::Commit { .. } | XaStep::Rollback if !prepared.remove(id) => {
                    return Err(format!(
                        "5: the restore of {set} ends {id:?} without its prepare"
                    ));
                }
                _ => {}
            }
        }
        if !prepared.is_empty() && shared.sabotage.is_none() {
            return Err(format!(
                "5: the restore of {set} leaves {prepared:?} prepared"
            ));
        }
        let applied = applied.into_iter();
        contents.insert(
            index(&set),
            applied.filter_map(|at| rows[index(&set)][at]).collect(),
        );
    }
    whole(5, &contents, transfers)
}
