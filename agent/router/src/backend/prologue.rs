//! A statement of the router that goes to a server in one write with a request, so that its answer costs no round trip.
//! The request runs even if it fails.

use std::cell::RefCell;

use tokio::sync::oneshot;
use vt_interpreter::Row;

use super::Request;
use crate::error::RouterError;

type Outcome = Result<Vec<Row>, RouterError>;
/// Fails if the request was dropped before a server had answered its prologue.
pub type Awaited = oneshot::Receiver<Outcome>;

#[derive(Debug)]
pub struct Prologue {
    pub(super) sql: String,
    answer: RefCell<Option<oneshot::Sender<Outcome>>>,
}

impl Prologue {
    pub(super) fn tell(&self, outcome: Outcome) {
        if let Some(sender) = self.answer.take() {
            // Nobody waits any more if another server has failed.
            sender.send(outcome).ok();
        }
    }
}

impl Request {
    /// Only for a request in an open transaction, which is not sent again once its server has answered anything.
    pub fn put_after(&mut self, sql: String) -> Awaited {
        let (sender, receiver) = oneshot::channel();
        let answer = RefCell::new(Some(sender));
        self.prologue = Some(Box::new(Prologue { sql, answer }));
        receiver
    }
}
