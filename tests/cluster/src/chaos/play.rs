//! Runs one trial of a fault scenario: starts writers and readers, runs the steps, repairs the faults and checks all
//! guarantees. Failures are reported in the outcome; it never returns before the test cluster is repaired.

use std::{
    slice,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, bail, ensure};
use chrono::{DateTime, SecondsFormat, Utc};

use super::{
    FRONT, KEYSPACE, Set, backups, prepared,
    reader::Readers,
    row::Row,
    sharded::{self, Workload},
    soak::{self, Phase},
    stage::{Stage, in_ms},
    step::{ScenarioStep, Who},
    testbed::{Event, PATIENCE, Testbed, primary},
    verdict::{self, Promises},
};
use crate::cluster::{
    view::ReplicaSet,
    writer::{Ledger, Writers},
};

/// A scenario may exceed its time limits by this factor, because all hosts share two CPUs of a busy machine.
pub const LOADED_FACTOR: u32 = 2;
/// The number of writers, which all use the router on the application's host.
pub const WRITERS: usize = 8;
/// This many acknowledged writes show that writing has resumed.
const WRITES: usize = 50;
/// The failover timeout: longer than any successful failover takes on a busy machine.
const MOVE_LIMIT: Duration = Duration::from_secs(30);
/// How long writers stay at full speed while replicas catch up after the repair.
const UNHINDERED: Duration = Duration::from_secs(60);
/// How long the coordinators may take to report why they are blocked.
const SAID_LIMIT: Duration = Duration::from_secs(20);
/// Writes that are in flight when an outage begins get their response within this time.
const SETTLING: Duration = Duration::from_millis(300);
/// The polling interval; each poll starts a program.
const QUESTION_INTERVAL: Duration = Duration::from_millis(100);
/// The longest allowed gap between writes to one replica set while the other one fails.
const UNTOUCHED_GAP: Duration = Duration::from_millis(500);

/// The result of a trial.
#[derive(Clone, Debug, Default)]
pub struct PlayResult {
    /// The longest time between two successful writes before the faults were repaired.
    pub gap: Duration,
    /// When the longest write gap ended. The events up to this time explain a gap that is too long.
    pub gap_end: Option<SystemTime>,
    /// The longest time between two successful writes after the faults were repaired.
    pub gap_healing: Duration,
    /// The time from the repair until the cluster was healthy.
    pub whole: Duration,
    pub acknowledged: usize,
    pub unknown: usize,
    /// The response to each write, and its time.
    pub ledger: Ledger,
    /// The guarantees that were violated.
    pub wrong: Vec<String>,
    /// The time limits that were exceeded.
    pub late: Vec<String>,
    /// The coordinators' events during the trial.
    pub events: Vec<Event>,
    /// The error messages that clients got.
    pub errors: Vec<String>,
    /// The test cluster is no longer usable.
    pub is_bed_lost: bool,
}

impl PlayResult {
    pub fn is_good(&self) -> bool {
        self.wrong.is_empty() && self.late.is_empty()
    }
}

/// Runs one trial of a scenario on a healthy test cluster.
pub async fn play(bed: &mut Testbed, row: &Row, swept_ms: u64) -> PlayResult {
    let mut outcome = PlayResult::default();
    if let Err(error) = try_to_play(bed, row, swept_ms, &mut outcome).await {
        outcome.wrong.push(format!("{error:#}"));
        outcome.is_bed_lost = true;
    }
    outcome
}

async fn try_to_play(
    bed: &mut Testbed,
    row: &Row,
    swept_ms: u64,
    outcome: &mut PlayResult,
) -> anyhow::Result<()> {
    if row.is_sharded() {
        sharded::prepare(bed).await?;
    }
    let mut scene = RunningScenario::begin(bed, row.leader).await?;
    for step in row.steps {
        if let Err(error) = scene.step(*step, swept_ms).await {
            outcome.wrong.push(format!("{step:?}: {error:#}"));
            break;
        }
    }
    let bounds = Bounds {
        epochs: row.epochs,
        gap_ms: row.gap_ms,
        whole_ms: row.whole_ms,
        untouched: row.untouched,
    };
    scene.end(bounds, outcome).await
}

