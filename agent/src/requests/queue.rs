//! Runs the requests of one handler one after the other, and refuses them when too many wait.

use tokio::sync::{Mutex, Semaphore};

pub struct Queue {
    /// One permit for the running request, and one for each that may wait.
    places: Semaphore,
    running: Mutex<()>,
    refusal: &'static str,
}

impl Queue {
    pub fn new(places: usize, refusal: &'static str) -> Self {
        Self {
            places: Semaphore::new(places),
            running: Mutex::new(()),
            refusal,
        }
    }

    /// A queue in which two requests may wait, which is enough because an operator sends them one at a time.
    pub fn for_operator() -> Self {
        Self::new(3, "earlier requests are still waiting for the disk")
    }

    pub async fn run<T, E: ToString>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, String> {
        let _place = self.places.try_acquire().map_err(|_| self.refusal)?;
        let _running = self.running.lock().await;
        work.await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn requests_run_one_at_a_time_and_are_refused_when_the_queue_is_full() {
        let queue = Queue::new(2, "full");
        let quick = || queue.run(ready(Ok::<_, String>(7)));
        let mut hanging = Box::pin(queue.run(pending::<Result<u8, String>>()));
        let mut second = Box::pin(quick());
        assert_eq!(hanging.as_mut().now_or_never(), None);
        assert_eq!(second.as_mut().now_or_never(), None);
        assert_eq!(quick().await, Err("full".to_owned()));
        drop(hanging);
        assert_eq!(second.await, Ok(7));
    }
}
