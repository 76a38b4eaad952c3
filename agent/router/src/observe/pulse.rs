//! Shows that each thread of the router still runs its tasks, for systemd's watchdog.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::sync::watch;

/// With the watchdog's 20 s, a thread that is stuck for 25 s restarts the agent.
const RECENT: Duration = Duration::from_secs(5);

/// The threads answer a question. A timer of their own would cost them instructions at every statement.
#[derive(Clone, Debug, Default)]
pub struct Pulses {
    question: watch::Sender<()>,
    /// When each thread last answered.
    answered: Arc<Mutex<Vec<Instant>>>,
}

impl Pulses {
    /// Runs on one thread for as long as that does.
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

    /// Whether all threads have answered lately. It asks them again, so call it every second.
    #[must_use]
    pub fn are_recent(&self) -> bool {
        self.question.send_replace(());
        self.lock().iter().all(|it| it.elapsed() < RECENT)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.answered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
