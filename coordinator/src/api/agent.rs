//! The stream between an agent and the leader: reports go to the node, and the newest desired state goes back.

use std::{
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::timeout};
use tonic::{Request, Response, Status, Streaming};
use tracing::{debug, info};
use vt_proto::{
    report::{QUIET_MS, Report},
    wire::{
        AgentAnswer, AgentMessage, AgentRequest, AwaitLeadershipRequest, AwaitLeadershipResponse,
        CoordinatorMessage, agent_uplink_server::AgentUplink,
    },
};

use super::{
    AgentServices, error,
    outgoing::{Messages, Outgoing, spawn_stream},
    require_cluster, require_leader,
    streams::{Claim, Streams},
};
use crate::node::{Handle, NodeStatus, Orders};

/// How long to wait for the first report, which identifies the agent and is sent at once.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A stream that is silent this long is dead, even if its connection is open. Even a quiet agent reports twice as often.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long an overloaded leader tells an agent to stay away: about the time it needs for a full queue of reports.
const OVERLOAD_PAUSE_MS: u64 = 500;
/// The longest time for which an agent may wait for this member's leadership in one call.
const AWAIT_MAX: Duration = Duration::from_secs(600);

#[tonic::async_trait]
impl AgentUplink for AgentServices {
    type AttachStream = Messages<CoordinatorMessage>;

    async fn attach(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let status = self.node.status();
        require_leader(&status.borrow())?;
        Ok(spawn_stream(self.stop.clone(), |outgoing| {
            let link = Link {
                service: self.clone(),
                status,
                incoming: request.into_inner(),
                outgoing,
                sent: Orders::default(),
            };
            link.run()
        }))
    }

    async fn await_leadership(
        &self,
        request: Request<AwaitLeadershipRequest>,
    ) -> Result<Response<AwaitLeadershipResponse>, Status> {
        let (request, status) = (request.into_inner(), self.node.status());
        require_cluster(&status.borrow(), &request.cluster_id)?;
        let limit = Duration::from_millis(request.wait_ms).min(AWAIT_MAX);
        if !limit.is_zero() {
            let gained = timeout(limit, self.leadership.clone().gained());
            let waited = self.stop.run_until_cancelled(gained).await;
            drop(waited.ok_or_else(error::stopping)?);
        }
        let status = status.borrow();
        let leader_term = if status.is_leader { status.term } else { 0 };
        Ok(Response::new(AwaitLeadershipResponse { leader_term }))
    }
}

struct Link {
    service: AgentServices,
    status: watch::Receiver<NodeStatus>,
    incoming: Streaming<AgentMessage>,
    outgoing: Outgoing<CoordinatorMessage>,
    sent: Orders,
}

/// Releases the stream's claim on its alias when dropped.
struct AliasGuard {
    claim: Claim,
    streams: Arc<Streams>,
    node: Handle,
}

impl Drop for AliasGuard {
    fn drop(&mut self) {
        if !self.streams.release(&self.claim) {
            return;
        }
        info!(tablet = %self.claim.alias, "the agent's stream has ended");
        let (node, alias) = (self.node.clone(), self.claim.alias.clone());
        tokio::spawn(async move { node.stream_ended(alias).await });
    }
}

impl Link {
    /// Serves the stream, and returns the status with which it ends.
    async fn run(mut self) -> Result<Infallible, Status> {
        let late = |_| Status::deadline_exceeded("timed out waiting for the agent's first report");
        let first = timeout(FIRST_REPORT_TIMEOUT, self.next()).await;
        let AgentEvent::Report(first) = first.map_err(late)?? else {
            return Err(Status::invalid_argument(
                "an agent's first message must be a report",
            ));
        };
        admit(&self.service.node, &first)?;
        let claim = self.service.streams.claim(&first, Instant::now());
        let claim = claim.map_err(Status::already_exists)?;
        let mut held = AliasGuard {
            claim,
            streams: self.service.streams.clone(),
            node: self.service.node.clone(),
        };
        info!(tablet = %held.claim.alias, boot_id = %first.boot_id, "an agent has connected");
        self.hand_in(&held.claim, *first).await?;
        self.refused(&held.claim).await?;
        self.serve(&mut held.claim).await
    }

    async fn serve(&mut self, claim: &mut Claim) -> Result<Infallible, Status> {
        let mut orders = self.service.node.orders(&claim.alias);
        // Orders that were published before the stream opened are sent first.
        orders.mark_changed();
        let mut unsent = false;
        let mut unsent_request = None;
        let outgoing = self.outgoing.clone();
        let lost = self.service.leadership.clone().lost();
        tokio::pin!(lost);
        loop {
            tokio::select! {
                heard = timeout(SILENCE_MAX, self.next()) => {
                    let late = |_| Status::deadline_exceeded("timed out waiting for the agent's next report");
                    match heard.map_err(late)?? {
                        AgentEvent::Report(report) => self.hand_in(claim, *report).await?,
                        AgentEvent::Answer(answer) => claim.requests.answered(*answer),
                    }
                }
                changed = orders.changed(), if !unsent => match changed {
                    Ok(()) => unsent = true,
                    Err(_) => return Err(error::stopping()),
                },
                Some(request) = claim.requests.next(), if unsent_request.is_none() => {
                    unsent_request = Some(Box::new(request));
                }
                permit = outgoing.reserve(), if unsent || unsent_request.is_some() => {
                    let permit = permit.map_err(|_| Status::cancelled("the agent has disconnected"))?;
                    // Desired states are sent before operators' requests, which are rare.
                    if std::mem::take(&mut unsent) {
                        let newest = orders.borrow_and_update().clone();
                        if let Some(message) = self.message(newest) {
                            permit.send(Box::new(Ok(message)));
                        }
                    } else if let Some(request) = unsent_request.take() {
                        permit.send(Box::new(Ok(self.request(request))));
                    }
                }
                end = &mut lost => return Err(end),
                () = claim.taken_over.cancelled() => {
                    return Err(Status::aborted("a newer stream of the same agent took over"));
                }
            }
        }
    }

