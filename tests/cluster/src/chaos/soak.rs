//! Runs random fault scenarios, sometimes several at once, for a given time. The seed determines the plan, but not the
//! cluster's timing.
//!
//! A phase runs a few scenarios with overlapping steps, repairs the faults, and checks all guarantees. Each phase
//! starts with an empty ledger and table, so that neither grows with the duration.
//!
//! Backups and binary log archiving continue through all faults. From time to time the table is restored to a random
//! moment of an earlier phase, and compared with the writes that had been acknowledged by then.
//!
//! `VT_SOAK_SHARDED=1` adds a sharded keyspace on two replica sets, with its scenarios and checks. That doubles the
//! number of servers.

use std::{
    env,
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use vt_sim::random::Random;

use super::{
    backups::{self, Moment},
    matrix,
    play::{self, PlayResult},
    row::{self, Row},
    rows::KNOWN,
    sharded,
    step::{ScenarioStep, Who},
    testbed::Testbed,
};

/// The minimum and maximum number of fault scenarios that overlap in one phase of a soak test.
const ROWS: (u64, u64) = (1, 3);
/// The delay between the starts of two scenarios in a phase, so that one may start during or after a failover.
const APART_MS: (u64, u64) = (0, 4_000);
/// A soak test replaces each expectation step of a scenario by a random pause in this range.
const LOOK_MS: (u64, u64) = (0, 2_500);
/// The delay from the last step until the faults are repaired.
const UNHEALED_MS: (u64, u64) = (0, 6_000);
/// A scenario's pauses are capped at this, so that a soak test gets through many scenarios.
const PAUSE_MS_MAX: u64 = 12_000;
/// The interval between base backups, short enough that faults hit some of them.
const BACKUP_PERIOD: &str = "10m";

/// A step, and its time from the start of its phase.
#[derive(Clone, Debug, PartialEq)]
pub struct Timed {
    pub at_ms: u64,
    pub row: &'static str,
    pub step: ScenarioStep,
}

/// The steps that run between two repairs of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Phase {
    pub leader: Who,
    pub steps: Vec<Timed>,
    /// When the faults are repaired.
    pub end_ms: u64,
}

/// The result of a soak test.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SoakResult {
    pub seed: u64,
    pub phases: usize,
    pub injections: usize,
    pub acknowledged: usize,
    pub unknown: usize,
    pub restores: usize,
    pub gap_ms: u128,
    pub whole_ms: u128,
    pub wrong: Vec<String>,
}

/// An endless sequence of phases. Scenarios that need the sharded keyspace are chosen only if there is one.
pub fn plan(seed: u64, is_sharded: bool) -> impl Iterator<Item = Phase> {
    let mut random = Random::new(seed);
    let mut deck: Vec<_> = row::all()
        .into_iter()
        .filter(|row| is_drawn(row) && (is_sharded || !row.is_sharded()))
        .flat_map(|row| std::iter::repeat_n(row, row.weight as usize))
        .collect();
    std::iter::from_fn(move || {
        let phase = phase(&mut random, &deck);
        let is_in_it = |row: &Row| phase.steps.iter().any(|step| step.row == row.name);
        deck.retain(|row| !(row.once && is_in_it(row)));
        Some(phase)
    })
}

/// Whether a soak test may choose this scenario. Known failures are excluded, since they would end every soak.
fn is_drawn(row: &Row) -> bool {
    row.weight > 0 && KNOWN.iter().all(|(number, _)| *number != row.number)
}

