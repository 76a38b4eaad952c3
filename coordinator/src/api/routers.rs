//! The registry of agents connected over the `RouterLink` stream. A request goes to several of them, and their answers
//! are returned together.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};
use vt_proto::wire::{AgentAnswer, AgentAnswers, AgentRequest, RouterAnswer, agent_request::What};

use super::requests::{RequestSender, Requests, channel};
use crate::monitor::overloads::Overloads;

/// The timeout for a router's answer, which comes from memory. The requester waits a little longer.
pub const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
/// The timeout for logs, which come from the disk of a host that may be in trouble.
const LOGS_TIME_MAX: Duration = Duration::from_secs(10);
/// The limit of requests queued for one router, and also of those that wait for its answer.
const ASKS_MAX: usize = 32;
/// The size limit of the combined answers; a caller accepts 4 MiB. Further rows are only counted.
const ANSWERS_BYTES_MAX: usize = 3 << 20;
/// A request to all routers goes to so many at a time, with a pause in between, so that reports still get through.
const ASKED_TOGETHER_MAX: usize = 200;
const ASKING_PAUSE: Duration = Duration::from_millis(40);

struct OpenStream {
    name: String,
    requests: RequestSender,
}

#[derive(Default)]
struct Inner {
    newest: u64,
    open: BTreeMap<u64, OpenStream>,
}

/// The routers that are connected to this member.
#[derive(Default)]
pub struct Routers {
    inner: Mutex<Inner>,
    pub overloads: Arc<Overloads>,
}

/// A router's registration in [`Routers`], which ends when this is dropped.
pub struct Joined {
    routers: Arc<Routers>,
    pub number: u64,
    pub name: String,
    pub requests: Requests,
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.routers.lock().open.remove(&self.number);
    }
}

/// A router that was asked. `answer` is None if its queue did not accept the request.
struct PendingAnswer {
    router: String,
    link: u64,
    answer: Option<oneshot::Receiver<AgentAnswer>>,
}

impl Routers {
    pub fn join(self: &Arc<Self>, name: String) -> Joined {
        let (sender, requests) = channel(ASKS_MAX);
        let mut inner = self.lock();
        inner.newest += 1;
        let number = inner.newest;
        let open = OpenStream {
            name: name.clone(),
            requests: sender,
        };
        inner.open.insert(number, open);
        Joined {
            routers: Arc::clone(self),
            name,
            number,
            requests,
        }
    }

    pub fn count(&self) -> usize {
        self.lock().open.len()
    }

    /// Sends the leader's own request to all routers whose name `is_wanted` accepts.
    pub async fn ask(&self, what: What, is_wanted: impl Fn(&str) -> bool + Sync) -> AgentAnswers {
        let limit = match &what {
            What::Inspect(wanted) if wanted.logs => LOGS_TIME_MAX,
            _ => ANSWER_TIME_MAX,
        };
        self.ask_within(what, is_wanted, limit).await
    }

    pub async fn ask_within(
        &self,
        what: What,
        is_wanted: impl Fn(&str) -> bool + Sync,
        limit: Duration,
    ) -> AgentAnswers {
        let question = AgentRequest {
            is_administrator: true,
            what: Some(what),
            ..AgentRequest::default()
        };
        let send_after = |link| {
            let is_wanted = |number, name: &str| number > link && is_wanted(name);
            self.send(&question, is_wanted, ASKED_TOGETHER_MAX)
        };
        let mut asked = send_after(0);
        let mut count = asked.len();
        while count == ASKED_TOGETHER_MAX
            && let Some(last) = asked.last().map(|it| it.link)
        {
            sleep(ASKING_PAUSE).await;
            let more = send_after(last);
            count = more.len();
            asked.extend(more);
        }
        gather(asked, limit).await
    }

    /// Sends a request to the agent on one stream.
    pub async fn ask_one(&self, link: u64, what: What, limit: Duration) -> Option<AgentAnswer> {
        let question = AgentRequest {
            what: Some(what),
            ..AgentRequest::default()
        };
        let asked = self.send(&question, |number, _| number == link, 1);
        gather(asked, limit).await.answers.pop()?.answer
    }

