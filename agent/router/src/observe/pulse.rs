//! Shows that each thread of the router still runs its tasks, for systemd's watchdog.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::watch;

/// A thread is stuck if it has not answered for this long. systemd restarts the agent 20 s later.
const RECENT: Duration = Duration::from_secs(5);

/// Liveness checks that the threads answer on request. A timer per thread would slow down every statement.
#[derive(Clone, Debug, Default)]
pub struct Pulses {
    question: watch::Sender<()>,
    /// When each thread last answered.
    answered: Arc<Mutex<Vec<Instant>>>,
}

impl Pulses {
    /// Answers the liveness checks on one thread, for as long as that thread runs.
    pub async fn beat(self) {
        let own = {
            let mut all = self.lock();
            all.push(Instant::now());
            all.len() - 1
        };
        let mut question = self.question.subscribe();
        while question.changed().await.is_ok() {
            self.lock()[own] = Instant::now();
        }
    }

    /// Whether all threads have answered recently. It also starts the next check, so call it every second.
    #[must_use]
    pub fn are_recent(&self) -> bool {
        self.question.send_replace(());
        self.lock().iter().all(|it| it.elapsed() < RECENT)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
