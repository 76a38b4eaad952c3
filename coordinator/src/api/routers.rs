//! The leader's streams to routers. A request about sessions goes to all other connected routers, and their replies are
//! returned together. What a router asks on behalf of an SQL user is checked and carried out in `sql_user`.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message;
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    time::{Instant, timeout, timeout_at},
};
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;
use vt_proto::wire::{
    RouterAnswer, RouterMessage, RouterOrder, SessionAnswer, SessionAnswers, SessionQuestion,
    router_link_server::RouterLink, router_message, router_order, session_question::What,
};
use vt_tls::listen::Peer;

use super::{
    deadlocks::Search,
    error,
    leadership::Leadership,
    outgoing::{Item, outgoing},
    require_cluster, require_leader,
    waiting::Waiting,
    workflows::Workflows,
};
use crate::node::{Handle, NodeStatus};

mod sql_user;

use sql_user::Asker;

/// A router says its name at once, and takes what is sent to it.
const TAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// A router answers from its memory. Who asks waits a little longer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// Logs come from the disk of a host that may be in trouble.
const LOGS_TIME_MAX: Duration = Duration::from_secs(10);
/// Questions of one router that wait for answers.
const ASKED_MAX: usize = 8;
/// Requests of one router that the leader works on itself. Each session that waits for a workflow polls it.
const CHANGES_MAX: usize = 256;
/// Questions of others on their way to one router, and as many that wait for its answer.
const ASKS_MAX: usize = 32;
/// What is sent in one message; a caller takes 4 MiB. Rows beyond it are counted instead.
const ANSWERS_BYTES_MAX: usize = 3 << 20;

type Outgoing = mpsc::Sender<Item<RouterOrder>>;

/// The service.
pub struct Links {
    node: Handle,
    workflows: Workflows,
    routers: Arc<Routers>,
    deadlocks: Search,
    leadership: Leadership,
    stop: CancellationToken,
}

impl Links {
    /// The service of this node; `stop` ends its streams.
    pub(super) fn new(
        node: Handle,
        routers: Arc<Routers>,
        workflows: Workflows,
        leadership: Leadership,
        stop: CancellationToken,
    ) -> Self {
        Self {
            node,
            workflows,
            routers,
            deadlocks: Search::default(),
            leadership,
            stop,
        }
    }
}

#[tonic::async_trait]
impl RouterLink for Links {
    type JoinStream = Pin<Box<dyn Stream<Item = Result<RouterOrder, Status>> + Send>>;

    async fn join(
        &self,
        request: Request<Streaming<RouterMessage>>,
    ) -> Result<Response<Self::JoinStream>, Status> {
        let status = self.node.status();
        require_leader(&status.borrow())?;
        let peer = request.extensions().get::<Peer>().cloned();
        let peer =
            peer.ok_or_else(|| Status::unauthenticated("the caller could not be identified"))?;
        let (outgoing, orders) = outgoing();
        let link = Link {
            node: self.node.clone(),
            routers: Arc::clone(&self.routers),
            deadlocks: self.deadlocks.clone(),
            workflows: self.workflows.clone(),
            status,
            incoming: request.into_inner(),
            outgoing: outgoing.clone(),
            peer,
            asked: Arc::new(Semaphore::new(ASKED_MAX)),
            changes: Arc::new(Semaphore::new(CHANGES_MAX)),
        };
        let (leadership, stop) = (self.leadership.clone(), self.stop.clone());
        tokio::spawn(async move {
            let end = tokio::select! {
                end = link.run() => end,
                end = leadership.lost() => end,
                () = stop.cancelled() => error::retry("this coordinator is stopping".to_owned()),
                () = outgoing.closed() => return,
            };
            // The router may have gone; then nobody needs the reason.
            drop(timeout(TAKE_TIME_MAX, outgoing.send(Box::new(Err(end)))).await);
        });
        Ok(Response::new(Box::pin(orders)))
    }
}

