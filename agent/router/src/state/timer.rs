//! Statement timeouts, which cover all parts of a sharded statement, and the interrupt that KILL QUERY also uses.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::State;
use crate::error::RouterError;
use crate::observe::processlist::Process;

/// A statement timeout: interrupts the session when it expires, unless it is dropped first.
#[derive(Debug)]
pub struct Timer {
    task: JoinHandle<()>,
    process: Arc<Process>,
    started: Instant,
    limit: (u64, &'static str),
}

impl Timer {
    /// `limit` is in milliseconds, with the name of its setting for the error.
    #[must_use]
    pub fn start(process: &Arc<Process>, limit: (u64, &'static str)) -> Self {
        Self::since(Instant::now(), process, limit)
    }

    fn since(started: Instant, process: &Arc<Process>, limit: (u64, &'static str)) -> Self {
        let interrupted = Arc::clone(process);
        let task = tokio::task::spawn_local(async move {
            sleep(Duration::from_millis(limit.0).saturating_sub(started.elapsed())).await;
            let (limit_ms, setting) = limit;
            interrupted.stop(RouterError::StatementTooLong { limit_ms, setting });
        });
        let process = Arc::clone(process);
        Self {
            task,
            process,
            started,
            limit,
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.task.abort();
        self.process.forget_stop_reason();
    }
}

impl State {
    /// Fails if the statement was interrupted. Call before each shard query: a short one ends before KILL reaches it.
    pub fn check_interrupt(&self) -> Result<(), RouterError> {
        match self.process.order() {
            Some(_) => Err(RouterError::Interrupted),
            None => Ok(()),
        }
    }

    /// Cancels the timer and any pending interrupt, so that they cannot hit the statement's commit or rollback.
    pub fn stop_interrupts(&self) {
        if let Some(timer) = &self.timer {
            timer.task.abort();
        }
        self.work.spare_statement();
        self.process.go_on();
    }

    /// Undoes that for a statement that runs again, with the time that it has left.
    pub fn resume_timer(&mut self) {
        let stopped = self.timer.take().map(|it| (it.started, it.limit));
        self.timer = stopped.map(|it| Box::new(Timer::since(it.0, &self.process, it.1)));
    }
}
