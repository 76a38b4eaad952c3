//! The agent's stream to the leader: sends reports, and passes on the messages that it receives.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Channel};
use vt_proto::{
    LEADER_KEY, RETRYABLE_KEY,
    report::Report,
    task::TaskReports,
    topology::Endpoint,
    wire::{
        AgentMessage, AgentRequest, AtomicCommits, AwaitLeadershipRequest, CoordinatorMessage,
        ReportPace, WorkflowReports, agent_uplink_client::AgentUplinkClient,
    },
};

use super::{
    Connections, RequestHandler, Stream,
    desired::{Arrival, read},
    leader::{LeaderSearch, Rebuffs, asked_pause},
    learn,
    members::Members,
    pace::Pace,
    routing::MESSAGE_LENGTH_MAX,
};

/// The most reports that may queue. More means that the leader is not reading, and the stream is closed.
const OUTBOX_MAX: usize = 16;
/// Thousands of agents lose the leader at the same moment, so their reconnects are spread over this time.
const SPREAD: Duration = Duration::from_millis(150);
/// The same for the tablets of a large cluster that see nothing wrong. They first give the others a head start.
const SPREAD_OF_CALM: Duration = Duration::from_secs(3);
const HEAD_START: Duration = Duration::from_millis(1_500);
/// How long those wait for a member to announce itself as the next leader, before they search for one.
const ELECTION_TIME: Duration = Duration::from_secs(2);
/// The interval between two checks that the leader still answers, and the time limit of each. It exceeds the time after
/// which the leader marks this agent as silent: if the network drops established connections, clients' writes fail too,
/// and a quick reconnect would hide that from the leader.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same for a leader that may be taking in thousands of agents. Its successor would announce itself anyway.
const PATIENCE_IN_A_CROWD: Duration = Duration::from_secs(5);
/// How long a tablet of a large cluster that sees nothing wrong waits beyond that for its stream to be accepted. Giving
/// up would cost a busy leader another handshake.
const PATIENCE_OF_CALM: Duration = Duration::from_secs(25);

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

/// What lasts from one stream to the next.
struct Search {
    leader: LeaderSearch,
    members: Members,
    rebuffs: Rebuffs,
    /// The leader's last word. Anything but `Unspecified` says that the cluster is large.
    pace: ReportPace,
    /// Until a leader has answered, the cluster may be a large one whose agents all start at once.
    knows_size: bool,
}

impl Search {
    fn is_large(&self) -> bool {
        self.pace != ReportPace::Unspecified
    }

    fn may_be_large(&self) -> bool {
        self.is_large() || !self.knows_size
    }

    fn patience(&self) -> Duration {
        if self.may_be_large() {
            PATIENCE_IN_A_CROWD
        } else {
            PATIENCE
        }
    }
}

impl Uplink {
    /// Keeps a stream to the leader open, reconnecting as needed, until cancelled.
    pub async fn run(mut self, cancel: CancellationToken) {
        let mut search = Search {
            leader: LeaderSearch::new(self.shared.coordinators.clone(), 0),
            members: Members::new(self.shared.clone()),
            rebuffs: Rebuffs::default(),
            pace: ReportPace::Unspecified,
            knows_size: false,
        };
        let mut elections = search.members.elections();
        let connecting = async {
            loop {
                let elected = tokio::select! {
                    () = self.try_next_member(&mut search) => None,
                    elected = elections.next() => Some(elected),
                };
                let was_up = self.note_disconnected();
                if let Some(elected) = elected {
                    search.members.note_leader(None);
                    search.leader.prefer(elected);
                    self.wait_while_calm(HEAD_START + self.place_in_crowd())
                        .await;
                } else if was_up && search.is_large() {
                    let pause = ELECTION_TIME + self.place_in_crowd();
                    tokio::select! {
                        () = self.wait_while_calm(pause) => {}
                        () = elections.pending() => {}
                    }
                } else if was_up {
                    sleep(SPREAD.mul_f64(rand::random())).await;
                }
            }
        };
        cancel.run_until_cancelled(connecting).await;
    }