/// One router's stream.
struct Link {
    node: Handle,
    workflows: Workflows,
    routers: Arc<Routers>,
    deadlocks: Search,
    status: watch::Receiver<NodeStatus>,
    incoming: Streaming<RouterMessage>,
    outgoing: Outgoing,
    peer: Peer,
    /// Room for this router's questions to other routers, and to the leader.
    asked: Arc<Semaphore>,
    changes: Arc<Semaphore>,
}

impl Link {
    /// Serves until there is a reason to end.
    async fn run(mut self) -> Status {
        let name = match timeout(TAKE_TIME_MAX, self.next()).await {
            Ok(Ok(router_message::What::Router(name))) => name,
            Ok(Ok(_)) => {
                return Status::invalid_argument("a router's first message must be its name");
            }
            Ok(Err(end)) => return end,
            Err(_) => {
                return Status::deadline_exceeded(
                    "timed out waiting for the router's first message",
                );
            }
        };
        debug!(router = %name, "a router has connected");
        let mut joined = self.routers.join(name);
        let asker = Arc::new(Asker {
            node: self.node.clone(),
            routers: self.routers.clone(),
            workflows: self.workflows.clone(),
            peer: self.peer.clone(),
            link: joined.number,
            file_users: Default::default(),
        });
        let mut waiting = Waiting::<SessionAnswer, ASKS_MAX>::default();
        loop {
            tokio::select! {
                heard = self.next() => match heard {
                    Ok(router_message::What::Question(question)) => self.spread(&asker, question),
                    Ok(router_message::What::Answer(answer)) => waiting.answered(answer.id, answer),
                    Ok(router_message::What::Router(_)) => {
                        return Status::invalid_argument("the router sent its name twice");
                    }
                    Err(end) => return end,
                },
                Some(ask) = joined.asks.recv() => {
                    let question = SessionQuestion {
                        id: waiting.add(ask.answer),
                        ..ask.question
                    };
                    let order = order(router_order::What::Question(question));
                    match timeout(TAKE_TIME_MAX, self.outgoing.send(order)).await {
                        Ok(Ok(())) => {}
                        Ok(Err(_)) => return Status::cancelled("the router has disconnected"),
                        Err(_) => return Status::deadline_exceeded("timed out sending a request to the router"),
                    }
                }
            }
        }
    }

    /// The next message; cancelling it loses nothing.
    async fn next(&mut self) -> Result<router_message::What, Status> {
        let message = self.incoming.message().await?;
        let message =
            message.ok_or_else(|| Status::cancelled("the router has ended its stream"))?;
        require_cluster(&self.status.borrow(), &message.cluster_id)?;
        message
            .what
            .ok_or_else(|| Status::invalid_argument("the router sent an empty message"))
    }

    /// Answers beside the stream.
    fn spread(&self, asker: &Arc<Asker>, question: SessionQuestion) {
        let (id, outgoing) = (question.id, self.outgoing.clone());
        if let Some(What::FindDeadlocks(_)) = question.what {
            self.deadlocks.start(&self.routers);
            let answers = SessionAnswers {
                id,
                ..SessionAnswers::default()
            };
            // The router's wait for it has a timeout.
            drop(outgoing.try_send(order(router_order::What::Answers(answers))));
            return;
        }
        let (room, limit) = match question.what {
            Some(What::AlterVschema(_) | What::ChangeKeyspace(_) | What::Workflow(_)) => {
                (&self.changes, CHANGES_MAX)
            }
            _ => (&self.asked, ASKED_MAX),
        };
        let (room, asker) = (Arc::clone(room).try_acquire_owned(), Arc::clone(asker));
        tokio::spawn(async move {
            let answered = match &room {
                Ok(_) => Box::pin(asker.answer(question)).await,
                Err(_) => Err(Status::resource_exhausted(format!(
                    "this router already has {limit} requests in progress"
                ))),
            };
            let answers = answered.unwrap_or_else(|status| SessionAnswers {
                refused: Some(status.message().to_owned()),
                ..SessionAnswers::default()
            });
            // The router may have gone.
            let order = order(router_order::What::Answers(SessionAnswers {
                id,
                ..answers
            }));
            drop(timeout(TAKE_TIME_MAX, outgoing.send(order)).await);
        });
    }
}