    /// Passes the request of the router on stream `own` to the others.
    pub async fn relay(&self, own: u64, question: AgentRequest) -> AgentAnswers {
        gather(self.ask_others(own, question), ANSWER_TIME_MAX).await
    }

    /// Sends a router's request to all other routers.
    fn ask_others(&self, own: u64, question: AgentRequest) -> Vec<PendingAnswer> {
        self.send(&question, |number, _| number != own, usize::MAX)
    }

    /// Sends a request to the wanted routers. A request about one session goes only to that session's router.
    fn send(
        &self,
        question: &AgentRequest,
        is_wanted: impl Fn(u64, &str) -> bool,
        most: usize,
    ) -> Vec<PendingAnswer> {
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
            .take(most)
            .map(|(number, open)| PendingAnswer {
                router: open.name.clone(),
                link: *number,
                answer: open.requests.send(question.clone()),
            })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Collects the answers that arrive in time, up to the message size limit.
async fn gather(asked: Vec<PendingAnswer>, limit: Duration) -> AgentAnswers {
    let deadline = Instant::now() + limit;
    let mut gathered = AgentAnswers::default();
    let mut room = ANSWERS_BYTES_MAX;
    for PendingAnswer {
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

    fn question(what: What) -> AgentRequest {
        AgentRequest {
            id: 1,
            user: "app".to_owned(),
            is_administrator: false,
            what: Some(what),
        }
    }

    fn list() -> AgentRequest {
        question(What::List(ListSessions { full: true }))
    }

    /// An answer with this many rows of one kilobyte each.
    fn answer_of(kilobytes: usize) -> AgentAnswer {
        let row = SessionRow {
            text: Some(vec![b'x'; 1 << 10]),
            ..SessionRow::default()
        };
        AgentAnswer {
            sessions: vec![row; kilobytes],
            ..AgentAnswer::default()
        }
    }

    #[tokio::test]
    async fn all_other_routers_are_asked_and_silent_ones_are_listed() {
        let routers = Arc::new(Routers::default());
        let asking = routers.join("a".to_owned());
        let mut answering = routers.join("b".to_owned());
        let _silent = routers.join("c".to_owned());
        drop(routers.join("gone".to_owned()));
        let asked = routers.ask_others(asking.number, list());
        assert_eq!(answering.requests.next().await, Some(list()));
        answering.requests.answered(AgentAnswer {
            id: 1,
            ..answer_of(1)
        });
        let gathered = gather(asked, ANSWER_TIME_MAX).await;
        let names: Vec<_> = gathered.answers.iter().map(|it| &it.router[..]).collect();
        assert_eq!((names, gathered.silent), (vec!["b"], vec!["c".to_owned()]));
        assert_eq!(gathered.answers[0].link, answering.number);
    }

    #[tokio::test]
    async fn a_request_to_end_a_session_goes_only_to_its_router() {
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
    async fn a_router_with_a_full_queue_counts_as_silent_at_once() {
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
    async fn rows_beyond_the_message_size_limit_are_only_counted() {
        let asked = [2, 2].map(|megabytes| {
            let (answer, answered) = oneshot::channel();
            answer.send(answer_of(megabytes << 10)).unwrap();
            PendingAnswer {
                router: "b".to_owned(),
                link: 1,
                answer: Some(answered),
            }
        });
        let gathered = gather(asked.into(), ANSWER_TIME_MAX).await;
        assert!(gathered.encoded_len() <= ANSWERS_BYTES_MAX + (64 << 10));
        let rows = gathered.answers.iter().map(|it| {
            let answer = it.answer.as_ref().unwrap();
            answer.sessions.len() + answer.left_out as usize
        });
        assert_eq!(rows.collect::<Vec<_>>(), [2 << 10, 2 << 10]);
    }
}
