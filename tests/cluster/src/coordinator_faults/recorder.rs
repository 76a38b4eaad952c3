//! Records the history that clients observe, with one clock. It checks nothing.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use vt_sim::check::{
    linearizable::{Answer, Call, History, OperationId},
    revisions::TimedAnswer,
};

/// The history of calls and responses, to which many clients append concurrently.
#[derive(Debug)]
pub struct Recorder {
    began: Instant,
    history: Mutex<History>,
    places: Mutex<Vec<TimedAnswer>>,
}

impl Recorder {
    pub fn begin(began: Instant) -> Self {
        Self {
            began,
            history: Mutex::default(),
            places: Mutex::default(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records a client's call at the current time.
    pub fn call(&self, client: u64, call: Call) -> OperationId {
        let mut history = self.history();
        history.call(client, self.now_us(), call)
    }

    /// Records the response at the current time, with its log index if that is known.
    pub fn answer(&self, id: OperationId, answer: Answer, read_at: Option<u64>) {
        let (is_write, index) = match &answer {
            Answer::Written { revision } => (true, Some(*revision)),
            _ => (false, read_at),
        };
        let mut history = self.history();
        let answered = self.now_us();
        history.answer(id, answered, answer);
        let called = history.operation(id).called;
        drop(history);
        if let Some(index) = index {
            let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
            places.push(TimedAnswer {
                called,
                answered,
                index,
                is_write,
            });
        }
    }

    /// The log indexes that responses reported, with their times.
    pub fn places(&self) -> Vec<TimedAnswer> {
        let places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        places.clone()
    }

    /// A copy of the history so far.
    pub fn so_far(&self) -> History {
        self.history().clone()
    }
}