/// Runs one phase of a soak test that started at `began`.
pub async fn play_phase(bed: &mut Testbed, phase: &Phase, began: Instant) -> PlayResult {
    let mut outcome = PlayResult::default();
    if let Err(error) = try_to_play_phase(bed, phase, began, &mut outcome).await {
        outcome.wrong.push(format!("{error:#}"));
    }
    outcome
}

async fn try_to_play_phase(
    bed: &mut Testbed,
    phase: &Phase,
    began: Instant,
    outcome: &mut PlayResult,
) -> anyhow::Result<()> {
    let mut scene = RunningScenario::begin(bed, phase.leader).await?;
    let start = tokio::time::Instant::now();
    for timed in &phase.steps {
        tokio::time::sleep_until(start + Duration::from_millis(timed.at_ms)).await;
        println!("{}  {}: {:?}", soak::stamp(began), timed.row, timed.step);
        // When scenarios overlap, a step may find no target left.
        if let Err(error) = scene.stage.inject(timed.step).await {
            println!("{}  not done: {error:#}", soak::stamp(began));
        }
    }
    tokio::time::sleep_until(start + Duration::from_millis(phase.end_ms)).await;
    println!("{}  healed", soak::stamp(began));
    scene.end(Bounds::NONE, outcome).await?;
    if phase.steps.iter().any(|it| it.row == prepared::TAIL_ROW) {
        let set = bed.wait_until_whole(PATIENCE).await?;
        prepared::end_tail(&bed.files.mysqld(primary(&set)?)).await?;
    }
    Ok(())
}

/// The limits that a trial must meet.
struct Bounds {
    epochs: (u64, u64),
    gap_ms: Option<u64>,
    whole_ms: u64,
    untouched: Option<Set>,
}

impl Bounds {
    /// No limits: only the guarantees that always apply are checked.
    const NONE: Self = Self {
        epochs: (0, u64::MAX),
        gap_ms: None,
        whole_ms: u64::MAX / 1_000,
        untouched: None,
    };
}

/// A running scenario, with its clients.
struct RunningScenario<'a> {
    stage: Stage<'a>,
    writers: Writers,
    readers: Readers,
    /// The writers of the sharded keyspace, if the test cluster has two replica sets.
    sharded: Option<Workload>,
    before: ReplicaSet,
    /// The sequence number of the newest event before the scenario.
    seen: u64,
    /// The next change of primary must lead to an epoch after this one.
    epoch: u64,
}

impl<'a> RunningScenario<'a> {
    async fn begin(bed: &'a mut Testbed, leader: Who) -> anyhow::Result<Self> {
        let before = bed.wait_until_whole(PATIENCE).await?;
        let stage = Stage::new(bed, primary(&before)?);
        let bed = &stage.bed;
        bed.lead(stage.host(leader).await?).await?;
        let seen = bed.events_after(0).await?;
        let seen = seen.iter().map(|event| event.sequence).max().unwrap_or(0);
        let router = bed.files.router(FRONT);
        let writers = Writers::start_anew(slice::from_ref(&router), KEYSPACE, WRITERS).await?;
        let logins = bed.tablets().into_iter().map(|(_, login)| login);
        let readers = Readers::start(logins.chain([router]).collect());
        ensure!(
            writers.go_on(WRITES, PATIENCE).await,
            "nothing is written: {:#?}",
            writers.so_far().errors
        );
        let sharded = if bed.has_second_set() {
            Some(Workload::start(bed).await?)
        } else {
            None
        };
        writers.forget_gaps();
        Ok(Self {
            stage,
            writers,
            readers,
            sharded,
            epoch: before.epoch,
            before,
            seen,
        })
    }

