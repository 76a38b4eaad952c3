//! The agent's stream to the leader: sends reports five times a second, and urgent changes immediately, and passes on
//! the messages that it receives.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep_until},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use vt_proto::{
    report::{Replication, Report},
    task::TaskReports,
    topology::Endpoint,
    wire::{
        AgentMessage, AgentRequest, AtomicCommits, WorkflowReports,
        agent_uplink_client::AgentUplinkClient,
    },
};

use super::{
    Connections, RequestHandler, Stream,
    desired::{Arrival, read},
    leader::{LeaderSearch, dial, open},
    learn,
    routing::MESSAGE_LENGTH_MAX,
};

/// The longest interval between reports. The coordinator marks an agent as silent after several are missing.
const REPORT_PERIOD: Duration = Duration::from_millis(200);
/// The shortest interval between two urgent reports.
const URGENT_SPACING: Duration = Duration::from_millis(5);
/// The most reports that may queue. More means that the leader is not reading, and the stream is closed.
const OUTBOX_MAX: usize = 16;
/// Thousands of agents lose the leader at the same moment, so their reconnects are spread over this time.
const SPREAD: Duration = Duration::from_millis(150);
/// The ping interval. It exceeds the time after which the leader marks this agent as silent: if the network drops
/// established connections, clients' writes fail too, and a quick reconnect would hide that from the leader.
const KEEPALIVE: Duration = Duration::from_secs(1);

type Outbox = mpsc::Sender<AgentMessage>;

/// A report that is waiting to be sent.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub report: Report,
    /// Whether the tablet's state is changing, so that any difference in the report is sent at once.
    pub hot: bool,
}

/// The channels for background tasks, whose orders and reports pass to and from the leader without the supervisor.
#[derive(Clone, Default)]
pub struct TaskChannels {
    pub orders: watch::Sender<Option<Arrival>>,
    pub reports: watch::Sender<Option<Box<TaskReports>>>,
    pub workflows: watch::Sender<WorkflowReports>,
    /// Whether this tablet's mysqld has the tables and privileges that atomic commits need.
    pub commits_atomically: watch::Sender<bool>,
    pub row_check: watch::Sender<vt_proto::wire::RowCheck>,
    pub load: watch::Sender<vt_proto::wire::ServerLoad>,
    /// Signals that a report must be sent at once.
    pub urgent: Arc<Notify>,
}

impl TaskChannels {
    /// The tables that differ from the primary's. Only the first few are listed, because reports are frequent.
    fn differing_tables(&self) -> Vec<String> {
        let check = self.row_check.borrow();
        check
            .differences
            .iter()
            .take(5)
            .map(|it| it.table.clone())
            .collect()
    }
}

/// One tablet's connection to the coordinators.
pub struct Uplink {
    pub shared: Connections,
    pub reports: watch::Receiver<Option<Arc<Outgoing>>>,
    pub arrivals: watch::Sender<Option<Arrival>>,
    pub requests: Arc<dyn RequestHandler>,
}

