//! Schedules the leader's maintenance tasks in the stores. It keeps no state that the next leader would need.

use std::{collections::BTreeMap, mem::discriminant, sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use vt_coordinator_core::{Core, backup::retired::is_deleted};
use vt_proto::{
    epoch::Revision,
    ids::{ReplicaSetName, StoreName},
};

use super::{Stores, apart, maintenance::Busy};
use crate::{metrics::Metrics, node::NodeStatus};

const TICK: Duration = Duration::from_millis(500);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// The most maintenance tasks of one kind that run at once.
const AT_ONCE_MAX: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StoreTask {
    Topology(StoreName),
    Scan(ReplicaSetName),
    Sweep(ReplicaSetName),
}

impl StoreTask {
    /// The pause after a success while no record changes, the pause after a failure, and the time limit.
    fn times(&self) -> (Duration, Duration, Duration) {
        match self {
            StoreTask::Topology(_) => (HOUR, MINUTE / 4, 5 * MINUTE),
            StoreTask::Scan(_) => (10 * MINUTE, MINUTE / 4, 10 * MINUTE),
            StoreTask::Sweep(_) => (12 * HOUR, 10 * MINUTE, 2 * HOUR),
        }
    }

    async fn run(self, stores: Arc<Stores>) -> anyhow::Result<()> {
        match &self {
            StoreTask::Topology(name) => stores.save_topology(name).await,
            StoreTask::Scan(set) => stores.scan_store(set).await,
            StoreTask::Sweep(set) => stores.collect_and_check(set).await,
        }
    }
}

/// The scheduling state of one maintenance task.
struct TaskSchedule {
    /// The revision of the records when the task last ran.
    revision: Revision,
    earliest: Instant,
    latest: Instant,
    running_since: Option<Instant>,
    problem: Option<String>,
}

#[derive(Default)]
struct Scheduler {
    turns: BTreeMap<StoreTask, TaskSchedule>,
    running: JoinSet<(StoreTask, anyhow::Result<()>)>,
    /// The last revision at which the topology had no backup store.
    idle_at: Option<Revision>,
    /// The number of deleted replica sets. When it changes, their metrics are removed, so no backup seems overdue.
    deleted_sets: usize,
}

/// Schedules the stores' maintenance tasks while this member is the leader. Runs until the coordinator stops.
pub async fn keep(stores: Arc<Stores>, metrics: Arc<Metrics>) {
    let mut scheduler = Scheduler::default();
    loop {
        sleep(TICK).await;
        let revision = *stores.node.changes().newest().borrow();
        if !stores.node.status().borrow().is_leader {
            scheduler = Scheduler::default();
            stores.scans().clear();
            stores.catalog.clear();
            metrics.backups.clear();
        } else if scheduler.idle_at != Some(revision) {
            scheduler.round(&stores, &metrics, revision).await;
        }
    }
}

impl Scheduler {
    async fn round(&mut self, stores: &Arc<Stores>, metrics: &Arc<Metrics>, revision: Revision) {
        while let Some(Ok((task, outcome))) = self.running.try_join_next() {
            self.ended(&task, outcome);
        }
        let (known, measured) = (stores.clone(), metrics.clone());
        let look = move |core: &Core, status: &NodeStatus| {
            let (state, mut sets) = (core.state(), Vec::new());
            for (set, policy) in &state.backup_policies {
                if let Some(context) = core.backups(set, status.now) {
                    if !context.is_deleted() {
                        measured.backups.observe(&context, &known.scan(set));
                    }
                    sets.push((set.clone(), policy.value.store.clone(), policy.revision));
                }
            }
            let deleted = sets.iter().filter(|it| is_deleted(state, &it.0)).count();
            (
                state.stores.keys().cloned().collect::<Vec<_>>(),
                sets,
                deleted,
            )
        };
        let Ok((names, sets, deleted)) = stores.node.read(false, look).await else {
            return;
        };
        if std::mem::replace(&mut self.deleted_sets, deleted) != deleted {
            metrics.backups.clear();
        }
        self.idle_at = names.is_empty().then_some(revision);
        let mut chores: BTreeMap<_, _> = names
            .into_iter()
            .map(|it| (StoreTask::Topology(it), revision))
            .collect();
        for (set, store, revision) in sets {
            let problem = [
                StoreTask::Scan(set.clone()),
                StoreTask::Topology(store),
                StoreTask::Sweep(set.clone()),
            ]
            .iter()
            .find_map(|it| self.turns.get(it)?.problem.clone());
            stores.scans().entry(set.clone()).or_default().problem = problem;
            chores.extend([
                (StoreTask::Scan(set.clone()), revision),
                (StoreTask::Sweep(set), Revision::ZERO),
            ]);
        }
        if self.turns.keys().any(|it| !chores.contains_key(it)) {
            self.turns.retain(|it, _| chores.contains_key(it));
            metrics.backups.clear();
        }
        for (task, revision) in chores {
            self.start_if_due(stores, task, revision);
        }
    }

    fn start_if_due(&mut self, stores: &Arc<Stores>, task: StoreTask, revision: Revision) {
        let (now, (_, retry, limit)) = (Instant::now(), task.times());
        let first = TaskSchedule {
            revision: Revision::ZERO,
            earliest: now,
            latest: now + retry,
            running_since: None,
            problem: None,
        };
        let turn = self.turns.entry(task.clone()).or_insert(first);
        let due = if turn.revision == revision {
            turn.latest
        } else {
            turn.earliest
        };
        if turn.running_since.is_some() || now < due {
            return;
        }
        let alike = self.turns.iter().filter(|(it, turn)| {
            turn.running_since.is_some() && discriminant(*it) == discriminant(&task)
        });
        if alike.count() < AT_ONCE_MAX
            && let Some(turn) = self.turns.get_mut(&task)
        {
            (turn.revision, turn.running_since) = (revision, Some(now));
            let work = apart(limit, Box::pin(task.clone().run(stores.clone())));
            self.running.spawn(async move { (task, work.await) });
        }
    }

    fn ended(&mut self, task: &StoreTask, outcome: anyhow::Result<()>) {
        let Some(turn) = self.turns.get_mut(task) else {
            return;
        };
        let (now, (period, retry, _)) = (Instant::now(), task.times());
        let took = turn
            .running_since
            .take()
            .map_or(Duration::ZERO, |it| it.elapsed());
        let pause = if outcome.is_ok() { period } else { retry };
        let problem = match outcome {
            Ok(()) => None,
            Err(error) if error.is::<Busy>() => turn.problem.clone(),
            Err(error) => Some(format!("{error:#}")),
        };
        if problem.is_some() && problem != turn.problem {
            tracing::warn!(chore = ?task, problem, "maintenance of a backup store has failed");
        }
        // A slow task, as for a large topology or archive, runs less often.
        turn.earliest = now + took * 4;
        turn.latest = now + pause;
        turn.problem = problem;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_garbage_collection_is_a_problem_but_a_postponed_one_is_not() {
        let set: ReplicaSetName = "main".parse().unwrap();
        let (task, now) = (StoreTask::Sweep(set.clone()), Instant::now());
        let turn = TaskSchedule {
            revision: Revision::ZERO,
            earliest: now,
            latest: now,
            running_since: None,
            problem: None,
        };
        let mut scheduler = Scheduler::default();
        scheduler.turns.insert(task.clone(), turn);
        let busy = || anyhow::Error::new(Busy(set.clone()));
        for (outcome, problem) in [
            (Err(busy()), None),
            (Err(anyhow::anyhow!("away")), Some("away")),
            (Err(busy()), Some("away")),
            (Ok(()), None),
        ] {
            let is_done = outcome.is_ok();
            scheduler.ended(&task, outcome);
            let turn = &scheduler.turns[&task];
            assert_eq!(turn.problem.as_deref(), problem);
            assert_eq!(turn.latest - turn.earliest > HOUR, is_done);
        }
    }
}