    /// Returns whether the agent was connected.
    fn note_disconnected(&self) -> bool {
        self.shared
            .leader
            .send_if_modified(|it| it.take().is_some());
        let connected = &self.shared.connected;
        connected.send_if_modified(|is| std::mem::replace(is, false))
    }

    /// Primaries take the first third of the time.
    fn place_in_crowd(&self) -> Duration {
        let newest = self.reports.borrow();
        let is_primary = newest
            .as_ref()
            .is_some_and(|it| it.report.serving.is_some());
        let thirds = if is_primary { 0.0..1.0 } else { 1.0..3.0 };
        SPREAD_OF_CALM.mul_f64(rand::random_range(thirds) / 3.0)
    }

    async fn wait_while_calm(&mut self, limit: Duration) {
        let is_calm =
            |it: &Option<Arc<Outgoing>>| it.as_ref().is_some_and(|it| it.report.is_calm());
        drop(timeout(limit, self.reports.wait_for(|it| !is_calm(it))).await);
    }

    async fn try_next_member(&mut self, search: &mut Search) {
        let member = search.leader.next().await;
        let Err(ended) = self.run_stream(&member, search).await;
        tracing::debug!(member = %member.host, port = member.port, %ended, "the connection to the coordinator ended");
        // With these a member that runs says that it does not lead.
        if ![LEADER_KEY, RETRYABLE_KEY]
            .iter()
            .any(|it| ended.metadata().contains_key(*it))
        {
            search.members.close(&member);
        }
        search.members.note_leader(None);
        if asked_pause(&ended).is_some() {
            search.leader.prefer(member);
        } else {
            search.leader.failed(Some(&ended));
        }
        let pause = if search.may_be_large() {
            search.rebuffs.pause_after(&ended)
        } else {
            asked_pause(&ended)
        };
        if let Some(pause) = pause {
            self.wait_while_calm(pause.mul_f64(1.0 + rand::random::<f64>()))
                .await;
        }
    }

    /// Ends when the tablet should give up waiting for a member to accept its stream.
    async fn lose_patience(&mut self, search: &Search) {
        sleep(search.patience()).await;
        if search.is_large() {
            self.wait_while_calm(PATIENCE_OF_CALM).await;
        }
    }

    /// Opens one stream to `member`, and runs it until it ends.
    async fn run_stream(
        &mut self,
        member: &Endpoint,
        search: &mut Search,
    ) -> Result<Infallible, Status> {
        let channel = search.members.channel(member).await?;
        let (outbox, stream) = mpsc::channel(OUTBOX_MAX);
        // Queue the first report before opening the stream, because the leader answers only an agent that it knows.
        let mut pace = Pace::new(search.pace);
        self.send_due(&outbox, &mut pace)?;
        let mut client =
            AgentUplinkClient::new(channel.clone()).max_decoding_message_size(MESSAGE_LENGTH_MAX);
        let mut inbox = tokio::select! {
            opened = client.attach(ReceiverStream::new(stream)) => opened?.into_inner(),
            () = self.lose_patience(search) => {
                return Err(Status::deadline_exceeded("timed out opening the stream"));
            }
        };
        // Waiting may have marked a newer report as seen.
        self.reports.mark_changed();
        let mut checking = check_later(channel.clone(), PATIENCE_IN_A_CROWD);
        let mut greeted = false;
        loop {
            let due = pace.due().unwrap_or_else(Instant::now);
            tokio::select! {
                message = inbox.message() => {
                    let message = message?.ok_or_else(|| Status::unavailable("the coordinator ended the stream"))?;
                    (search.pace, search.knows_size) = (message.pace(), true);
                    pace.follow(search.pace);
                    checking = check_later(channel.clone(), search.patience());
                    if !std::mem::replace(&mut greeted, true) {
                        search.leader.succeeded(member);
                        search.rebuffs = Rebuffs::default();
                        search.members.note_leader(Some((member.clone(), message.leader_term)));
                        tracing::info!(member = %member.host, port = member.port, "connected to the leading coordinator");
                        self.shared.connected.send_replace(true);
                        self.shared.leader.send_replace(Some(channel.clone()));
                    }
                    search.members.stand_by(member, search.is_large());
                    self.take(message, &outbox);
                }
                Ok(()) = self.reports.changed() => {
                    if let Some(Outgoing { report, hot }) = self.newest() {
                        pace.consider(&report, hot);
                    }
                    if pace.due().is_none_or(|it| it <= Instant::now()) {
                        self.send_due(&outbox, &mut pace)?;
                    }
                }
                checked = &mut checking, if !(pace.is_quiet() && search.members.is_standing_by()) => {
                    checked?;
                    checking = check_later(channel.clone(), search.patience());
                }
                () = self.shared.tasks.urgent.notified() => pace.hurry(),
                () = sleep_until(due) => self.send_due(&outbox, &mut pace)?,
            }
        }
    }

