//! Keeps a child process (`vt-agent workflow`) for each workflow that this tablet is to run as an open primary, and
//! passes orders and reports between it and the coordinator without delay, because writers wait during a switch.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use tokio::{sync::watch, time::sleep};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use vt_backup::Server;
use vt_proto::{
    desired::Desired,
    report::{MysqldState, Report},
    routing::RoutingSnapshot,
    topology::{Endpoint, TabletKind},
    wire::{WorkflowInput, WorkflowOrder, WorkflowReport, WorkflowReports, workflow::Kind},
};

use super::{child, frames, usage};
use crate::uplink::report::{Outgoing, TaskChannels};

const RESTART_PAUSE: Duration = Duration::from_secs(1);

pub struct Workflows {
    pub config_path: PathBuf,
    pub server: Server,
    pub line: TaskChannels,
    pub reports: watch::Receiver<Option<Arc<Outgoing>>>,
    pub routing: watch::Receiver<Arc<RoutingSnapshot>>,
}

/// A running workflow process. Dropping it kills the child.
struct Running {
    inputs: watch::Sender<WorkflowInput>,
    _child: AbortOnDropHandle<()>,
}

impl Workflows {
    pub async fn run(mut self, cancel: CancellationToken) {
        let measuring = usage::measure(self.server.clone(), self.line.clone());
        cancel
            .run_until_cancelled(async { tokio::join!(self.follow_orders(), measuring) })
            .await;
    }

    async fn follow_orders(&mut self) {
        let mut orders = self.line.orders.subscribe();
        let (mut newest, mut running): (Option<Desired>, _) = (None, BTreeMap::new());
        loop {
            let has_orders = newest.as_ref().is_some_and(|it| it.workflows.is_some());
            tokio::select! {
                Ok(()) = orders.changed() => {
                    let new = orders.borrow_and_update().as_ref().map(|it| it.desired.clone());
                    // Ignore a desired state of an older generation, which a deposed coordinator leader may still send.
                    let generation = |it: &Option<Desired>| it.as_ref().map(|it| it.generation);
                    if generation(&new) >= generation(&newest) {
                        newest = new;
                    }
                }
                Ok(()) = self.reports.changed(), if has_orders => {}
                else => return,
            }
            if let Some(desired) = &newest {
                self.follow(desired, &mut running);
            }
        }
    }

    fn follow(&self, desired: &Desired, running: &mut BTreeMap<u64, Running>) {
        let is_open = self.reports.borrow().as_ref().is_some_and(|it| {
            it.report.serving == Some(desired.epoch)
                || !running.is_empty() && has_missed_probe(&it.report)
        });
        let routing = self.routing.borrow().clone();
        let orders = desired
            .workflows
            .iter()
            .filter(|_| is_open)
            .flat_map(|it| &it.orders);
        let orders: BTreeMap<u64, &WorkflowOrder> = orders
            .filter_map(|it| Some((it.workflow.as_ref()?.id, it)))
            .collect();
        running.retain(|id, _| orders.contains_key(id));
        self.line
            .workflows
            .send_modify(|all| all.reports.retain(|it| orders.contains_key(&it.id)));
        let replicas = routing
            .replica_set(&desired.replica_set)
            .into_iter()
            .flat_map(|it| &it.replicas);
        let replicas = replicas.filter(|it| it.healthy && it.kind == TabletKind::Replica);
        let lags = replicas.clone().filter_map(|it| it.lag_ms);
        let replica_lag_ms = lags.max().unwrap_or(0);
        for (id, order) in orders {
            let peer = peer_of(order, &routing);
            let input = WorkflowInput {
                peer_host: peer.map(|it| it.host.clone()).unwrap_or_default(),
                peer_port: peer.map_or(0, |it| it.port.into()),
                order: Some(order.clone()),
                replica_lag_ms,
                replicas: replicas.clone().map(|it| it.mysql.clone().into()).collect(),
            };
            let Some(known) = running.get(&id) else {
                tracing::info!(workflow = id, "running a workflow");
                let (inputs, received) = watch::channel(input);
                let child = tokio::spawn(keep_child(
                    self.config_path.clone(),
                    id,
                    received,
                    self.line.clone(),
                ));
                let _child = AbortOnDropHandle::new(child);
                running.insert(id, Running { inputs, _child });
                continue;
            };
            known
                .inputs
                .send_if_modified(|it| std::mem::replace(it, input) != *it);
        }
    }
}

/// Whether mysqld is running but did not answer. Its workflows then continue until the coordinator withdraws them,
/// because stopping them would restart a comparison from the beginning.
fn has_missed_probe(report: &Report) -> bool {
    let is_down = matches!(
        report.mysqld,
        MysqldState::Exited { .. } | MysqldState::Held { .. }
    );
    report.super_read_only.is_none() && !is_down
}

/// For a move: the primary of the other replica set.
fn peer_of<'a>(order: &WorkflowOrder, routing: &'a RoutingSnapshot) -> Option<&'a Endpoint> {
    let Some(Kind::MoveShards(moved)) = &order.workflow.as_ref()?.kind else {
        return None;
    };
    let other = [&moved.from, &moved.to]
        .into_iter()
        .find(|it| **it != order.replica_set)?;
    Some(
        &routing
            .replica_set(&other.parse().ok()?)?
            .primary
            .as_ref()?
            .1,
    )
}

async fn keep_child(
    config_path: PathBuf,
    id: u64,
    mut inputs: watch::Receiver<WorkflowInput>,
    line: TaskChannels,
) {
    loop {
        let Err(error) = follow_child(&config_path, &mut inputs, &line).await;
        tracing::warn!(workflow = id, %error, "restarting the process of a workflow");
        line.workflows
            .send_modify(|all| all.reports.retain(|it| it.id != id));
        sleep(RESTART_PAUSE).await;
    }
}

async fn follow_child(
    config_path: &Path,
    inputs: &mut watch::Receiver<WorkflowInput>,
    line: &TaskChannels,
) -> anyhow::Result<std::convert::Infallible> {
    let (_process, mut socket) = child::spawn_as("workflow", config_path, false)?;
    let (mut reading, mut writing) = socket.split();
    let sending = async {
        loop {
            let input = inputs.borrow_and_update().clone();
            frames::send(&mut writing, &input).await?;
            inputs.changed().await?;
        }
    };
    let receiving = async {
        loop {
            let report = frames::receive(&mut reading)
                .await
                .context("it has exited")?;
            let mut is_urgent = false;
            line.workflows
                .send_modify(|all| is_urgent = replace(all, report));
            if is_urgent {
                line.urgent.notify_one();
            }
        }
    };
    tokio::select! {
        ended = sending => ended,
        ended = receiving => ended,
    }
}

/// Stores a workflow's new report. Returns whether it changed in a way that the coordinator may be waiting for.
fn replace(all: &mut WorkflowReports, new: WorkflowReport) -> bool {
    let essence = |it: &WorkflowReport| {
        (
            it.order,
            it.step,
            it.switched,
            it.switch_failure.len(),
            it.error.len(),
            [&it.closed_at, &it.applied].map(String::clone),
        )
    };
    let old = all.reports.extract_if(.., |it| it.id == new.id).last();
    let is_urgent = old.is_none_or(|old| essence(&old) != essence(&new));
    all.reports.push(new);
    is_urgent
}
