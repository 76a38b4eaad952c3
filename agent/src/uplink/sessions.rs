//! Carries session requests between this router and all others, through the leading coordinator. The leader's own
//! diagnostic requests arrive on the same stream, even at an agent without a router.
//!
//! It knows nothing of sessions: the router answers the requests.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use prost::Message as _;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Channel};
use vt_proto::{
    topology::Endpoint,
    wire::{
        Inspect, Inspection, RouterMessage, SessionAnswer, SessionAnswers, SessionQuestion,
        router_link_client::RouterLinkClient, router_message, router_order, session_question::What,
    },
};
use vt_router::elsewhere::{Checker, Question, Questions};
use vt_tls::live::Live;

use super::{
    leader::{Search, dial},
    routing::MESSAGE_LENGTH_MAX,
};

/// Messages on their way into the stream: more than this means that nobody reads, and the line is given up.
const OUTBOX_MAX: usize = 64;
/// An answer to the opening of the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// On a line of its own, a leader that is gone without a word is noticed after twice this.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// Until a stream that ended is opened again over the same connection.
const PAUSE: Duration = Duration::from_millis(500);

/// The leader ends the stream at a message of more than 4 MiB.
const QUESTION_BYTES_MAX: usize = 3 << 20;

/// Questions of the leader that are worked on. A disk that hangs keeps no more threads than these.
const INSPECTIONS_MAX: usize = 4;

/// How the leader is reached.
pub enum Leader {
    /// Over the connection of this host's tablet.
    Shared(watch::Receiver<Option<Channel>>),
    /// A router without a tablet looks for it.
    Sought {
        coordinators: Vec<Endpoint>,
        tls: Option<Live>,
    },
}

/// The line of one router.
pub struct SessionLink<A> {
    /// By what name others are told of this router.
    pub router: String,
    pub cluster_id: watch::Receiver<String>,
    pub questions: Questions,
    /// What this router says to the question of another. None: this agent has no router.
    pub answer: Option<A>,
    /// What this agent says to the leader. It may block.
    pub inspect: Inspector,
    /// None: this agent has no router.
    pub checker: Option<Checker>,
}

pub type Inspector = Arc<dyn Fn(&Inspect) -> Inspection + Send + Sync>;

impl<A: Fn(&SessionQuestion) -> SessionAnswer + Send> SessionLink<A> {
    /// Keeps the line up until cancelled.
    pub async fn run(mut self, leader: Leader, cancel: CancellationToken) {
        tokio::select! {
            () = cancel.cancelled() => {}
            () = async {
                match leader {
                    Leader::Shared(channel) => self.run_beside(channel).await,
                    Leader::Sought { coordinators, tls } => self.run_alone(coordinators, tls).await,
                }
            } => {}
        }
    }

    async fn run_beside(&mut self, mut channel: watch::Receiver<Option<Channel>>) {
        loop {
            let Ok(found) = channel
                .wait_for(Option::is_some)
                .await
                .map(|found| found.clone())
            else {
                return;
            };
            if let Some(found) = found {
                let ended = self.line(found, || {}).await;
                tracing::debug!(%ended, "the stream to the other routers ended");
            }
            sleep(PAUSE).await;
        }
    }

    async fn run_alone(&mut self, coordinators: Vec<Endpoint>, tls: Option<Live>) {
        let mut search = Search::new(coordinators, 0);
        loop {
            let member = search.next().await;
            let ended = match dial(&member, tls.as_ref(), KEEPALIVE).await {
                Ok(channel) => self.line(channel, || search.succeeded(&member)).await,
                Err(status) => status,
            };
            tracing::debug!(member = %member.host, port = member.port, %ended, "the stream to the other routers ended");
            search.failed(Some(&ended));
        }
    }

