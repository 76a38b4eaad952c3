//! Measures how long clients wait after each kind of event, over many trials, and prints a table with the targets.

use std::{path::Path, time::Duration};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::{
    fault::Fault,
    matrix,
    testbed::{PATIENCE, Testbed},
    timeline::Phase,
    trial::{self, TrialResult},
};

/// A benchmarked fault, and the targets for the longest write gap that clients see.
struct Row {
    name: &'static str,
    fault: Fault,
    p50: Duration,
    p99: Duration,
}

const fn row(name: &'static str, fault: Fault, p50_ms: u64, p99_ms: u64) -> Row {
    Row {
        name,
        fault,
        p50: Duration::from_millis(p50_ms),
        p99: Duration::from_millis(p99_ms),
    }
}

/// A write gap up to this many ms counts as no outage: it is normal on a busy machine.
const UNNOTICED: u64 = 200;

const ROWS: &[Row] = &[
    row("switchover", Fault::Switchover, 40, 150),
    row("mysqld-killed", Fault::KillMysqld, 300, 500),
    row("host-killed", Fault::KillHost, 1_300, 2_000),
    row("host-cut", Fault::CutHost, 1_300, 2_000),
    row("host-frozen", Fault::FreezeHost, 1_300, 2_000),
    row("mysqld-stopped", Fault::StopMysqld, 2_000, 3_000),
    row("disk-frozen", Fault::FreezeDisk, 2_000, 3_000),
    row("disk-full", Fault::FillDisk, 2_000, 3_000),
    row("host-and-leader-cut", Fault::CutHostOfLeader, 2_300, 3_500),
    row("agent-killed", Fault::KillAgent, UNNOTICED, UNNOTICED),
    row(
        "coordinators-killed",
        Fault::KillCoordinators,
        UNNOTICED,
        UNNOTICED,
    ),
];

/// The names of the faults that can be benchmarked.
pub fn names() -> Vec<&'static str> {
    ROWS.iter().map(|row| row.name).collect()
}

/// One line of the result table. Times are in milliseconds.
#[derive(Serialize, Deserialize)]
pub struct Timings {
    event: String,
    trials: usize,
    /// Trials in which a write was lost, the cluster did not recover, or no write succeeded before the repair.
    failed: usize,
    gap_p50: Option<u128>,
    gap_max: Option<u128>,
    /// The median duration of each phase of the failover. These need not add up to the median write outage.
    phases: String,
    target_p50: u128,
    target_p99: u128,
    whole_p50: Option<u128>,
    whole_max: Option<u128>,
    unknown: usize,
    refused: u64,
}

impl Timings {
    /// The result for an event whose test cluster could not be started.
    pub fn not_played(event: &str) -> Self {
        Self {
            event: event.to_owned(),
            trials: 0,
            failed: 1,
            gap_p50: None,
            gap_max: None,
            phases: String::new(),
            target_p50: 0,
            target_p99: 0,
            whole_p50: None,
            whole_max: None,
            unknown: 0,
            refused: 0,
        }
    }

    pub fn is_good(&self) -> bool {
        self.failed == 0
    }
}

/// Runs `trials` trials of an event, and appends the result to `file`. Returns whether all of them passed.
pub async fn run(
    bed: &mut Testbed,
    name: &str,
    trials: usize,
    file: &Path,
) -> anyhow::Result<bool> {
    let mut rows = ROWS.iter().filter(|row| row.name == name);
    let row = rows.next().context("a row of that name")?;
    let mut outcomes = Vec::new();
    let mut failed = 0;
    for number in 1..=trials {
        if row.fault.ends_mysqld() {
            bed.forget_ends().await?;
        }
        match trial::play(bed, row.fault).await {
            Ok(outcome) => {
                println!("{} {number}: {outcome}", row.name);
                failed += usize::from(outcome.gap.is_none());
                outcomes.push(outcome);
            }
            Err(error) => {
                println!("FOUND: {} {number}: {error:#}", row.name);
                failed += 1;
                bed.heal(PATIENCE).await?;
            }
        }
    }
    tell_worst(row, &outcomes);
    matrix::append(file, &line(row, trials, &outcomes, failed))?;
    Ok(failed == 0)
}