    async fn step(&mut self, step: ScenarioStep, swept_ms: u64) -> anyhow::Result<()> {
        let bed = &self.stage.bed;
        match step {
            ScenarioStep::Swept => tokio::time::sleep(Duration::from_millis(swept_ms)).await,
            ScenarioStep::Moves => {
                let (epoch, old) = (self.epoch, self.before.primary.clone());
                let has_moved =
                    |set: &ReplicaSet| set.serving && set.epoch > epoch && set.primary != old;
                let waited = bed.wait("a primary of a later epoch", MOVE_LIMIT, has_moved);
                let set = waited.await?;
                self.epoch = set.epoch;
                self.before.primary = set.primary;
                self.go_on().await?;
            }
            ScenarioStep::SecondSetMoves => {
                let workload = self.sharded.as_ref().context("a second replica set")?;
                let has_moved = |set: &ReplicaSet| workload.has_moved(set);
                bed.wait_for(Set::Second, "another primary", MOVE_LIMIT, has_moved)
                    .await?;
                self.go_on().await?;
            }
            ScenarioStep::Writes => self.go_on().await?,
            ScenarioStep::NoWrites(time_ms) => {
                tokio::time::sleep(SETTLING).await;
                let (before, end) = (self.writers.count(), in_ms(time_ms));
                tokio::time::sleep_until(end.into()).await;
                let more = self.writers.count() - before;
                ensure!(more == 0, "{more} writes were acknowledged");
            }
            ScenarioStep::Blocked(words) => {
                let says =
                    |set: &ReplicaSet| set.blocked.as_ref().is_some_and(|it| it.contains(words));
                bed.wait(words, SAID_LIMIT, says).await?;
            }
            ScenarioStep::Told(kind) => self.wait_until_told(kind).await?,
            ScenarioStep::BackedUp => {
                // A test restore has low priority, and writers at full speed would leave it no CPU time.
                self.writers.slow_down();
                backups::verified(bed).await?;
            }
            ScenarioStep::Refused => self.stage.refusal()?,
            ScenarioStep::Repaired(time_ms) => {
                let limit = LOADED_FACTOR * Duration::from_millis(time_ms);
                bed.wait_until_whole(limit).await?;
            }
            step => self.stage.inject(step).await?,
        }
        Ok(())
    }

    async fn go_on(&self) -> anyhow::Result<()> {
        let went_on = self.writers.go_on(WRITES, MOVE_LIMIT).await;
        ensure!(went_on, "writes do not go on");
        if let Some(workload) = &self.sharded {
            workload.go_on(MOVE_LIMIT).await?;
        }
        Ok(())
    }

    async fn wait_until_told(&self, kind: &str) -> anyhow::Result<()> {
        let deadline = Instant::now() + SAID_LIMIT;
        loop {
            let events = self.stage.bed.events_after(self.seen).await;
            let told = |events: &Vec<Event>| events.iter().any(|event| event.kind == kind);
            match events {
                Ok(events) if told(&events) => return Ok(()),
                other if Instant::now() >= deadline => bail!("there is no {kind}: {other:?}"),
                _ => tokio::time::sleep(QUESTION_INTERVAL).await,
            }
        }
    }

    /// Repairs the faults, waits until the cluster is healthy, and checks all guarantees.
    async fn end(mut self, bounds: Bounds, outcome: &mut PlayResult) -> anyhow::Result<()> {
        outcome.gap = self.writers.longest_gap();
        outcome.gap_end = self.writers.gap_end();
        self.writers.forget_gaps();
        let healed = Instant::now();
        self.stage.clear().await?;
        let mut after = self.stage.bed.heal(UNHINDERED).await;
        if after.is_err() {
            // A replica may be half a minute of writes behind, and competes with the writers for CPU and disk.
            self.writers.slow_down();
            after = self.stage.bed.wait_until_whole(PATIENCE).await;
        }
        outcome.whole = healed.elapsed();
        if after.is_err() {
            let events = self.stage.bed.events_after(self.seen).await;
            outcome.events = events.unwrap_or_default();
        }
        after.context("heal the bed")?;
        ensure!(
            self.writers.go_on(WRITES, PATIENCE).await,
            "writes do not go on after everything was healed: {:#?}",
            self.writers.so_far().errors
        );
        outcome.gap_healing = self.writers.longest_gap();
        self.judge_sharded(bounds.untouched, outcome).await?;
        self.judge(&bounds, outcome).await
    }

    /// Stops the writers of the sharded keyspace, if there are any, and checks their rows.
    async fn judge_sharded(
        &mut self,
        untouched: Option<Set>,
        outcome: &mut PlayResult,
    ) -> anyhow::Result<()> {
        let Some(workload) = self.sharded.take() else {
            return Ok(());
        };
        // Slow the other writers down, because the check below waits for the replicas to catch up.
        self.writers.slow_down();
        let verdict = workload.judge(self.stage.bed, untouched).await?;
        println!(
            "  sharded: {} acknowledged, {} unknown, {} partly committed",
            verdict.acknowledged, verdict.unknown, verdict.partly_committed
        );
        if verdict.untouched_gap > LOADED_FACTOR * UNTOUCHED_GAP {
            let gap_ms = verdict.untouched_gap.as_millis();
            let late = format!("no write to the untouched set for {gap_ms} ms");
            outcome.late.push(late);
        }
        outcome.acknowledged += verdict.acknowledged;
        outcome.unknown += verdict.unknown;
        outcome.wrong.extend(verdict.wrong);
        outcome.errors.extend(verdict.errors);
        Ok(())
    }