    /// One stream, from its opening to its end.
    async fn line(&mut self, channel: Channel, opened: impl FnOnce()) -> Status {
        let (outbox, stream) = mpsc::channel(OUTBOX_MAX);
        let hello = router_message::What::Router(self.router.clone());
        if let Err(status) = self.send(&outbox, hello) {
            return status;
        }
        let mut client =
            RouterLinkClient::new(channel).max_decoding_message_size(MESSAGE_LENGTH_MAX);
        let opening = client.join(ReceiverStream::new(stream));
        let mut orders = match timeout(OPEN_TIMEOUT, opening).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return status,
            Err(_) => return Status::deadline_exceeded("timed out opening the stream"),
        };
        opened();
        self.questions.is_connected.send_replace(true);
        let mut asked = Asked::default();
        let ended = loop {
            let sent = tokio::select! {
                order = orders.message() => match order {
                    Ok(Some(order)) => match order.what {
                        Some(router_order::What::Question(question)) => self.answer(&outbox, &question),
                        Some(router_order::What::Answers(answers)) => {
                            asked.answered(answers);
                            Ok(())
                        }
                        // Of a newer coordinator.
                        None => Ok(()),
                    },
                    Ok(None) => Err(Status::unavailable("the coordinator ended the stream")),
                    Err(status) => Err(status),
                },
                Some(question) = self.questions.questions.recv() => match refuse_if_too_large(question) {
                    Some(question) => self.send(&outbox, router_message::What::Question(asked.ask(question))),
                    None => Ok(()),
                }
            };
            if let Err(status) = sent {
                break status;
            }
        };
        self.questions.is_connected.send_replace(false);
        ended
    }

    fn answer(
        &self,
        outbox: &mpsc::Sender<RouterMessage>,
        question: &SessionQuestion,
    ) -> Result<(), Status> {
        let id = question.id;
        if let (Some(What::Check(check)), Some(checker)) = (&question.what, &self.checker) {
            let (checked, outbox) = (checker.clone().check(check.clone()), outbox.clone());
            let cluster_id = self.cluster_id.borrow().clone();
            tokio::spawn(async move {
                let answer = SessionAnswer {
                    id,
                    verdict: checked.await,
                    knows_workflows: true,
                    ..SessionAnswer::default()
                };
                let what = Some(router_message::What::Answer(answer));
                drop(outbox.try_send(RouterMessage { cluster_id, what }));
            });
            return Ok(());
        }
        let Some(What::Inspect(wanted)) = &question.what else {
            let answer = self.answer.as_ref().map(|answer| answer(question));
            let answer = SessionAnswer {
                id,
                knows_workflows: true,
                ..answer.unwrap_or_default()
            };
            return self.send(outbox, router_message::What::Answer(answer));
        };
        // Each one under way holds a clone. Without an answer the leader calls this agent silent.
        if Arc::strong_count(&self.inspect) <= INSPECTIONS_MAX {
            let (inspect, outbox, wanted) = (self.inspect.clone(), outbox.clone(), wanted.clone());
            let cluster_id = self.cluster_id.borrow().clone();
            tokio::task::spawn_blocking(move || {
                let answer = SessionAnswer {
                    id,
                    inspection: Some(Box::new(inspect(&wanted))),
                    ..SessionAnswer::default()
                };
                let what = Some(router_message::What::Answer(answer));
                drop(outbox.try_send(RouterMessage { cluster_id, what }));
            });
        }
        Ok(())
    }

    fn send(
        &self,
        outbox: &mpsc::Sender<RouterMessage>,
        what: router_message::What,
    ) -> Result<(), Status> {
        let message = RouterMessage {
            cluster_id: self.cluster_id.borrow().clone(),
            what: Some(what),
        };
        outbox.try_send(message).map_err(|_| {
            Status::unavailable("the coordinator is not reading this router's messages")
        })
    }
}

/// None if it is refused: the stream, which all sessions share, would break.
fn refuse_if_too_large(question: Question) -> Option<Question> {
    let bytes = question.question.encoded_len();
    if bytes <= QUESTION_BYTES_MAX {
        return Some(question);
    }
    let refused = Some(format!(
        "the request to the coordinator has {bytes} bytes, but the limit is {QUESTION_BYTES_MAX} (3 MiB)"
    ));
    // The session may have given up.
    let _ = question.answers.send(SessionAnswers {
        refused,
        ..SessionAnswers::default()
    });
    None
}

/// What was asked over one stream. Who waits gives up in time, so that it stays small.
#[derive(Debug, Default)]
struct Asked {
    newest: u64,
    waiting: BTreeMap<u64, oneshot::Sender<SessionAnswers>>,
}

impl Asked {
    fn ask(&mut self, question: Question) -> SessionQuestion {
        self.newest += 1;
        self.waiting.retain(|_, waiter| !waiter.is_closed());
        self.waiting.insert(self.newest, question.answers);
        SessionQuestion {
            id: self.newest,
            ..question.question
        }
    }

    fn answered(&mut self, answers: SessionAnswers) {
        if let Some(waiter) = self.waiting.remove(&answers.id) {
            // Who asked may have given up.
            let _ = waiter.send(answers);
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_router::elsewhere::{Unasked, asking};

    use super::*;

    #[tokio::test]
    async fn a_request_that_would_break_the_stream_is_refused_with_the_limit() {
        let (elsewhere, mut line) = asking();
        line.is_connected.send_replace(true);
        let question = SessionQuestion {
            user: "x".repeat(QUESTION_BYTES_MAX),
            ..SessionQuestion::default()
        };
        let (answered, sent) = tokio::join!(elsewhere.ask(question), async {
            refuse_if_too_large(line.questions.recv().await.unwrap())
        });
        assert!(sent.is_none());
        assert!(answered.unwrap_err().to_string().contains("3 MiB"));
    }

    #[tokio::test]
    async fn who_asks_hears_when_nobody_can_be_asked() {
        let (elsewhere, mut line) = asking();
        let ask = || elsewhere.ask(SessionQuestion::default());
        assert_eq!(ask().await, Err(Unasked::NoLeader));

        line.is_connected.send_replace(true);
        assert_eq!(ask().await, Err(Unasked::Late));
        let mut asked = Asked::default();
        let late = asked.ask(line.questions.recv().await.unwrap());

        let answers = |id| SessionAnswers {
            id,
            silent: vec!["zone1-102".to_owned()],
            ..SessionAnswers::default()
        };
        let (answered, ()) = tokio::join!(ask(), async {
            let question = asked.ask(line.questions.recv().await.unwrap());
            assert_eq!(asked.waiting.len(), 1, "who gave up waits no more");
            asked.answered(answers(late.id));
            asked.answered(answers(question.id));
        });
        assert_eq!(answered.unwrap().silent, ["zone1-102"]);

        let (answered, ()) = tokio::join!(ask(), async {
            drop(line.questions.recv().await);
        });
        assert_eq!(answered, Err(Unasked::NoLeader), "the line ended");
    }
}