/// Prints the phases and events of the trial with the longest gap, if that missed its target.
fn tell_worst(row: &Row, outcomes: &[TrialResult]) {
    let worst = outcomes
        .iter()
        .max_by_key(|it| it.gap.unwrap_or(Duration::MAX));
    let Some(worst) = worst.filter(|it| it.gap.is_none_or(|gap| gap > row.p99)) else {
        return;
    };
    println!("{}: the worst, {worst}", row.name);
    for event in &worst.events {
        println!("  {} {}: {}", event.time, event.kind, event.message);
    }
    for error in &worst.errors {
        println!("  client: {error}");
    }
}

fn line(row: &Row, trials: usize, outcomes: &[TrialResult], failed: usize) -> Timings {
    // If writes never resumed in some trial, no gap is reported.
    let gaps: Option<Vec<_>> = outcomes.iter().map(|it| it.gap).collect();
    let gaps = gaps.unwrap_or_default();
    let phases: Vec<_> = outcomes.iter().map(|it| it.phases.clone()).collect();
    let wholes: Vec<_> = outcomes.iter().map(|it| it.whole).collect();
    Timings {
        event: row.name.to_owned(),
        trials,
        failed,
        gap_p50: median(&gaps).map(|it| it.as_millis()),
        gap_max: gaps.iter().max().map(Duration::as_millis),
        phases: phase_medians(&phases),
        target_p50: row.p50.as_millis(),
        target_p99: row.p99.as_millis(),
        whole_p50: median(&wholes).map(|it| it.as_millis()),
        whole_max: wholes.iter().max().map(Duration::as_millis),
        unknown: outcomes.iter().map(|it| it.unknown).sum(),
        refused: outcomes.iter().map(|it| it.refused).sum(),
    }
}

/// The median of each phase over all trials that had it, as "open 40, route 5".
fn phase_medians(trials: &[Vec<Phase>]) -> String {
    let mut names: Vec<&str> = Vec::new();
    for phase in trials.iter().flatten() {
        if !names.contains(&phase.name.as_str()) {
            names.push(&phase.name);
        }
    }
    let of = |name: &str| {
        let phases = trials.iter().flatten().filter(|phase| phase.name == name);
        let times: Vec<i64> = phases.map(|phase| phase.ms).collect();
        median(&times).map(|ms| format!("{name} {ms}"))
    };
    let medians: Vec<String> = names.into_iter().filter_map(of).collect();
    medians.join(", ")
}

fn median<T: Ord + Copy>(times: &[T]) -> Option<T> {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied()
}

/// Formats all results as a Markdown table.
pub fn table(lines: &[Timings]) -> String {
    let mut text = "| event | trials | gap p50 / target | longest gap / target p99 | phases p50, ms | whole p50 / longest | unknown | refused | lost |\n\
                    |---|---|---|---|---|---|---|---|---|\n"
        .to_owned();
    let ms = |it: Option<u128>| it.map_or_else(|| "none".to_owned(), |it| it.to_string());
    for line in lines {
        let lost = match line.failed {
            0 => "0".to_owned(),
            failed => format!("{failed} trials failed"),
        };
        text.push_str(&format!(
            "| {} | {} | {} / {} ms | {} / {} ms | {} | {} / {} ms | {} | {} | {lost} |\n",
            line.event,
            line.trials,
            ms(line.gap_p50),
            line.target_p50,
            ms(line.gap_max),
            line.target_p99,
            line.phases,
            ms(line.whole_p50),
            ms(line.whole_max),
            line.unknown,
            line.refused
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phases_median_counts_only_the_trials_that_had_that_phase() {
        let phase = |name: &str, ms| Phase {
            name: name.to_owned(),
            ms,
        };
        let trials = [
            vec![phase("open", 40), phase("route", 5)],
            vec![phase("open", 20)],
            vec![phase("open", 90)],
        ];
        assert_eq!(phase_medians(&trials), "open 40, route 5");
        assert_eq!(phase_medians(&[]), "");
    }
}
