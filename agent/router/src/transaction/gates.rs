//! Opens the snapshots of all participants at a moment when no atomic commit is half done. It blocks those commits
//! meanwhile, by locking the gate row of each replica set with the router's own account.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_proto::atomic_commit::{GATE, SCHEMA, Xid};

use super::Transaction;
use super::branches::{open_snapshot, rows_of_step, run_step};
use crate::backend::own_account::OwnAccount;
use crate::backend::{Target, Worker, internal, settle};
use crate::error::{CommitError, LOCK_WAIT_TIMEOUT, RouterError};
use crate::state::State;

/// The timeout for locking the row that blocks atomic commits, and again for already prepared XA branches to end.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The `wait_timeout` of the connection that blocks atomic commits, so that a hung router's lock is released.
const SILENCE_SECONDS_MAX: u64 = 5;
const PAUSE: Duration = Duration::from_millis(1);

impl Transaction {
    /// Opens consistent snapshots. The transaction must have begun at all `targets`, and have read nothing yet.
    pub async fn open_snapshots(
        &mut self,
        worker: &Worker,
        own: &mut State,
        mut targets: Vec<Target>,
    ) -> Result<(), RouterError> {
        // Block commits only on primaries: replicas apply a commit's parts at their own pace, regardless of locks.
        targets.retain(|_| own.lease.as_ref().is_some_and(|it| it.place.is_primary()));
        targets.sort_by(|one, other| one.replica_set.cmp(&other.replica_set));
        let mut gates = Vec::from_iter(targets.iter().map(|_| gate(worker, own)));
        let side = worker.side();
        let done = self.open_behind(worker, own, &targets, &mut gates).await;
        gates.iter_mut().for_each(|it| settle::release(side, it));
        self.start.note_snapshot();
        done
    }

    async fn open_behind(
        &mut self,
        worker: &Worker,
        own: &mut State,
        targets: &[Target],
        gates: &mut [State],
    ) -> Result<(), RouterError> {
        let side = worker.side();
        // Get all connections before the first lock, because that may wait for the pool or for a primary.
        for (gate, target) in gates.iter_mut().zip(targets) {
            let begun = internal::run_at(side, gate, b"START TRANSACTION", Some(target.clone()));
            begun.await.map_err(internal::error_of)?;
            // Pin the connection, so that it is reset afterwards and does not time out in the pool.
            gate.pins.state = true;
        }
        let lock = format!("SELECT 1 FROM {SCHEMA}.{GATE} WHERE id = 1 FOR UPDATE");
        for (gate, target) in gates.iter_mut().zip(targets) {
            match run_step(side, gate, &lock).await {
                Err(error) if error.code() == LOCK_WAIT_TIMEOUT => return Err(blocked(target)),
                locked => drop(locked?),
            }
        }
        for (gate, target) in gates.iter_mut().zip(targets) {
            wait_for_branches(side, gate, target).await?;
        }
        let others = self.others.iter_mut().map(|it| &mut it.state);
        for state in [own]
            .into_iter()
            .chain(others)
            .filter(|it| it.is_in_transaction())
        {
            run_step(worker, state, &open_snapshot()).await?;
        }
        // A successful ROLLBACK proves that the lock was held throughout. The server must also still be the primary.
        for gate in gates {
            run_step(side, gate, "ROLLBACK").await?;
            let place = gate.lease.as_ref().map(|it| &it.place);
            if let Some(place) = place.filter(|it| it.is_replaced(&worker.topology.load())) {
                let replica_set = place.replica_set.to_string();
                return Err(RouterError::TransactionLost { replica_set });
            }
        }
        Ok(())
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
