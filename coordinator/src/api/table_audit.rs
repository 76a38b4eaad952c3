//! Asks a router to check each keyspace for duplicate ids, unreachable rows, shards that differ and unsafe programs, and
//! passes the results to the monitor.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use vt_coordinator_core::{Core, intent};
use vt_proto::{
    ids::KeyspaceName,
    topology::Phase,
    wire::{DefinitionCheck, agent_request::What},
};

use super::{
    definitions::{able_router, verdicts},
    routers::Routers,
};
use crate::{
    monitor::Monitor,
    node::{Handle, NodeStatus},
};

const INTERVAL: Duration = Duration::from_secs(3_600);
/// The pause before each test of whether an audit is due, even the first one: a new leader has more urgent work.
const STEP: Duration = Duration::from_secs(60);
const KEYSPACE_TIME_MAX: Duration = Duration::from_secs(600);
/// How long `vtctl doctor` waits for a new table audit before it shows the previous result.
const WAIT_TIME_MAX: Duration = Duration::from_secs(3);

pub struct TableAudit {
    node: Handle,
    routers: Arc<Routers>,
    monitor: Arc<Monitor>,
    /// Held while an audit runs.
    turn: Arc<Mutex<()>>,
}

/// The keyspaces whose replica sets all have a primary.
fn checks(core: &Core, status: &NodeStatus) -> Vec<(KeyspaceName, DefinitionCheck)> {
    let state = core.state();
    let check = |name: &KeyspaceName| {
        let (vschema, _) = intent::vschema_change(state, name, &[], false).unwrap_or_default();
        let mut sets = state
            .shards_in(name)
            .map(|it| state.replica_sets.get(&it.value.replica_set));
        sets.all(|it| it.is_some_and(|it| it.value.primary.is_some()))
            .then_some(())?;
        let check = DefinitionCheck {
            keyspace: name.to_string(),
            vschema,
            is_audit: true,
            ..DefinitionCheck::default()
        };
        Some((name.clone(), check))
    };
    state
        .keyspaces
        .keys()
        .filter(|_| status.is_leader)
        .filter_map(check)
        .collect()
}

/// Changes when a replica set has a primary again after a forced move, which may have lost a schema change there.
fn forced_moves(core: &Core, _: &NodeStatus) -> u64 {
    let sets = core.state().replica_sets.values().map(|it| &it.value);
    let moved = sets.filter(|it| it.phase == Phase::Stable);
    moved.map(|it| it.forced_epoch.0).sum()
}

impl TableAudit {
    pub fn new(node: Handle, routers: Arc<Routers>, monitor: Arc<Monitor>) -> Arc<Self> {
        Arc::new(Self {
            node,
            routers,
            monitor,
            turn: Arc::default(),
        })
    }

    /// Runs the audit periodically while this member is the leader.
    pub async fn keep(self: Arc<Self>) {
        let (mut last, mut last_moves): (Option<Instant>, _) = (None, None);
        loop {
            sleep(STEP).await;
            let moves = self.node.read(false, forced_moves).await.ok();
            if !self.node.status().borrow().is_leader {
                last = None;
                self.monitor.table_problems().clear();
            } else if last.is_none_or(|it| it.elapsed() >= INTERVAL) || moves != last_moves {
                (last, last_moves) = (Some(Instant::now()), moves);
                let _turn = self.turn.lock().await;
                self.run(|_| true).await;
            } else {
                let _turn = self.turn.lock().await;
                self.run(|it| self.has_differing_shards(it)).await;
            }
        }
    }

    /// Such a finding ends with the schema change that causes it, so it must not stay for an hour.
    fn has_differing_shards(&self, keyspace: &KeyspaceName) -> bool {
        let problems = self.monitor.table_problems();
        let mut own = problems.get(keyspace).into_iter().flatten();
        own.any(|it| it.differs_between_shards)
    }

    /// Starts an audit unless one is running, and waits a little for its end.
    pub async fn refresh(self: &Arc<Self>) {
        if let Ok(turn) = Arc::clone(&self.turn).try_lock_owned() {
            let this = Arc::clone(self);
            tokio::spawn(async move {
                this.run(|_| true).await;
                drop(turn);
            });
        }
        drop(timeout(WAIT_TIME_MAX, self.turn.lock()).await);
    }

    async fn run(&self, is_due: impl Fn(&KeyspaceName) -> bool) {
        let mut checks = self.node.read(false, checks).await.unwrap_or_default();
        checks.retain(|it| is_due(&it.0));
        if checks.is_empty() {
            return;
        }
        let Some(router) = able_router(&self.routers).await else {
            return;
        };
        for (keyspace, check) in checks {
            let answers = self
                .routers
                .ask_within(What::Check(check), |it| it == router, KEYSPACE_TIME_MAX)
                .await;
            // If the check was refused or not answered, the earlier findings stay.
            match verdicts(answers).next().map(|it| it.1) {
                Some(verdict) if verdict.refusal.is_none() => drop(
                    self.monitor
                        .table_problems()
                        .insert(keyspace, verdict.problems),
                ),
                other => {
                    tracing::warn!(%keyspace, router, reason = other.and_then(|it| it.refusal), "the tables could not be checked")
                }
            }
        }
    }
}
