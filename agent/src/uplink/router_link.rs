//! The stream that every agent opens to the leader for requests. It carries this router's requests to the leader and
//! to other routers, and passes theirs to the handler, even at an agent without a router.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use prost::Message as _;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::sleep,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Channel};
use vt_proto::{
    requests::WaitingCallers,
    wire::{
        AgentAnswer, AgentAnswers, AgentRequest, RouterMessage,
        router_link_client::RouterLinkClient, router_message, router_order,
    },
};
use vt_router::elsewhere::{Question, Questions};

use super::{
    Connections, RequestHandler, Stream,
    dial::Dialer,
    leader::{LeaderSearch, OPEN_TIMEOUT, open_within},
    routing::MESSAGE_LENGTH_MAX,
};

/// The most messages that may queue. More means that the leader is not reading, and the stream is closed.
const OUTBOX_MAX: usize = 64;
/// The ping interval of a dedicated connection. A leader that disappears silently is noticed after twice this.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long the tablet's leader may take to accept the stream. If it is only busy, asking again would add to its work.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause before a closed stream is reopened on the same connection.
const PAUSE: Duration = Duration::from_millis(500);

/// The size limit of a request. The leader closes the stream if a message exceeds 4 MiB.
const QUESTION_BYTES_MAX: usize = 3 << 20;
/// The most requests of this router that may wait for an answer. A working leader refuses requests well below this.
const WAITING_MAX: usize = 4_096;

/// One router's stream to the leader for session requests.
pub struct RouterLink {
    pub shared: Connections,
    /// The name by which other routers know this one.
    pub router: String,
    pub questions: Questions,
    pub requests: Arc<dyn RequestHandler>,
}

impl RouterLink {
    /// Keeps the router's stream to the leader open, reconnecting as needed, until cancelled.
    pub async fn run(mut self, has_tablet: bool, cancel: CancellationToken) {
        let retired = self.shared.retired.clone();
        let running = async {
            if has_tablet {
                retired.run_until_cancelled(self.run_beside()).await;
            } else {
                retired.run_until_cancelled(self.run_alone()).await;
            }
            if retired.is_cancelled() {
                self.questions.is_connected.send_replace(false);
                self.router.push_str(vt_proto::inspection::PREVIOUS_ROUTER);
                self.requests = Arc::new(OnlyRouter(self.requests.clone()));
                self.run_alone().await;
            }
        };
        cancel.run_until_cancelled(Box::pin(running)).await;
    }

    /// Runs the router's stream over the tablet's existing connection to the leader, and reopens it when it ends.
    async fn run_beside(&mut self) {
        let mut channel = self.shared.leader.subscribe();
        while let Ok(found) = channel.wait_for(Option::is_some).await.map(|it| it.clone()) {
            if let Some(found) = found {
                // The connection to a former leader may stay open, and silent.
                let ended = self
                    .run_stream((found, PATIENCE), || {}, channel.changed())
                    .await;
                tracing::debug!(%ended, "the stream to the other routers ended");
            }
            sleep(PAUSE).await;
        }
    }

    /// A router without a tablet looks for the leader itself.
    async fn run_alone(&mut self) {
        let mut search = LeaderSearch::new(self.shared.coordinators.clone(), 0);
        let dialer = Dialer::new(self.shared.tls.clone());
        loop {
            let member = search.next().await;
            let ended = match dialer.dial(&member, KEEPALIVE).await {
                Ok(channel) => {
                    self.run_stream(
                        (channel, OPEN_TIMEOUT),
                        || search.succeeded(&member),
                        pending::<()>(),
                    )
                    .await
                }
                Err(status) => status,
            };
            tracing::debug!(member = %member.host, port = member.port, %ended, "the stream to the other routers ended");
            search.failed(Some(&ended));
        }
    }

    /// Opens the router's stream on `channel`, runs it, and returns the status with which it ended.
    async fn run_stream(
        &mut self,
        (channel, open_limit): (Channel, Duration),
        opened: impl FnOnce(),
        is_outdated: impl Future,
    ) -> Status {
        let (outbox, stream) = mpsc::channel(OUTBOX_MAX);
        let hello = router_message::What::Router(self.router.clone());
        if let Err(status) = self.send(&outbox, hello) {
            return status;
        }
        let mut client =
            RouterLinkClient::new(channel).max_decoding_message_size(MESSAGE_LENGTH_MAX);
        let opening = client.join(ReceiverStream::new(stream));
        let mut is_outdated = pin!(is_outdated);
        let left = || Status::unavailable("the tablet has left this coordinator");
        let opening = tokio::select! {
            opening = open_within(open_limit, "the stream", opening) => opening,
            _ = &mut is_outdated => Err(left()),
        };
        let mut orders = match opening {
            Ok(orders) => orders,
            Err(status) => return status,
        };
        opened();
        self.questions.is_connected.send_replace(true);
        let mut pending = PendingRequests::new();
        let mut answering = JoinSet::new();
        let ended = loop {
            let sent = tokio::select! {
                _ = &mut is_outdated => Err(left()),
                Some(answered) = answering.join_next() => match answered {
                    Ok(Some(answer)) => self.send(&outbox, router_message::What::Answer(answer)),
                    _ => Ok(()),
                },
                order = orders.message() => match order {
                    Ok(Some(order)) => match order.what {
                        Some(router_order::What::Question(request)) => {
                            answering.spawn(self.requests.clone().answer(request, Stream::Routers));
                            Ok(())
                        }
                        Some(router_order::What::Answers(answers)) => {
                            pending.answered(answers);
                            Ok(())
                        }
                        // Ignore an unknown message from a newer coordinator.
                        None => Ok(()),
                    },
                    Ok(None) => Err(Status::unavailable("the coordinator ended the stream")),
                    Err(status) => Err(status),
                },
                Some(question) = self.questions.questions.recv() => match refuse_if_too_large(question) {
                    Some(question) => self.send(&outbox, router_message::What::Question(pending.add(question))),
                    None => Ok(()),
                }
            };
            if let Err(status) = sent {
                break status;
            }
        };
        answering.detach_all();
        self.questions.is_connected.send_replace(false);
        ended
    }

