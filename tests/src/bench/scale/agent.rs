//! A simulated agent without a mysqld. It has its own connection and stream, reports as a healthy tablet, and follows
//! enough instructions for a replica set to form and to switch over.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, bail};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval_at, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use vt_proto::wire::{self, agent_uplink_client::AgentUplinkClient, desired::Goal};

use crate::bench::{
    agents::{self, TABLETS_PER_SET},
    client::ApiEndpoint,
};

/// The timeout of a simulated agent. Real agents use one second, but here thousands share one thread, so most delays
/// come from the benchmark and not from the coordinator.
const PATIENCE: Duration = Duration::from_secs(20);
/// The interval between keep-alive pings on an idle connection, as in a real agent.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// The most reports in flight, as in a real agent.
const OUTBOX_MAX: usize = 16;
/// The pause between connection attempts: the average of a real agent's pause after it has tried every coordinator.
const PAUSE: Duration = Duration::from_millis(200);
/// How many transactions a simulated primary commits between two reports.
const TRANSACTIONS: u64 = 10;
/// The number of former servers' UUIDs in each GTID set, which gives it a length typical after a few years.
const FORMER_SERVERS: usize = 3;

/// What all agents of a run share.
pub struct Fleet {
    pub members: Vec<ApiEndpoint>,
    pub tablets: usize,
    pub period: Duration,
    /// The number of transactions that each tablet has written as primary.
    transactions: Vec<AtomicU64>,
    /// The number of agents whose stream to the coordinator is open and has been answered.
    pub attached: AtomicUsize,
    /// The number of tablets that are primaries and accept writes.
    pub primaries: AtomicUsize,
    /// The number of streams that ended after they had been established.
    pub lost: AtomicU64,
    /// Attempts to open a stream that failed.
    pub refused: AtomicU64,
    /// How many failover orders the agents got, although no tablet fails here.
    pub revoked: AtomicU64,
    /// When a primary last reported that it is read-only, which allows the next epoch to be decided.
    demoted: Mutex<Option<Instant>>,
}

impl Fleet {
    pub fn new(members: Vec<ApiEndpoint>, tablets: usize, period: Duration) -> Self {
        Self {
            members,
            tablets,
            period,
            transactions: (0..tablets).map(|_| AtomicU64::new(1)).collect(),
            attached: AtomicUsize::new(0),
            primaries: AtomicUsize::new(0),
            lost: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            revoked: AtomicU64::new(0),
            demoted: Mutex::new(None),
        }
    }

    /// The time of the read-only report, if a primary has sent one since the last call.
    pub fn demoted(&self) -> Option<Instant> {
        self.demoted
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    fn note_demoted(&self) {
        let mut demoted = self.demoted.lock().unwrap_or_else(PoisonError::into_inner);
        demoted.get_or_insert_with(Instant::now);
    }
}

pub struct Agent {
    number: usize,
    fleet: Arc<Fleet>,
    cluster_id: String,
    desired: Option<wire::Desired>,
    demoted: Option<u64>,
}

impl Agent {
    pub fn new(fleet: Arc<Fleet>, number: usize) -> Self {
        Self {
            number,
            fleet,
            cluster_id: String::new(),
            desired: None,
            demoted: None,
        }
    }

    /// Keeps the agent attached to the current leader, forever.
    pub async fn run(mut self) {
        let mut position = self.number;
        loop {
            let member = self.fleet.members[position % self.fleet.members.len()].clone();
            let mut attached = false;
            // The error is ignored, because ended and refused streams are counted below.
            drop(self.line(&member, &mut attached).await);
            if attached {
                self.fleet.attached.fetch_sub(1, Ordering::Relaxed);
                self.fleet.lost.fetch_add(1, Ordering::Relaxed);
            } else {
                self.fleet.refused.fetch_add(1, Ordering::Relaxed);
                position += 1;
            }
            sleep(PAUSE).await;
        }
    }

    /// Opens one stream to a member, and serves it until it ends.
    async fn line(&mut self, member: &ApiEndpoint, attached: &mut bool) -> anyhow::Result<()> {
        let channel = member
            .endpoint_of_agents()?
            .connect_timeout(PATIENCE)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(PATIENCE)
            .keep_alive_while_idle(true)
            .connect()
            .await?;
        let (outbox, stream) = mpsc::channel(OUTBOX_MAX);
        outbox.try_send(self.report())?;
        let mut uplink = AgentUplinkClient::new(channel);
        let opening = timeout(PATIENCE, uplink.attach(ReceiverStream::new(stream)));
        let mut inbox = opening.await.context("open the stream")??.into_inner();
        let share = self.number as f64 / self.fleet.tablets as f64;
        let first = Instant::now() + self.fleet.period.mul_f64(share);
        let mut due = interval_at(first, self.fleet.period);
        due.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            tokio::select! {
                message = inbox.message() => {
                    let message = message?.context("the coordinator ended the stream")?;
                    if !std::mem::replace(attached, true) {
                        self.fleet.attached.fetch_add(1, Ordering::Relaxed);
                    }
                    if self.obey(message) {
                        self.send(&outbox)?;
                    }
                }
                _ = due.tick() => {
                    if self.is_primary() {
                        self.fleet.transactions[self.number].fetch_add(TRANSACTIONS, Ordering::Relaxed);
                    }
                    self.send(&outbox)?;
                }
            }
        }
    }