fn order(what: router_order::What) -> Item<RouterOrder> {
    Box::new(Ok(RouterOrder { what: Some(what) }))
}

/// A question to one router, and who waits for its answer.
struct Ask {
    question: SessionQuestion,
    answer: oneshot::Sender<SessionAnswer>,
}

struct Open {
    name: String,
    asks: mpsc::Sender<Box<Ask>>,
}

#[derive(Default)]
struct Inner {
    newest: u64,
    open: BTreeMap<u64, Open>,
}

/// The routers that are connected to this member.
#[derive(Default)]
pub struct Routers {
    inner: Mutex<Inner>,
}

/// One router's place among them, for as long as it lives.
struct Joined {
    routers: Arc<Routers>,
    number: u64,
    asks: mpsc::Receiver<Box<Ask>>,
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.routers.lock().open.remove(&self.number);
    }
}

/// A router that was asked. Without a way to its answer it takes no more questions.
struct Asked {
    router: String,
    link: u64,
    answer: Option<oneshot::Receiver<SessionAnswer>>,
}

impl Routers {
    fn join(self: &Arc<Self>, name: String) -> Joined {
        // Boxed, for a channel makes room for many items at once.
        let (asking, asks) = mpsc::channel(ASKS_MAX);
        let mut inner = self.lock();
        inner.newest += 1;
        let number = inner.newest;
        let open = Open { name, asks: asking };
        inner.open.insert(number, open);
        Joined {
            routers: Arc::clone(self),
            number,
            asks,
        }
    }

    pub fn count(&self) -> usize {
        self.lock().open.len()
    }

    /// The leader's own question, to all whose name is wanted.
    pub async fn ask(&self, what: What, is_wanted: impl Fn(&str) -> bool) -> SessionAnswers {
        let limit = match &what {
            What::Inspect(wanted) if wanted.logs => LOGS_TIME_MAX,
            _ => ANSWER_TIME_MAX,
        };
        self.ask_within(what, is_wanted, limit).await
    }

    pub async fn ask_within(
        &self,
        what: What,
        is_wanted: impl Fn(&str) -> bool,
        limit: Duration,
    ) -> SessionAnswers {
        let question = SessionQuestion {
            is_administrator: true,
            what: Some(what),
            ..SessionQuestion::default()
        };
        gather_within(self.send(question, |_, name| is_wanted(name)), limit).await
    }

    /// Asks everybody but the one that asks.
    fn ask_others(&self, own: u64, question: SessionQuestion) -> Vec<Asked> {
        self.send(question, |number, _| number != own)
    }

