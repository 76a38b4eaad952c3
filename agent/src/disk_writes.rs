//! Small writes to the agent's own directory, whose disk may stall. The agent keeps running, and at most one write
//! hangs at a time.

use std::{io, sync::Arc, time::Duration};

use tokio::{sync::Mutex, time::timeout};

/// The timeout for a small disk write. A working disk needs milliseconds, or a few seconds when it is busy.
const LIMIT: Duration = Duration::from_secs(10);

/// Runs the writes to one location, one at a time.
#[derive(Clone, Debug, Default)]
pub struct DiskWrites {
    under_way: Arc<Mutex<()>>,
}

impl DiskWrites {
    /// Runs a write on its own thread. One that times out is reported as failed, and may still take effect later, but
    /// never after a write that was started after it.
    pub async fn run<T: Send + 'static>(
        &self,
        write: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.run_within(LIMIT, write).await
    }

    async fn run_within<T: Send + 'static>(
        &self,
        limit: Duration,
        write: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let late = |text: &'static str| io::Error::new(io::ErrorKind::TimedOut, text);
        let Ok(turn) = self.under_way.clone().try_lock_owned() else {
            return Err(late(
                "an earlier write has not finished: the disk of the agent's directory is stalled",
            ));
        };
        let writing = tokio::task::spawn_blocking(move || {
            let written = write();
            drop(turn);
            written
        });
        match timeout(limit, writing).await {
            Ok(written) => written.map_err(io::Error::other)?,
            Err(_) => Err(late(
                "a write timed out: the disk of the agent's directory is stalled",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_hanging_write_makes_later_writes_fail_until_it_ends() {
        let writes = DiskWrites::default();
        let (release, released) = mpsc::channel::<()>();
        let (ended, mut end) = tokio::sync::mpsc::channel(1);
        let hangs = writes
            .run_within(Duration::from_millis(1), move || {
                let _ = released.recv();
                let _ = ended.blocking_send(());
                Ok(())
            })
            .await;
        assert_eq!(hangs.unwrap_err().kind(), io::ErrorKind::TimedOut);
        let second = writes.run(|| Ok(())).await;
        assert!(second.unwrap_err().to_string().contains("an earlier write"));
        drop(release);
        end.recv().await.unwrap();
        // The hanging write releases the lock right after it sends its message.
        drop(writes.under_way.lock().await);
        assert_eq!(writes.run(|| Ok(7)).await.unwrap(), 7);
    }
}
