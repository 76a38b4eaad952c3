//! One trial: start writers, inject a fault, wait for writes to resume, repair the fault, and check the guarantees.

use std::{
    fmt,
    time::{Duration, Instant},
};

use anyhow::ensure;

use super::{
    FRONT, KEYSPACE,
    fault::Fault,
    testbed::{Event, PATIENCE, Testbed, primary},
    timeline::Phase,
};
use crate::cluster::{data, view::ReplicaSet, writer::Writers};

/// The number of writers, which all use the router on the application's host.
const WRITERS: usize = 8;
/// The number of writes that must succeed before the fault, and again after it.
const WRITES_BETWEEN: usize = 100;
/// How long writes are observed after a fault that must not disturb clients.
const UNDISTURBED: Duration = Duration::from_secs(3);
/// The failover timeout, ample even on a busy machine. After it, the fault is repaired and writes count as not resumed.
const FAILOVER_LIMIT: Duration = Duration::from_secs(15);

/// The result of a trial in which no write was lost.
#[derive(Clone, Debug)]
pub struct TrialResult {
    /// The longest time between two successful writes; `None` if writes resumed only after the repair.
    pub gap: Option<Duration>,
    /// The phases of the write outage; empty if the fault needs no change of primary.
    pub phases: Vec<Phase>,
    /// The time until the cluster was healthy: from the fault if it recovers by itself, otherwise from the repair.
    pub whole: Duration,
    pub acknowledged: usize,
    pub unknown: usize,
    pub refused: u64,
    /// The coordinators' events during the trial.
    pub events: Vec<Event>,
    pub errors: Vec<String>,
}

impl fmt::Display for TrialResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.gap {
            Some(gap) => write!(f, "gap {} ms", gap.as_millis())?,
            None => write!(f, "no writes within {} s", FAILOVER_LIMIT.as_secs())?,
        }
        write!(
            f,
            ", whole after {} ms, {} acknowledged, {} unknown, {} refused",
            self.whole.as_millis(),
            self.acknowledged,
            self.unknown,
            self.refused
        )
    }
}

/// Injects the fault once into a healthy cluster. Fails if a write is lost or the cluster does not recover.
pub async fn play(bed: &mut Testbed, fault: Fault) -> anyhow::Result<TrialResult> {
    let before = bed.wait_until_whole(PATIENCE).await?;
    let host = primary(&before)?;
    bed.lead(fault.leader(host)).await?;
    let seen = bed.events_after(0).await?;
    let seen = seen.iter().map(|event| event.sequence).max().unwrap_or(0);
    let writers = Writers::start_anew(&[bed.files.router(FRONT)], KEYSPACE, WRITERS).await?;
    let went_on = writers.go_on(WRITES_BETWEEN, PATIENCE).await;
    ensure!(
        went_on,
        "nothing is written: {:#?}",
        writers.so_far().errors
    );

    let began = Instant::now();
    fault.inject(bed, host).await?;
    let served = if fault.moves_primary() {
        let serves = |set: &ReplicaSet| set.epoch > before.epoch && set.serving;
        let waited = bed.wait("a primary of a later epoch", FAILOVER_LIMIT, serves);
        waited.await.is_ok()
    } else {
        tokio::time::sleep(UNDISTURBED).await;
        true
    };
    let resumed = served && writers.go_on(WRITES_BETWEEN, FAILOVER_LIMIT).await;
    let gap = resumed.then(|| writers.longest_gap());
    let gap_end = writers.gap_end();
    let healed = if fault.heals_itself() {
        began
    } else {
        Instant::now()
    };
    bed.heal(PATIENCE).await?;
    let whole = healed.elapsed();
    ensure!(
        writers.go_on(WRITES_BETWEEN, PATIENCE).await,
        "writes do not go on: {:#?}",
        writers.so_far().errors
    );
    let ledger = writers.finish().await;
    data::check_tablets(&bed.tablets(), KEYSPACE, &ledger).await?;
    let phases = if fault.moves_primary() {
        bed.why().await?.phases(gap_end)
    } else {
        Vec::new()
    };
    Ok(TrialResult {
        gap,
        phases,
        whole,
        acknowledged: ledger.acknowledged.len(),
        unknown: ledger.unknown.len(),
        refused: ledger.refused,
        events: bed.events_after(seen).await?,
        errors: ledger.errors,
    })
}