fn phase(random: &mut Random, deck: &[&'static Row]) -> Phase {
    let mut steps = Vec::new();
    let mut begins_ms = 0;
    let mut end_ms = 0;
    for row in rows_of_a_phase(random, deck) {
        let mut at_ms = begins_ms;
        for step in row.steps {
            match step {
                ScenarioStep::Pause(pause_ms) => at_ms += (*pause_ms).min(PAUSE_MS_MAX),
                step if step.is_expectation() || *step == ScenarioStep::Swept => {
                    at_ms += random.between(LOOK_MS.0, LOOK_MS.1);
                }
                step => steps.push(Timed {
                    at_ms,
                    row: row.name,
                    step: *step,
                }),
            }
        }
        end_ms = end_ms.max(at_ms);
        begins_ms += random.between(APART_MS.0, APART_MS.1);
    }
    steps.sort_by_key(|it| it.at_ms);
    Phase {
        leader: *random.pick(&[Who::Primary, Who::First, Who::Second]),
        steps,
        end_ms: end_ms + random.between(UNHEALED_MS.0, UNHEALED_MS.1),
    }
}

fn rows_of_a_phase(random: &mut Random, deck: &[&'static Row]) -> Vec<&'static Row> {
    let count = random.between(ROWS.0, ROWS.1);
    let mut rows: Vec<_> = (0..count).map(|_| *random.pick(deck)).collect();
    if let Some(alone) = rows.iter().position(|row| row.alone) {
        rows = vec![rows[alone]];
    }
    rows
}

/// Runs phases for `minutes`, or until a check fails. Restores every `restore_minutes` and at the end (0: no backups).
pub async fn run(
    bed: &mut Testbed,
    (minutes, restore_minutes): (u64, u64),
    seed: u64,
    file: &Path,
) -> anyhow::Result<bool> {
    if restore_minutes > 0 {
        backups::add_store(bed).await?;
        bed.vtctl(&["backup", "schedule", "--every", BACKUP_PERIOD])
            .await?;
        backups::verified(bed).await?;
    }
    let is_sharded = env::var("VT_SOAK_SHARDED").is_ok_and(|value| value == "1");
    if is_sharded {
        // Add the second replica set after scheduling backups, so that only the first, which is restored, gets them.
        sharded::prepare(bed).await?;
    }
    let began = Instant::now();
    let end = began + Duration::from_secs(60 * minutes);
    let mut line = SoakResult {
        seed,
        ..SoakResult::default()
    };
    let (mut random, mut moment, mut phases) = (Random::new(!seed), None, 0);
    for phase in plan(seed, is_sharded) {
        if Instant::now() >= end || !line.wrong.is_empty() {
            break;
        }
        line.phases += 1;
        line.injections += phase.steps.len();
        let outcome = play::play_phase(bed, &phase, began).await;
        tell(line.phases, &outcome, began);
        line.acknowledged += outcome.acknowledged;
        line.unknown += outcome.unknown;
        line.gap_ms = line.gap_ms.max(outcome.gap.as_millis());
        line.whole_ms = line.whole_ms.max(outcome.whole.as_millis());
        line.wrong.extend(outcome.wrong);
        // Reservoir sampling: pick the next restore point uniformly from the phases since the last restore.
        phases += 1;
        if random.between(1, phases) == 1 {
            moment = Moment::of(&outcome.ledger, random.between(0, 1_000) as u32);
        }
        let next = Duration::from_secs(60 * restore_minutes * (line.restores as u64 + 1));
        let is_due = restore_minutes > 0 && Instant::now() >= end.min(began + next);
        if let Some(moment) = moment.take_if(|_| is_due && line.wrong.is_empty()) {
            (line.restores, phases) = (line.restores + 1, 0);
            let told = backups::restore(bed, &moment)
                .await
                .unwrap_or_else(|error| {
                    line.wrong.push(format!("{error:#}"));
                    format!("WRONG: {error:#}")
                });
            println!("{}  {told}", stamp(began));
        }
    }
    matrix::append(file, &line)?;
    Ok(line.wrong.is_empty())
}

/// Formats the time since the start of the soak test.
pub fn stamp(began: Instant) -> String {
    format!("{:9.3} s", began.elapsed().as_secs_f64())
}

fn tell(number: usize, outcome: &PlayResult, began: Instant) {
    println!(
        "{}  phase {number}: gap {} ms, whole after {} ms, {} acknowledged, {} unknown",
        stamp(began),
        outcome.gap.as_millis(),
        outcome.whole.as_millis(),
        outcome.acknowledged,
        outcome.unknown
    );
    play::tell_trouble(outcome);
}

/// The summary line that is printed at the end of a run.
pub fn summary(line: &SoakResult) -> String {
    let verdict = match line.wrong[..] {
        [] => "nothing acknowledged was lost",
        _ => "FAILED",
    };
    format!(
        "seed {}: {} phases, {} injections, {} acknowledged, {} unknown, {} restores, longest gap {} ms, whole after {} ms at most: {verdict}",
        line.seed,
        line.phases,
        line.injections,
        line.acknowledged,
        line.unknown,
        line.restores,
        line.gap_ms,
        line.whole_ms
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sharded_soak_chooses_sharded_scenarios() {
        for is_sharded in [false, true] {
            let phases = plan(7, is_sharded).take(1_000);
            let steps: Vec<Timed> = phases.flat_map(|phase| phase.steps).collect();
            for row in row::all().into_iter().filter(|row| row.is_sharded()) {
                let is_planned = steps.iter().any(|step| step.row == row.name);
                assert_eq!(is_planned, is_sharded, "{}", row.name);
            }
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_plan_and_every_scenario_is_chosen() {
        let phases: Vec<_> = plan(7, false).take(500).collect();
        assert_eq!(phases, plan(7, false).take(500).collect::<Vec<_>>());
        assert_ne!(phases, plan(8, false).take(500).collect::<Vec<_>>());
        let has = |row: &&&Row| {
            let mut steps = phases.iter().flat_map(|phase| &phase.steps);
            steps.any(|step| step.row == row.name)
        };
        let rows = row::all();
        let missing: Vec<_> = rows
            .iter()
            .filter(|row| is_drawn(row) && !row.is_sharded() && !has(row))
            .collect();
        assert!(missing.is_empty(), "{missing:?}");
        for once in rows.iter().filter(|row| row.once) {
            let of_it = |phase: &&Phase| phase.steps.iter().any(|step| step.row == once.name);
            assert_eq!(phases.iter().filter(of_it).count(), 1, "{}", once.name);
        }
        for alone in rows.iter().filter(|row| row.alone) {
            for phase in &phases {
                let of_it = |step: &Timed| step.row == alone.name;
                let is_alone = phase.steps.iter().all(of_it) || !phase.steps.iter().any(of_it);
                assert!(is_alone, "{phase:?}");
            }
        }
    }
}
