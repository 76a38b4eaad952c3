//! Stops the atomic commits between some replica sets, and waits for those that are half done. It locks rows of the gate of each
//! replica set with the router's own account.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_agent_core::snapshots::Pair;
use vt_proto::atomic_commit::{Xid, lock_gate};
use vt_proto::commit_marks;

use super::branches::{rows_of_step, run_step};
use super::sums::Reading;
use crate::backend::own_account::OwnAccount;
use crate::backend::{Target, Worker, internal, settle};
use crate::error::{CommitError, LOCK_WAIT_TIMEOUT, RouterError};
use crate::state::State;

/// The timeout for locking the row that blocks atomic commits, and again for already prepared XA branches to end.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The `wait_timeout` of the connection that blocks atomic commits, so that a hung router's lock is released.
const SILENCE_SECONDS_MAX: u64 = 5;
const PAUSE: Duration = Duration::from_millis(1);

/// The row that every commit locks.
pub const WHOLE: &[u32] = &[1];

/// Call [`Gate::release`] in the end, whatever has failed.
pub struct Gate {
    /// In the order of their names, in which commits lock them too.
    targets: Vec<Target>,
    states: Vec<State>,
}

impl Gate {
    pub fn new(worker: &Worker, own: &State, mut targets: Vec<Target>) -> Self {
        targets.sort_by(|one, other| one.replica_set.cmp(&other.replica_set));
        let states = Vec::from_iter(targets.iter().map(|_| gate(worker, own)));
        Self { targets, states }
    }

    /// `rows` is [`WHOLE`], or those of some keyspaces.
    pub async fn close(&mut self, worker: &Worker, rows: &[u32]) -> Result<(), RouterError> {
        let side = worker.side();
        worker.metrics.snapshot_gates.inc();
        // Get all connections before the first lock, because that may wait for the pool or for a primary.
        for (gate, target) in self.states.iter_mut().zip(&self.targets) {
            let begun = internal::run_at(side, gate, b"START TRANSACTION", Some(target.clone()));
            begun.await.map_err(internal::error_of)?;
            // Pin the connection, so that it is reset afterwards and does not time out in the pool.
            gate.pins.state = true;
        }
        let lock = lock_gate(rows.iter().copied(), "UPDATE");
        for (gate, target) in self.states.iter_mut().zip(&self.targets) {
            match run_step(side, gate, &lock).await {
                Err(error) if error.code() == LOCK_WAIT_TIMEOUT => return Err(blocked(target)),
                locked => drop(locked?),
            }
        }
        for (gate, target) in self.states.iter_mut().zip(&self.targets) {
            wait_for_branches(side, gate, target).await?;
        }
        Ok(())
    }

    /// The differences that remain while no commit is under way: a part of one is lost for good. They are corrected when the
    /// gate opens, or every later reader would have to close it.
    pub async fn lasting_differences(
        &mut self,
        worker: &Worker,
    ) -> Result<BTreeMap<Pair, u64>, RouterError> {
        let side = worker.side();
        let reading = Reading::of(side, &mut self.states, &self.targets).await;
        let differences = reading
            .map_err(internal::error_of)?
            .sums
            .differences(|_| true);
        // Only then is it sure that they were read behind the gate.
        self.run_everywhere(worker, "DO 0").await?;
        for ((one, other), marks) in &differences {
            tracing::error!(%one, %other, "these replica sets do not have the same atomic commits, as after a restore of one or a loss that was accepted");
            worker.metrics.torn_commits.inc();
            let mut gates = self.states.iter_mut().zip(&self.targets);
            if let Some((gate, _)) = gates.find(|it| *it.1.replica_set == *one) {
                run_step(side, gate, &commit_marks::correct(one, other, *marks)).await?;
            }
        }
        Ok(differences)
    }

    /// Succeeds only if the gate was closed throughout.
    pub async fn open(&mut self, worker: &Worker) -> Result<(), RouterError> {
        self.run_everywhere(worker, super::COMMIT).await
    }

    async fn run_everywhere(&mut self, worker: &Worker, sql: &str) -> Result<(), RouterError> {
        for gate in &mut self.states {
            run_step(worker.side(), gate, sql).await?;
            let place = gate.lease.as_ref().map(|it| &it.place);
            if let Some(place) = place.filter(|it| it.is_replaced(&worker.topology.load())) {
                let replica_set = place.replica_set.to_string();
                return Err(RouterError::TransactionLost { replica_set });
            }
        }
        Ok(())
    }

    pub fn release(mut self, worker: &Worker) {
        for gate in &mut self.states {
            settle::release(worker.side(), gate);
        }
    }
}

fn gate(worker: &Worker, own: &State) -> State {
    let [wait, silence] = [WAIT_MAX.as_secs(), SILENCE_SECONDS_MAX].map(|it| it.to_string());
    OwnAccount::of(worker, own).session_with(&[
        ("innodb_lock_wait_timeout", wait.as_bytes()),
        ("wait_timeout", silence.as_bytes()),
    ])
}

/// Waits for the XA branches that are prepared now: the lock that blocks atomic commits can be free before their
/// branches end. Branches that appear later belong to commits that write to only one of the locked replica sets.
async fn wait_for_branches(
    worker: &Worker,
    gate: &mut State,
    target: &Target,
) -> Result<(), RouterError> {
    let deadline = Instant::now() + WAIT_MAX;
    let mut awaited: Option<BTreeSet<Xid>> = None;
    loop {
        let rows = rows_of_step(worker, gate, "XA RECOVER").await?.rows;
        let prepared = BTreeSet::from_iter(rows.iter().filter_map(|it| Xid::of_row(it)));
        let awaited = awaited.get_or_insert_with(|| prepared.clone());
        if awaited.is_disjoint(&prepared) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(blocked(target));
        }
        sleep(PAUSE).await;
    }
}

fn blocked(target: &Target) -> RouterError {
    CommitError::SnapshotBlocked(target.replica_set.to_string()).into()
}