    /// What only one router has is asked of that one.
    fn send(&self, question: SessionQuestion, is_wanted: impl Fn(u64, &str) -> bool) -> Vec<Asked> {
        let only = match &question.what {
            Some(What::End(end)) => Some(end.link),
            Some(What::DeadlockVictim(victim)) => Some(victim.link),
            _ => None,
        };
        let inner = self.lock();
        let others = inner
            .open
            .iter()
            .filter(|(number, open)| is_wanted(**number, &open.name));
        others
            .filter(|(number, _)| only.is_none_or(|only| only == **number))
            .map(|(number, open)| {
                let (answer, answered) = oneshot::channel();
                let question = question.clone();
                let ask = Box::new(Ask { question, answer });
                Asked {
                    router: open.name.clone(),
                    link: *number,
                    answer: open.asks.try_send(ask).ok().map(|()| answered),
                }
            })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All answers that come in time, within what one message may be.
async fn gather(asked: Vec<Asked>) -> SessionAnswers {
    gather_within(asked, ANSWER_TIME_MAX).await
}

async fn gather_within(asked: Vec<Asked>, limit: Duration) -> SessionAnswers {
    let deadline = Instant::now() + limit;
    let mut gathered = SessionAnswers::default();
    let mut room = ANSWERS_BYTES_MAX;
    for Asked {
        router,
        link,
        answer,
    } in asked
    {
        let answered = match answer {
            Some(answer) => timeout_at(deadline, answer).await.ok().and_then(Result::ok),
            None => None,
        };
        let Some(mut answer) = answered else {
            gathered.silent.push(router);
            continue;
        };
        let sent = answer.sessions.len();
        answer.sessions.retain(|row| {
            let taken = room.checked_sub(row.encoded_len());
            room = taken.unwrap_or(room);
            taken.is_some()
        });
        let cut = sent - answer.sessions.len();
        answer.left_out = answer
            .left_out
            .saturating_add(u32::try_from(cut).unwrap_or(u32::MAX));
        gathered.answers.push(RouterAnswer {
            router,
            link,
            answer: Some(answer),
        });
    }
    gathered
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::{EndSession, ListSessions, SessionRow};

    use super::*;

    fn question(what: What) -> SessionQuestion {
        SessionQuestion {
            id: 1,
            user: "app".to_owned(),
            is_administrator: false,
            what: Some(what),
        }
    }

    fn list() -> SessionQuestion {
        question(What::List(ListSessions { full: true }))
    }

    /// Rows of that many bytes together, a kilobyte each.
    fn answer_of(kilobytes: usize) -> SessionAnswer {
        let row = SessionRow {
            text: Some(vec![b'x'; 1 << 10]),
            ..SessionRow::default()
        };
        SessionAnswer {
            sessions: vec![row; kilobytes],
            ..SessionAnswer::default()
        }
    }

    #[tokio::test]
    async fn all_others_are_asked_and_who_is_silent_is_named() {
        let routers = Arc::new(Routers::default());
        let asking = routers.join("a".to_owned());
        let mut answering = routers.join("b".to_owned());
        let _silent = routers.join("c".to_owned());
        drop(routers.join("gone".to_owned()));
        let asked = routers.ask_others(asking.number, list());
        let ask = answering.asks.recv().await.unwrap();
        assert_eq!(ask.question, list());
        ask.answer.send(answer_of(1)).unwrap();
        let gathered = gather(asked).await;
        let names: Vec<_> = gathered.answers.iter().map(|it| &it.router[..]).collect();
        assert_eq!((names, gathered.silent), (vec!["b"], vec!["c".to_owned()]));
        assert_eq!(gathered.answers[0].link, answering.number);
    }

    #[tokio::test]
    async fn only_the_router_that_has_a_session_is_to_end_it() {
        let routers = Arc::new(Routers::default());
        let asking = routers.join("a".to_owned());
        let has = routers.join("b".to_owned());
        let _has_not = routers.join("c".to_owned());
        let end = |link| {
            question(What::End(EndSession {
                session: 7,
                connection: true,
                link,
            }))
        };
        let asked = routers.ask_others(asking.number, end(has.number));
        assert_eq!(asked.len(), 1);
        assert_eq!(asked[0].router, "b");
        assert!(routers.ask_others(asking.number, end(99)).is_empty());
    }

    #[tokio::test]
    async fn a_router_with_too_many_questions_is_silent_at_once() {
        let routers = Arc::new(Routers::default());
        let asking = routers.join("a".to_owned());
        let _busy = routers.join("b".to_owned());
        let under_way: Vec<_> = (0..ASKS_MAX)
            .map(|_| routers.ask_others(asking.number, list()))
            .collect();
        let asked = routers.ask_others(asking.number, list());
        assert!(asked[0].answer.is_none());
        drop(under_way);
    }

    #[tokio::test]
    async fn rows_beyond_what_a_message_may_be_are_counted() {
        let asked = [2, 2].map(|megabytes| {
            let (answer, answered) = oneshot::channel();
            answer.send(answer_of(megabytes << 10)).unwrap();
            Asked {
                router: "b".to_owned(),
                link: 1,
                answer: Some(answered),
            }
        });
        let gathered = gather(asked.into()).await;
        assert!(gathered.encoded_len() <= ANSWERS_BYTES_MAX + (64 << 10));
        let rows = gathered.answers.iter().map(|it| {
            let answer = it.answer.as_ref().unwrap();
            answer.sessions.len() + answer.left_out as usize
        });
        assert_eq!(rows.collect::<Vec<_>>(), [2 << 10, 2 << 10]);
    }
}