impl Uplink {
    /// Keeps a stream to the leader open, reconnecting as needed, until cancelled.
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut search = LeaderSearch::new(self.shared.coordinators.clone(), 0);
        let connecting = async {
            loop {
                let member = search.next().await;
                let Err(ended) = self.run_stream(&member, &mut search).await;
                self.shared.leader.send_replace(None);
                let was_up = self
                    .shared
                    .connected
                    .send_if_modified(|is| std::mem::replace(is, false));
                if was_up {
                    sleep_until(Instant::now() + SPREAD.mul_f64(rand::random())).await;
                }
                tracing::debug!(member = %member.host, port = member.port, %ended, "the connection to the coordinator ended");
                search.failed(Some(&ended));
            }
        };
        cancel.run_until_cancelled(connecting).await;
    }

    /// Opens one stream to `member`, and runs it until it ends.
    async fn run_stream(
        &mut self,
        member: &Endpoint,
        search: &mut LeaderSearch,
    ) -> Result<Infallible, Status> {
        let channel = dial(member, self.shared.tls.as_ref(), KEEPALIVE).await?;
        let (outbox, stream) = mpsc::channel(OUTBOX_MAX);
        // Queue the first report before opening the stream, because the leader answers only an agent that it knows.
        let mut pace = Pace::default();
        self.send_due(&outbox, &mut pace)?;
        let mut client =
            AgentUplinkClient::new(channel.clone()).max_decoding_message_size(MESSAGE_LENGTH_MAX);
        let opening = client.attach(ReceiverStream::new(stream));
        let mut inbox = open("the stream", opening).await?;
        let mut greeted = false;
        loop {
            let due = pace.due();
            tokio::select! {
                message = inbox.message() => {
                    let mut message = message?.ok_or_else(|| Status::unavailable("the coordinator ended the stream"))?;
                    if !greeted {
                        greeted = true;
                        search.succeeded(member);
                        tracing::info!(member = %member.host, port = member.port, "connected to the leading coordinator");
                        self.shared.connected.send_replace(true);
                        self.shared.leader.send_replace(Some(channel.clone()));
                    }
                    if let Some(request) = message.request.take() {
                        self.answer(*request, false, &outbox);
                    } else if let Some(request) = message.legacy_request.take() {
                        self.answer(request.into(), true, &outbox);
                    }
                    match read(message) {
                        Ok(Some(arrival)) => self.hand_over(arrival),
                        Ok(None) => {}
                        Err(error) => tracing::error!(%error, "cannot decode a desired state; upgrade this agent"),
                    }
                }
                Ok(()) = self.reports.changed() => {
                    if pace.is_urgent(self.reports.borrow_and_update().as_deref()) {
                        self.send_due(&outbox, &mut pace)?;
                    }
                }
                () = self.shared.tasks.urgent.notified() => pace.waits = true,
                () = sleep_until(due) => self.send_due(&outbox, &mut pace)?,
            }
        }
    }

    /// Passes a desired state to the supervisor before the tasks, whose requests may rely on the supervisor having it.
    fn hand_over(&self, arrival: Arrival) {
        learn(&self.shared.cluster_id, &arrival.cluster_id);
        let mut goal = arrival.clone();
        (goal.desired.tasks, goal.desired.workflows) = (None, None);
        // A new leader does not know the password of the outside replication source, so keep the previous one.
        if let Some(follow) = &mut goal.desired.follow
            && let Some(before) = self.arrivals.borrow().as_ref()
            && let Some(before) = &before.desired.follow
        {
            follow.take_password_of(before);
        }
        self.arrivals.send_replace(Some(goal));
        self.shared.tasks.orders.send_replace(Some(arrival));
    }

    /// Answers a request in a separate task, so that reports continue if the disk hangs.
    fn answer(&self, request: AgentRequest, is_legacy: bool, outbox: &Outbox) {
        let answering = self.requests.clone().answer(request, Stream::Tablet);
        let (outbox, cluster_id) = (outbox.clone(), self.shared.cluster_id.borrow().clone());
        tokio::spawn(async move {
            let answer = answering.await?;
            let mut message = AgentMessage {
                cluster_id,
                ..AgentMessage::default()
            };
            if is_legacy {
                message.legacy_answer = Some(answer.into());
            } else {
                message.answer = Some(Box::new(answer));
            }
            // The stream may have ended meanwhile.
            outbox.send(message).await.ok()
        });
    }

    fn send_due(&mut self, outbox: &Outbox, pace: &mut Pace) -> Result<(), Status> {
        let newest = self.reports.borrow_and_update().clone();
        let Some(outgoing) = newest else {
            // The supervisor has not observed mysqld yet, so there is no report to send.
            pace.sent(None);
            return Ok(());
        };
        let report = Report {
            differing_tables: self.shared.tasks.differing_tables(),
            load: *self.shared.tasks.load.borrow(),
            tasks: self.shared.tasks.reports.borrow().clone(),
            workflows: Some(Box::new(self.shared.tasks.workflows.borrow().clone())),
            atomic_commits: match outgoing.report.atomic_commits {
                AtomicCommits::Unknown if *self.shared.tasks.commits_atomically.borrow() => {
                    AtomicCommits::Ready
                }
                other => other,
            },
            ..outgoing.report.clone()
        };
        let message = AgentMessage {
            cluster_id: self.shared.cluster_id.borrow().clone(),
            report: Some(report.into()),
            knows_requests: true,
            ..AgentMessage::default()
        };
        pace.sent(Some(&outgoing.report));
        outbox
            .try_send(message)
            .map_err(|_| Status::unavailable("the coordinator is not reading this agent's reports"))
    }
}

/// When the next report is due, and what makes one urgent.
#[derive(Default)]
struct Pace {
    last: Option<Report>,
    sent_at: Option<Instant>,
    /// Whether an urgent report is pending, because it came too soon after the previous one.
    waits: bool,
}

impl Pace {
    fn sent(&mut self, report: Option<&Report>) {
        self.last = report.cloned();
        self.sent_at = Some(Instant::now());
        self.waits = false;
    }