    /// None if the agent has been sent these orders. A desired state that the core repeats counts as new.
    fn message(&mut self, orders: Orders) -> Option<CoordinatorMessage> {
        let before = std::mem::replace(&mut self.sent, orders.clone());
        let was_sent = |it| {
            before
                .desired
                .as_ref()
                .is_some_and(|old| Arc::ptr_eq(old, it))
        };
        let desired = orders.desired.as_ref().filter(|it| !was_sent(it));
        if desired.is_none() && orders.pace == before.pace {
            return None;
        }
        let status = self.status.borrow();
        let desired = desired.map(|desired| {
            debug!(tablet = %desired.alias, generation = %desired.generation, "sending a desired state");
            let mut desired = (**desired).clone();
            if let Some(follow) = &mut desired.follow {
                self.service.streams.passwords.complete(follow, status.term);
            }
            desired.into()
        });
        Some(CoordinatorMessage {
            cluster_id: status.cluster_id.clone(),
            leader_term: status.term,
            desired,
            pace: orders.pace.into(),
            ..CoordinatorMessage::default()
        })
    }

    fn request(&self, request: Box<AgentRequest>) -> CoordinatorMessage {
        let status = self.status.borrow();
        CoordinatorMessage {
            cluster_id: status.cluster_id.clone(),
            leader_term: status.term,
            desired: None,
            request: Some(request),
            pace: self.sent.pace.into(),
        }
    }

    /// Receives the next message. Cancel-safe.
    async fn next(&mut self) -> Result<AgentEvent, Status> {
        let message = self.incoming.message().await?;
        let message = message.ok_or_else(|| Status::cancelled("the agent has ended its stream"))?;
        require_cluster(&self.status.borrow(), &message.cluster_id)?;
        match (message.report, message.answer) {
            (Some(report), _) => {
                let report =
                    Report::try_from(report).map_err(|error| error::of_conversion(&error))?;
                Ok(AgentEvent::Report(Box::new(report)))
            }
            (None, Some(answer)) => Ok(AgentEvent::Answer(answer)),
            (None, None) => Err(Status::invalid_argument(
                "the agent's message has neither a report nor an answer",
            )),
        }
    }

    async fn hand_in(&self, claim: &Claim, report: Report) -> Result<(), Status> {
        if report.tablet.alias != claim.alias {
            let message = format!(
                "the tablet's alias changed from {} to {} within one stream",
                claim.alias, report.tablet.alias
            );
            return Err(Status::invalid_argument(message));
        }
        let pause = Duration::from_millis(report.quiet_ms.min(QUIET_MS));
        self.service.streams.heard(claim, Instant::now() + pause);
        if self.service.node.report(report).await {
            return Ok(());
        }
        Err(error::stopping())
    }

    /// Fails with the reason if the core refuses this tablet. Call it after submitting a report: the core processes the
    /// report before it answers.
    async fn refused(&self, claim: &Claim) -> Result<(), Status> {
        let alias = claim.alias.clone();
        let look = self.service.node.read(false, move |core, _| {
            core.refused(&alias).map(ToOwned::to_owned)
        });
        match look.await {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(Status::already_exists(why)),
            Err(error) => Err(error::of_read(error)),
        }
    }
}

/// An overloaded leader takes in only the tablets that see trouble, because a failover may be waiting for them. Of the others,
/// primaries go first.
fn admit(node: &Handle, first: &Report) -> Result<(), Status> {
    let quarters_max = if first.serving.is_some() { 2 } else { 1 };
    if first.is_calm() && node.quarters_waiting() >= quarters_max {
        return Err(error::retry_after(OVERLOAD_PAUSE_MS));
    }
    Ok(())
}

enum AgentEvent {
    Report(Box<Report>),
    Answer(Box<AgentAnswer>),
}

#[cfg(test)]
pub mod tests {
    use vt_proto::{
        epoch::{Epoch, Incarnation},
        report::MysqldState,
        topology::{Endpoint, Tablet, TabletKind},
    };

    use super::*;

    #[tokio::test]
    async fn an_overloaded_leader_tells_only_tablets_that_see_no_trouble_to_come_back_later() {
        let (node, _inbox, _unread) = Handle::new();
        let calm = report("zone1-100", 3306);
        assert!(admit(&node, &calm).is_ok());
        let primary = Report {
            serving: Some(Epoch(1)),
            ..calm.clone()
        };
        for (quarters, is_primary_taken) in [(1, true), (2, false)] {
            while node.quarters_waiting() < quarters {
                node.report(calm.clone()).await;
            }
            assert!(admit(&node, &calm).is_err());
            assert_eq!(admit(&node, &primary).is_ok(), is_primary_taken);
        }
        let refused = admit(&node, &calm).unwrap_err();
        assert_eq!(
            refused.metadata().get(vt_proto::RETRY_AFTER_KEY).unwrap(),
            "500"
        );
        assert!(admit(&node, &Report::starting(calm.tablet)).is_ok());
    }

    /// The first report of a tablet whose mysqld listens on that port.
    pub fn report(alias: &str, port: u16) -> Report {
        let tablet = Tablet {
            alias: alias.parse().unwrap(),
            kind: TabletKind::Replica,
            replica_set: "main".parse().unwrap(),
            mysql: Endpoint {
                host: "db1".to_owned(),
                port,
            },
            router: None,
        };
        Report {
            mysqld: MysqldState::Running,
            incarnation: Incarnation(1),
            ..Report::starting(tablet)
        }
    }
}