    fn send(&self, outbox: &mpsc::Sender<wire::AgentMessage>) -> anyhow::Result<()> {
        if outbox.try_send(self.report()).is_err() {
            bail!("the coordinator does not read the reports");
        }
        Ok(())
    }

    /// Adopts the message's desired state, and returns whether it is new.
    fn obey(&mut self, message: wire::CoordinatorMessage) -> bool {
        self.cluster_id = message.cluster_id;
        let Some(desired) = message.desired else {
            return false;
        };
        let known = self.desired.as_ref().map_or(0, |known| known.generation);
        if desired.generation <= known {
            return false;
        }
        match &desired.goal {
            Some(Goal::Demote(_)) => {
                self.demoted = Some(desired.generation);
                self.fleet.note_demoted();
            }
            // Not a failover: the tablet is joining a set with a primary, or must stop acknowledging within an epoch.
            Some(Goal::Revoke(_)) if [0, desired.epoch].contains(&self.epoch()) => {}
            Some(Goal::Revoke(_) | Goal::Fence(_) | Goal::Reveal(_)) => {
                self.fleet.revoked.fetch_add(1, Ordering::Relaxed);
            }
            _ => {}
        }
        let was_primary = self.is_primary();
        self.desired = Some(desired);
        match (was_primary, self.is_primary()) {
            (false, true) => drop(self.fleet.primaries.fetch_add(1, Ordering::Relaxed)),
            (true, false) => drop(self.fleet.primaries.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
        true
    }

    fn epoch(&self) -> u64 {
        self.desired.as_ref().map_or(0, |known| known.epoch)
    }

    fn goal(&self) -> Option<&Goal> {
        self.desired.as_ref()?.goal.as_ref()
    }

    fn is_primary(&self) -> bool {
        matches!(self.goal(), Some(Goal::Primary(_)))
    }

    fn report(&self) -> wire::AgentMessage {
        let mut message = agents::first_report(self.number);
        message.cluster_id.clone_from(&self.cluster_id);
        if let Some(report) = &mut message.report {
            self.describe(report);
        }
        message
    }

    fn describe(&self, report: &mut wire::Report) {
        let number = |desired: &wire::Desired| (desired.epoch, desired.generation);
        let (epoch, generation) = self.desired.as_ref().map_or((0, 0), number);
        let sets = self.gtid_set();
        report.promised = epoch;
        report.generation = generation;
        report.server_uuid = Some(server_uuid(self.number));
        report.gtid = Some(wire::GtidPosition {
            executed: sets.clone(),
            received: sets,
        });
        report.demoted = self.demoted;
        report.disk_free_bytes = Some(500 << 30);
        report.super_read_only = Some(!self.is_primary());
        report.semi_sync_source = Some(self.is_primary());
        report.semi_sync_replica = Some(false);
        match self.goal() {
            Some(Goal::Primary(_)) => report.serving = Some(epoch),
            Some(Goal::Replica(replica)) => {
                report.semi_sync_replica = Some(replica.acker);
                report.prepared = Some(generation);
                report.replication = Some(wire::Replication {
                    source: replica.source.clone(),
                    io: wire::ThreadState::On.into(),
                    sql: wire::ThreadState::On.into(),
                    heartbeat_age_ms: Some(120),
                    lag_ms: Some(0),
                    error: None,
                    source_uuid: None,
                    stuck: false,
                    applier_error: None,
                });
            }
            Some(Goal::Revoke(_) | Goal::Fence(_) | Goal::Reveal(_)) => {
                report.revoked = Some(epoch);
                report.silent = Some(generation);
            }
            Some(Goal::Demote(_) | Goal::Standby(_)) | None => {}
        }
    }

    /// The GTID set of every tablet in the replica set; simulated replication has no lag.
    fn gtid_set(&self) -> String {
        let first = self.number - self.number % TABLETS_PER_SET;
        let former = (0..FORMER_SERVERS).map(|former| {
            let uuid = server_uuid(self.fleet.tablets + first + former);
            format!("{uuid}:1-{}", 40_000_000 + former)
        });
        let set = self.fleet.transactions.iter().enumerate();
        let own = set
            .skip(first)
            .take(TABLETS_PER_SET)
            .map(|(number, written)| {
                let written = written.load(Ordering::Relaxed);
                format!("{}:1-{written}", server_uuid(number))
            });
        former.chain(own).collect::<Vec<_>>().join(",")
    }
}

fn server_uuid(number: usize) -> String {
    format!("5c0f2a1e-0000-11f0-8000-{number:012x}")
}
