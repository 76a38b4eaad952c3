//! Shows that each thread of the router still runs its tasks, for systemd's watchdog.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

const PERIOD: Duration = Duration::from_secs(1);
/// With the watchdog's 20 s, a thread that is stuck for 25 s restarts the agent.
const RECENT: Duration = Duration::from_secs(5);

/// When each thread was last seen running.
#[derive(Clone, Debug, Default)]
pub struct Pulses(Arc<Mutex<Vec<Instant>>>);

impl Pulses {
    /// Runs on one thread for as long as that does.
    pub async fn beat(self) {
        let own = {
            let mut all = self.lock();
            all.push(Instant::now());
            all.len() - 1
        };
        loop {
            tokio::time::sleep(PERIOD).await;
            self.lock()[own] = Instant::now();
        }
    }

    #[must_use]
    pub fn are_recent(&self) -> bool {
        self.lock().iter().all(|it| it.elapsed() < RECENT)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
