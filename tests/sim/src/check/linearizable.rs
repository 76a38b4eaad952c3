//! Checks that the coordinators' records are linearizable: that one order of all operations, each between its call and
//! its response, explains what every client saw. It uses Wing and Gong's search with Lowe's memoization, on one
//! partition of the records at a time.
//!
//! Records that one operation touches are checked together, so that a partly applied batch is detected. An operation
//! without a response may have taken effect at any time after its call, or never. The checker reads only histories,
//! from simulated or real groups, and does not use the code under test.

use std::{collections::BTreeMap, fmt};

mod history;
mod model;
mod search;

pub use history::{Answer, Call, Change, History, Operation, OperationId};

use model::PlacedOperation;
use search::{Furthest, Searched};

/// The most states that the search memoizes per partition before it gives up: some seconds, some hundred MB.
pub const STATES_MAX: usize = 2_000_000;
/// How many operations a failure report shows before and after the point at which the search got stuck.
const EXPLAINED_MAX: usize = 12;

/// Why a history is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No order of the operations is consistent with the responses.
    NotLinearizable(String),
    /// The search gave up without a result, which also counts as a failure.
    Undecided(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::NotLinearizable(why) => write!(f, "not linearizable: {why}"),
            Failure::Undecided(why) => write!(f, "undecided: {why}"),
        }
    }
}

/// Checks that every partition of the history is linearizable. The error explains the first that is not.
pub fn check(history: &History) -> Result<(), Failure> {
    check_within(history, STATES_MAX)
}

/// Like [`check`], with a custom limit on the states memoized for one partition.
pub fn check_within(history: &History, states_max: usize) -> Result<(), Failure> {
    for partition in partitions(history) {
        let names = records_of(&partition);
        let steps = partition.iter().map(|o| PlacedOperation::of(o, &names));
        let steps = model::put_together(steps.collect());
        match search::search(&steps, names.len(), states_max) {
            Searched::Found => {}
            Searched::GaveUp => {
                return Err(Failure::Undecided(format!(
                    "{} operations on {} have more than {states_max} states; last: {}",
                    partition.len(),
                    names.join(", "),
                    partition.last().map(|o| o.to_string()).unwrap_or_default()
                )));
            }
            Searched::None(_) => return Err(explain(&partition, states_max)),
        }
    }
    Ok(())
}

/// Splits the relevant operations by groups of records that are accessed together, keeping the order of calls.
fn partitions(history: &History) -> Vec<Vec<&Operation>> {
    let mut group_of: BTreeMap<&str, usize> = BTreeMap::new();
    let mut groups: Vec<Vec<&str>> = Vec::new();
    let operations = || history.operations().iter().filter(|o| o.matters());
    for operation in operations() {
        let records = operation.call.records();
        let mut known: Vec<usize> = records
            .iter()
            .filter_map(|r| group_of.get(r))
            .copied()
            .collect();
        known.sort_unstable();
        known.dedup();
        let mut all: Vec<&str> = records;
        for group in &known {
            all.append(&mut groups[*group]);
        }
        all.sort_unstable();
        all.dedup();
        let home = known.first().copied().unwrap_or(groups.len());
        if home == groups.len() {
            groups.push(Vec::new());
        }
        group_of.extend(all.iter().map(|record| (*record, home)));
        groups[home] = all;
    }
    let mut parts = vec![Vec::new(); groups.len()];
    for operation in operations() {
        let first = operation
            .call
            .records()
            .first()
            .and_then(|r| group_of.get(r));
        if let Some(group) = first {
            parts[*group].push(operation);
        }
    }
    for part in &mut parts {
        part.sort_by_key(|o| o.called);
    }
    parts.retain(|part| !part.is_empty());
    parts
}

fn records_of<'a>(partition: &[&'a Operation]) -> Vec<&'a str> {
    let mut records: Vec<&str> = partition.iter().flat_map(|o| o.call.records()).collect();
    records.sort_unstable();
    records.dedup();
    records
}

/// A partition's operations up to its first `answers` responses. Those still pending then count as unanswered.
fn prefix<'a>(
    partition: &[&'a Operation],
    names: &[&str],
    answers: usize,
) -> Vec<PlacedOperation<'a>> {
    let mut times: Vec<u64> = partition.iter().filter_map(|o| o.answered()).collect();
    times.sort_unstable();
    let end = times
        .get(answers.saturating_sub(1))
        .copied()
        .unwrap_or(u64::MAX);
    let begun = partition.iter().filter(|o| o.called <= end);
    let steps = begun.filter_map(|o| match o.answered() {
        Some(at) if at <= end => Some(PlacedOperation::of(o, names)),
        _ => PlacedOperation::open(o, names),
    });
    model::put_together(steps.collect())
}

/// Finds the first response that makes the history non-linearizable, and reports the longest valid order.
fn explain(partition: &[&Operation], states_max: usize) -> Failure {
    let names = records_of(partition);
    let total = partition.iter().filter(|o| o.answered().is_some()).count();
    let (mut possible, mut impossible) = (0, total);
    while possible + 1 < impossible {
        let middle = possible.midpoint(impossible);
        match search::search(&prefix(partition, &names, middle), names.len(), states_max) {
            Searched::None(_) => impossible = middle,
            Searched::Found | Searched::GaveUp => possible = middle,
        }
    }
    let steps = prefix(partition, &names, impossible);
    let Searched::None(furthest) = search::search(&steps, names.len(), states_max) else {
        return Failure::NotLinearizable(
            "an order fails that could not be made shorter".to_owned(),
        );
    };
    Failure::NotLinearizable(tell(&names, &steps, &furthest))
}

fn tell(names: &[&str], steps: &[PlacedOperation<'_>], furthest: &Furthest<'_>) -> String {
    let answered = |o: &&Operation| o.answered().unwrap_or(u64::MAX);
    let known = steps
        .iter()
        .filter(|s| s.is_answered())
        .map(|s| s.operation);
    let last = known.max_by_key(answered);
    let mut lines = vec![format!(
        "records {}: no order of the first {} operations explains the answer of\n    {}",
        names.join(", "),
        steps.len(),
        last.map(|o| o.to_string()).unwrap_or_default()
    )];
    lines.push("  the order that gets furthest ends with".to_owned());
    let shown = furthest.order.len().saturating_sub(EXPLAINED_MAX);
    let order = furthest.order[shown..].iter();
    lines.extend(order.map(|at| format!("    {}", steps[*at].operation)));
    lines.push(format!("  which leaves {}", furthest.state.tell(names)));
    lines.push("  and none of these can be next".to_owned());
    let rest = (0..steps.len()).filter(|at| !furthest.order.contains(at));
    let rest = rest.filter(|at| steps[*at].is_answered());
    let rest = rest.take(EXPLAINED_MAX);
    lines.extend(rest.map(|at| format!("    {}", steps[at].operation)));
    lines.join("\n")
}

#[cfg(test)]
mod tests;