    fn take(&self, mut message: CoordinatorMessage, outbox: &Outbox) {
        if let Some(request) = message.request.take() {
            self.answer(*request, outbox);
        }
        match read(message) {
            Ok(Some(arrival)) => self.hand_over(arrival),
            Ok(None) => {}
            Err(error) => {
                tracing::error!(%error, "cannot decode a desired state; upgrade this agent")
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
    fn answer(&self, request: AgentRequest, outbox: &Outbox) {
        let answering = self.requests.clone().answer(request, Stream::Tablet);
        let (outbox, cluster_id) = (outbox.clone(), self.shared.cluster_id.borrow().clone());
        tokio::spawn(async move {
            let message = AgentMessage {
                cluster_id,
                answer: Some(Box::new(answering.await?)),
                ..AgentMessage::default()
            };
            // The stream may have ended meanwhile.
            outbox.send(message).await.ok()
        });
    }

    /// The supervisor's newest report with those of the tasks. None until it has observed mysqld.
    fn newest(&mut self) -> Option<Outgoing> {
        let outgoing = self.reports.borrow_and_update().clone()?;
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
        Some(Outgoing {
            report,
            hot: outgoing.hot,
        })
    }

    fn send_due(&mut self, outbox: &Outbox, pace: &mut Pace) -> Result<(), Status> {
        let mut report = self.newest().map(|it| it.report);
        pace.send(report.as_mut(), Instant::now());
        let Some(report) = report else {
            return Ok(());
        };
        let message = AgentMessage {
            cluster_id: self.shared.cluster_id.borrow().clone(),
            report: Some(report.into()),
            knows_requests: vt_proto::FOR_PREVIOUS_RELEASE,
            ..AgentMessage::default()
        };
        outbox
            .try_send(message)
            .map_err(|_| Status::unavailable("the coordinator is not reading this agent's reports"))
    }
}

/// Fails if the member does not answer a call that is made after `patience`, within that time again. HTTP/2's pings would
/// do, but their interval cannot be changed once the cluster turns out to be large.
fn check_later(channel: Channel, patience: Duration) -> BoxFuture<'static, Result<(), Status>> {
    Box::pin(async move {
        sleep(patience).await;
        let mut client = AgentUplinkClient::new(channel);
        let (call, began) = (
            client.await_leadership(AwaitLeadershipRequest::default()),
            Instant::now(),
        );
        // An error is an answer too: a broken connection ends the stream.
        match timeout(patience, call).await {
            // The check was left waiting while the tablet was quiet, or this process was paused.
            Err(_) if began.elapsed() < 2 * patience => {
                Err(Status::unavailable("the coordinator does not answer"))
            }
            _ => Ok(()),
        }
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use vt_agent_core::{Memory, NextStep, Observed, Persisted, Process, report};
    use vt_proto::{
        epoch::Incarnation,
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
}