    /// Stops the clients and checks all guarantees.
    async fn judge(mut self, bounds: &Bounds, outcome: &mut PlayResult) -> anyhow::Result<()> {
        let ledger = self.writers.finish().await;
        // Read the state again now: a failover may have been in progress while the cluster looked healthy.
        let mut after = self.stage.bed.wait_until_whole(PATIENCE).await?;
        let read = self.readers.finish().await;
        if let Some(prepared) = self.stage.prepared.take() {
            let bed = &self.stage.bed;
            let primary = bed.files.mysqld(primary(&after)?);
            let wrong = prepared.end(&bed.tablets(), &primary).await?;
            outcome.wrong.extend(wrong);
        }
        outcome.acknowledged += ledger.acknowledged.len();
        outcome.unknown += ledger.unknown.len();
        outcome.errors.extend_from_slice(&ledger.errors);
        if let Some(Err(error)) = &self.stage.switchover {
            outcome.errors.push(format!("{error:#}"));
        }
        outcome.events = self.stage.bed.events_after(self.seen).await?;
        // Compare with the epoch at the scenario's start, not with the one that each expected failover advances.
        let before = ReplicaSet {
            primary: None,
            ..self.before
        };
        let promises = Promises {
            ledger,
            read,
            before,
        };
        // Repeat if the epoch changes: a failing primary serves until another can take over, maybe during this check.
        let wrong = loop {
            let wrong = verdict::check(self.stage.bed, &promises, &after).await?;
            let now = self.stage.bed.wait_until_whole(PATIENCE).await?;
            if now.epoch == after.epoch {
                break wrong;
            }
            after = now;
        };
        outcome.wrong.extend(wrong);
        outcome.ledger = promises.ledger;
        let epochs = after.epoch - promises.before.epoch;
        let (fewest, most) = bounds.epochs;
        if !(fewest..=most).contains(&epochs) {
            outcome.wrong.push(format!(
                "{epochs} new epochs, where {fewest} to {most} were expected"
            ));
        }
        let moved = outcome.events.iter().find(|event| moves(event));
        // Skip this check with two replica sets: the failover event may be about the other set.
        if let (0, Some(event), None) = (most, moved, bounds.untouched) {
            let told = format!("{}: {}", event.kind, event.message);
            outcome.wrong.push(format!("a failover was begun: {told}"));
        }
        let mut judge_time = |what: &str, time: Duration, bound_ms: u64| {
            if time > LOADED_FACTOR * Duration::from_millis(bound_ms) {
                let time_ms = time.as_millis();
                let told =
                    format!("{what} {time_ms} ms, more than {LOADED_FACTOR} x {bound_ms} ms");
                outcome.late.push(told);
            }
        };
        judge_time("whole after", outcome.whole, bounds.whole_ms);
        if let Some(bound_ms) = bounds.gap_ms {
            judge_time("no write for", outcome.gap, bound_ms);
        }
        Ok(())
    }
}

fn moves(event: &Event) -> bool {
    event.kind.starts_with("failover.") && event.kind != "failover.restart_in_place"
}

/// Prints the violations, with the coordinators' events and the clients' errors.
pub fn tell_trouble(outcome: &PlayResult) {
    if outcome.is_good() {
        return;
    }
    for wrong in &outcome.wrong {
        println!("  WRONG: {wrong}");
    }
    for late in &outcome.late {
        println!("  LATE: {late}");
    }
    if let (false, Some(end)) = (outcome.late.is_empty(), outcome.gap_end) {
        let end = DateTime::<Utc>::from(end).to_rfc3339_opts(SecondsFormat::Millis, true);
        println!("  {end} the longest gap between writes was over");
    }
    for event in &outcome.events {
        println!("  {} {}: {}", event.time, event.kind, event.message);
    }
    for error in &outcome.errors {
        println!("  client: {error}");
    }
}
