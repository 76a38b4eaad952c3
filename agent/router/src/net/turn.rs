//! Paces logins, so that a storm of new clients waits in the listen queue and the sessions that are logged in keep
//! their latency.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::ready;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::event_loop::after_sessions;

/// The most logins that one thread works on at a time.
const LOGINS_MAX: usize = 8;
/// A login that takes longer is waiting for its client, and must not keep others out.
const TURN_TIME_MAX: Duration = Duration::from_millis(20);

/// The turns of one thread.
pub struct Turns(Arc<Semaphore>);

pub struct Turn(Option<OwnedSemaphorePermit>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(LOGINS_MAX)))
    }
}

impl Turns {
    pub async fn next(&self) -> Turn {
        Turn(Arc::clone(&self.0).acquire_owned().await.ok())
    }
}

impl Turn {
    /// Runs a step of the login, and gives the turn up if that takes long.
    pub async fn during<T>(&mut self, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        let mut step = poll_fn(|context| {
            ready!(after_sessions(context));
            step.as_mut().poll(context)
        });
        if let Ok(outcome) = timeout(TURN_TIME_MAX, &mut step).await {
            return outcome;
        }
        self.0.take();
        step.await
    }
}
