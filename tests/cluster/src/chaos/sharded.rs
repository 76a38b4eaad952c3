//! A sharded keyspace on two replica sets: its writers during a trial, and the checks afterwards.

mod keyspace;
mod ledger;
mod writers;

use std::time::Duration;

use self::{
    ledger::{Answer, Write},
    writers::Writers,
};
use super::{
    FRONT, Set,
    testbed::{PATIENCE, Testbed},
};
use crate::cluster::view::ReplicaSet;

/// Adds the second replica set and the sharded keyspace to the test cluster, unless it has them.
pub async fn prepare(bed: &mut Testbed) -> anyhow::Result<()> {
    if !bed.has_second_set() {
        bed.add_second_set().await?;
        keyspace::create(bed).await?;
    }
    Ok(())
}

/// The writers of one trial.
pub struct Workload {
    writers: Writers,
    /// The state of the second replica set when the writers started.
    before: ReplicaSet,
}

/// The results of the sharded writers.
pub struct Verdict {
    pub acknowledged: usize,
    pub unknown: usize,
    /// The number of transactions that committed on only some replica sets (error 9014).
    pub partly_committed: usize,
    /// The longest time between two single-shard writes to the untouched replica set.
    pub untouched_gap: Duration,
    pub wrong: Vec<String>,
    /// The error messages that clients got.
    pub errors: Vec<String>,
}

impl Workload {
    /// Starts with an empty table, and returns when writes of every kind succeed.
    pub async fn start(bed: &Testbed) -> anyhow::Result<Self> {
        let before = bed.show(Set::Second).await?;
        keyspace::clear(bed).await?;
        let writers = Writers::start(&bed.files.router(FRONT));
        writers.go_on(PATIENCE).await?;
        Ok(Self { writers, before })
    }

    /// Waits until more writes of every kind are acknowledged.
    pub async fn go_on(&self, limit: Duration) -> anyhow::Result<()> {
        self.writers.go_on(limit).await
    }

    /// Whether the second replica set serves with another primary than at the start.
    pub fn has_moved(&self, second: &ReplicaSet) -> bool {
        second.serving && second.epoch > self.before.epoch && second.primary != self.before.primary
    }

    /// Stops the writers after the repair, and compares their responses with the rows. No fault targeted `untouched`.
    pub async fn judge(self, bed: &Testbed, untouched: Option<Set>) -> anyhow::Result<Verdict> {
        self.go_on(PATIENCE).await?;
        let history = self.writers.finish().await?;
        let writes = &history.writes;
        let mut wrong = ledger::violations(writes, &keyspace::rows(bed).await?);
        let mut untouched_gap = Duration::ZERO;
        if let Some(set) = untouched {
            untouched_gap = ledger::longest_gap(writes, set);
            let has_failed = |it: &&Write| it.sets == [set] && it.answer != Answer::Acknowledged;
            let failed = writes.iter().filter(has_failed).count();
            if failed > 0 {
                let name = set.name();
                wrong.push(format!(
                    "{failed} writes to the untouched set {name} failed"
                ));
            }
        }
        // Check only the second replica set for a failover; the scenario's own epoch limits cover the first.
        if untouched == Some(Set::Second) && bed.show(Set::Second).await?.epoch != self.before.epoch
        {
            wrong.push("the untouched second set has a new epoch".to_owned());
        }
        let count = |answer: Answer| writes.iter().filter(|it| it.answer == answer).count();
        Ok(Verdict {
            acknowledged: count(Answer::Acknowledged),
            unknown: count(Answer::Unknown),
            partly_committed: count(Answer::PartlyCommitted),
            untouched_gap,
            wrong,
            errors: history.errors,
        })
    }
}