    fn send(
        &self,
        outbox: &mpsc::Sender<RouterMessage>,
        what: router_message::What,
    ) -> Result<(), Status> {
        let message = RouterMessage {
            cluster_id: self.shared.cluster_id.borrow().clone(),
            what: Some(what),
        };
        outbox.try_send(message).map_err(|_| {
            Status::unavailable("the coordinator is not reading this router's messages")
        })
    }
}

/// Answers for the sessions of an agent that was replaced. Its successor answers for the host and its mysqld.
struct OnlyRouter(Arc<dyn RequestHandler>);

impl RequestHandler for OnlyRouter {
    fn answer(
        self: Arc<Self>,
        request: AgentRequest,
        stream: Stream,
    ) -> BoxFuture<'static, Option<AgentAnswer>> {
        Box::pin(async move {
            let mut answer = self.0.clone().answer(request, stream).await?;
            if let Some(inspection) = &mut answer.inspection {
                (inspection.host, inspection.lock_waits) = (None, Vec::new());
                inspection.lacks_lock_waits = false;
            }
            Some(answer)
        })
    }
}

/// Refuses an oversized request and returns `None`, because it would break the stream that all sessions share.
fn refuse_if_too_large(question: Question) -> Option<Question> {
    let bytes = question.question.encoded_len();
    if bytes <= QUESTION_BYTES_MAX {
        return Some(question);
    }
    let refused = Some(format!(
        "the request to the coordinator has {bytes} bytes, but the limit is {QUESTION_BYTES_MAX} (3 MiB)"
    ));
    // The session may no longer be waiting.
    let _ = question.answers.send(AgentAnswers {
        refused,
        ..AgentAnswers::default()
    });
    None
}

/// This router's requests on one stream that wait for their answers.
struct PendingRequests(WaitingCallers<oneshot::Sender<AgentAnswers>>);

impl PendingRequests {
    fn new() -> Self {
        Self(WaitingCallers::new(WAITING_MAX, oneshot::Sender::is_closed))
    }

    fn add(&mut self, question: Question) -> AgentRequest {
        AgentRequest {
            id: self.0.add(question.answers),
            ..question.question
        }
    }

    fn answered(&mut self, answers: AgentAnswers) {
        if let Some(waiter) = self.0.take(answers.id) {
            // The requester may no longer be waiting.
            let _ = waiter.send(answers);
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_router::elsewhere::{Unasked, asking};

    use super::*;

    #[tokio::test]
    async fn an_oversized_request_is_refused_with_an_error_that_names_the_size_limit() {
        let (elsewhere, mut line) = asking();
        line.is_connected.send_replace(true);
        let question = AgentRequest {
            user: "x".repeat(QUESTION_BYTES_MAX),
            ..AgentRequest::default()
        };
        let (answered, sent) = tokio::join!(elsewhere.ask(question), async {
            refuse_if_too_large(line.questions.recv().await.unwrap())
        });
        assert!(sent.is_none());
        assert!(answered.unwrap_err().to_string().contains("3 MiB"));
    }

    #[tokio::test]
    async fn a_session_request_fails_without_a_leader_or_a_timely_answer() {
        let (elsewhere, mut line) = asking();
        let ask = || elsewhere.ask(AgentRequest::default());
        assert_eq!(ask().await, Err(Unasked::NoLeader));

        line.is_connected.send_replace(true);
        assert_eq!(ask().await, Err(Unasked::Late));
        let mut pending = PendingRequests::new();
        let late = pending.add(line.questions.recv().await.unwrap());

        let answers = |id| AgentAnswers {
            id,
            silent: vec!["zone1-102".to_owned()],
            ..AgentAnswers::default()
        };
        let (answered, ()) = tokio::join!(ask(), async {
            let question = pending.add(line.questions.recv().await.unwrap());
            assert!(pending.0.take(late.id).is_none(), "its caller gave up");
            pending.answered(answers(late.id));
            pending.answered(answers(question.id));
        });
        assert_eq!(answered.unwrap().silent, ["zone1-102"]);

        let (answered, ()) = tokio::join!(ask(), async {
            drop(line.questions.recv().await);
        });
        assert_eq!(answered, Err(Unasked::NoLeader), "the line ended");
    }
}
