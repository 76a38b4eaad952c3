//! The queues between the router and the agent's stream to the leading coordinator: requests to all other routers, and
//! the leader's checks of definitions.

use std::time::Duration;

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use vt_proto::wire::{DefinitionCheck, SessionAnswers, SessionQuestion, Verdict};

/// Questions of this router's clients that wait for the line. A leader takes eight at a time.
const QUESTIONS_MAX: usize = 16;
/// A leader waits for a second for the others.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(1_500);

/// Why nobody was asked, or nobody's answer came.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unasked {
    #[error("the coordinators have no leader, or it cannot be reached")]
    NoLeader,
    #[error("the leading coordinator did not answer in time")]
    Late,
    #[error("{0}")]
    Refused(String),
}

/// Asks all other routers.
#[derive(Clone, Debug)]
pub struct Elsewhere {
    questions: mpsc::Sender<Question>,
    is_connected: watch::Receiver<bool>,
}

/// A question, and who waits for what the others say.
#[derive(Debug)]
pub struct Question {
    pub question: SessionQuestion,
    pub answers: oneshot::Sender<SessionAnswers>,
}

/// The line's end of [`Elsewhere`].
#[derive(Debug)]
pub struct Questions {
    pub questions: mpsc::Receiver<Question>,
    pub is_connected: watch::Sender<bool>,
}

/// Who asks, and what the line takes the questions from.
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
    /// What all other routers that are connected say. `id` is set on the way.
    pub async fn ask(&self, question: SessionQuestion) -> Result<SessionAnswers, Unasked> {
        self.ask_within(question, ANSWER_TIME_MAX).await
    }

    pub async fn ask_within(
        &self,
        question: SessionQuestion,
        limit: Duration,
    ) -> Result<SessionAnswers, Unasked> {
        if !*self.is_connected.borrow() {
            return Err(Unasked::NoLeader);
        }
        let (answers, answered) = oneshot::channel();
        let question = Question { question, answers };
        let full =
            |_| Unasked::Refused("too many requests are queued for the coordinator".to_owned());
        self.questions.try_send(question).map_err(full)?;
        match timeout(limit, answered).await {
            Ok(Ok(SessionAnswers {
                refused: Some(why), ..
            })) => Err(Unasked::Refused(why)),
            Ok(Ok(answers)) => Ok(answers),
            // The line ended meanwhile.
            Ok(Err(_)) => Err(Unasked::NoLeader),
            Err(_) => Err(Unasked::Late),
        }
    }
}

/// Hands the leader's checks of definitions to the router, which can ask the servers.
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
    /// None: the router is too busy, or has stopped.
    pub async fn check(self, check: DefinitionCheck) -> Option<Verdict> {
        let (verdict, answered) = oneshot::channel();
        self.0.try_send((check, verdict)).ok()?;
        answered.await.ok()
    }
}
