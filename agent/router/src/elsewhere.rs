//! The queues between the router and the agent's stream to the leading coordinator: requests to all other routers, and
//! the leader's checks of definitions.

use std::time::Duration;

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use vt_proto::wire::{AgentAnswers, AgentRequest, DefinitionCheck, Verdict};

/// The capacity of the queue of requests for the coordinator stream. The leader handles eight at a time.
const QUESTIONS_MAX: usize = 16;
/// Longer than the one second that the leader waits for the other routers.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(1_500);

/// Why a request to the other routers was not sent, or not answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unasked {
    #[error("the coordinators have no leader, or it cannot be reached")]
    NoLeader,
    #[error("the leading coordinator did not answer in time")]
    Late,
    #[error("{0}")]
    Refused(String),
}

/// Sends requests to all other routers, through the leading coordinator.
#[derive(Clone, Debug)]
pub struct Elsewhere {
    questions: mpsc::Sender<Question>,
    is_connected: watch::Receiver<bool>,
}

/// A request, with the channel for the other routers' answers.
#[derive(Debug)]
pub struct Question {
    pub question: AgentRequest,
    pub answers: oneshot::Sender<AgentAnswers>,
}

/// The receiving end of [`Elsewhere`], read by the agent's coordinator stream.
#[derive(Debug)]
pub struct Questions {
    pub questions: mpsc::Receiver<Question>,
    pub is_connected: watch::Sender<bool>,
}

/// Creates both ends of the request queue.
#[must_use]
pub fn asking() -> (Elsewhere, Questions) {
    let (asked, questions) = mpsc::channel(QUESTIONS_MAX);
    let (connected, is_connected) = watch::channel(false);
    let elsewhere = Elsewhere {
        questions: asked,
        is_connected,
    };
    let questions = Questions {
        questions,
        is_connected: connected,
    };
    (elsewhere, questions)
}

impl Elsewhere {
    #[must_use]
    pub fn is_connected(&self) -> bool {
        *self.is_connected.borrow()
    }

    /// Follows [`Self::is_connected`].
    #[must_use]
    pub fn connection(&self) -> watch::Receiver<bool> {
        self.is_connected.clone()
    }

    /// Asks all other connected routers and returns their answers. The question's `id` is filled in later.
    pub async fn ask(&self, question: AgentRequest) -> Result<AgentAnswers, Unasked> {
        self.ask_within(question, ANSWER_TIME_MAX).await
    }

    pub async fn ask_within(
        &self,
        question: AgentRequest,
        limit: Duration,
    ) -> Result<AgentAnswers, Unasked> {
        if !self.is_connected() {
            return Err(Unasked::NoLeader);
        }
        let (answers, answered) = oneshot::channel();
        let question = Question { question, answers };
        let full =
            |_| Unasked::Refused("too many requests are queued for the coordinator".to_owned());
        self.questions.try_send(question).map_err(full)?;
        match timeout(limit, answered).await {
            Ok(Ok(AgentAnswers {
                refused: Some(why), ..
            })) => Err(Unasked::Refused(why)),
            Ok(Ok(answers)) => Ok(answers),
            // The stream to the coordinator has closed meanwhile.
            Ok(Err(_)) => Err(Unasked::NoLeader),
            Err(_) => Err(Unasked::Late),
        }
    }
}

/// Passes the leading coordinator's checks of DDL and vschemas to the router, which can query the servers.
#[derive(Clone, Debug)]
pub struct Checker(mpsc::Sender<(DefinitionCheck, oneshot::Sender<Verdict>)>);

/// The router's end of a [`Checker`].
pub type Checks = mpsc::Receiver<(DefinitionCheck, oneshot::Sender<Verdict>)>;

#[must_use]
pub fn checking() -> (Checker, Checks) {
    let (sender, checks) = mpsc::channel(QUESTIONS_MAX);
    (Checker(sender), checks)
}

impl Checker {
    /// Runs a check in the router. `None` if the router is too busy or has stopped.
    pub async fn check(self, check: DefinitionCheck) -> Option<Verdict> {
        let (verdict, answered) = oneshot::channel();
        self.0.try_send((check, verdict)).ok()?;
        answered.await.ok()
    }
}