    fn due(&self) -> Instant {
        let period = if self.waits {
            URGENT_SPACING
        } else {
            REPORT_PERIOD
        };
        self.sent_at.map_or_else(Instant::now, |at| at + period)
    }

    fn is_urgent(&mut self, outgoing: Option<&Outgoing>) -> bool {
        let Some(outgoing) = outgoing else {
            return false;
        };
        let differs = self
            .last
            .as_ref()
            .is_none_or(|last| differs(last, &outgoing.report, outgoing.hot));
        let spaced = self.sent_at.is_none_or(|at| at.elapsed() >= URGENT_SPACING);
        self.waits |= differs && !spaced;
        differs && spaced
    }
}

/// Whether two reports differ in something urgent. Ages and free space do not count, but losing contact with the source
/// does, because a failover may be waiting for it. Positions count only with `with_positions`.
fn differs(one: &Report, other: &Report, with_positions: bool) -> bool {
    let hears = |report: &Report| report.replication.as_ref().map(Replication::hears_source);
    let essence = |report: &Report| {
        let mut report = report.clone();
        report.disk_free_bytes = None;
        report.lock_queue = None;
        if let Some(replication) = &mut report.replication {
            replication.heartbeat_age_ms = None;
            replication.lag_ms = None;
        }
        if let Some(probe) = &mut report.write_probe {
            probe.success_age_ms = None;
            if let Some(failure) = &mut probe.failure {
                failure.since_ms = 0;
            }
        }
        if let Some(probe) = &mut report.disk_probe {
            probe.success_age_ms = None;
        }
        if let vt_proto::report::MysqldState::Unresponsive { since_ms } = &mut report.mysqld {
            *since_ms = 0;
        }
        if !with_positions {
            report.gtid = None;
        }
        report
    };
    hears(one) != hears(other) || essence(one) != essence(other)
}

#[cfg(test)]
pub(crate) mod tests {
    use vt_agent_core::{Memory, NextStep, Observed, Persisted, Process, report};
    use vt_proto::{
        epoch::Incarnation,
        report::{HEARTBEAT_AGE_MS, ThreadState},
        topology::{Tablet, TabletKind},
    };

    use super::*;

    /// A report of a healthy tablet, for tests.
    pub(crate) fn a_report() -> Report {
        let tablet = Tablet {
            alias: "zone1-100".parse().unwrap(),
            kind: TabletKind::Replica,
            replica_set: "main".parse().unwrap(),
            mysql: Endpoint {
                host: "h".to_owned(),
                port: 1,
            },
            router: None,
        };
        let observed = Observed {
            boot_id: "boot".to_owned(),
            process: Process::Up,
            incarnation: Incarnation(1),
            fence_marker: None,
            role_marker: false,
            server: None,
            unresponsive_ms: None,
            disk_free_bytes: None,
            write_probe: None,
            disk_probe: None,
            lost: Default::default(),
            stop_asked: false,
            users: Default::default(),
            not_copied: Default::default(),
            starved: false,
            has_undone_rename: false,
            has_loaded_foreign_keys: true,
        };
        let step = NextStep {
            action: None,
            blocked: None,
        };
        let (state, memory) = (Persisted::default(), Memory::default());
        report(&tablet, &observed, &state, &memory, None, &step)
    }

    #[test]
    fn losing_the_source_is_reported_at_once_but_a_changed_heartbeat_age_is_not() {
        let heard = |age_ms: u64, io: ThreadState| {
            let mut report = a_report();
            report.replication = Some(Replication {
                source: Endpoint {
                    host: "h".to_owned(),
                    port: 2,
                },
                io,
                sql: ThreadState::On,
                heartbeat_age_ms: Some(age_ms),
                lag_ms: Some(age_ms),
                error: None,
                source_uuid: None,
                stuck: false,
                applier_error: None,
            });
            report
        };
        let fresh = heard(10, ThreadState::On);
        for (age_ms, urgent) in [(HEARTBEAT_AGE_MS, false), (HEARTBEAT_AGE_MS + 1, true)] {
            let later = heard(age_ms, ThreadState::On);
            assert_eq!(differs(&fresh, &later, true), urgent, "{age_ms}");
        }
        let lost = heard(HEARTBEAT_AGE_MS + 1, ThreadState::On);
        let older = heard(5 * HEARTBEAT_AGE_MS, ThreadState::On);
        assert!(!differs(&lost, &older, true));
        assert!(differs(&fresh, &heard(10, ThreadState::Connecting), false));
    }
}
