//! Detects that data is arriving from the source in the middle of one large event. A row of 60 MB takes many seconds on
//! a slow link, during which no heartbeat arrives and the source log position does not move; but the receiver thread
//! wakes up for each chunk. It then checks and stores the row without sleeping at all.

use std::time::{Duration, Instant};

use super::thread_activity::ThreadActivity;
use crate::mysqld::admin_conn::AdminConn;

const THREAD: &str = "SELECT thread_os_id FROM performance_schema.threads WHERE name IN ('thread/sql/replica_io', 'thread/sql/slave_io')";
/// The fewest wake-ups of the replica's IO thread that count as receiving data. It may wake up once without any.
const WAKES_MIN: u64 = 2;
/// How long work without a wake-up counts as contact, so that a thread in an endless loop cannot prevent a failover.
const BUSY_MAX: Duration = Duration::from_secs(30);

/// The receiver thread's counters at the last check, and when they last showed that it was receiving.
#[derive(Debug, Default)]
pub struct Receiver {
    seen: Option<ThreadActivity>,
    /// The first check since the last wake-ups at which the thread was busy.
    busy_since: Option<Instant>,
    moved: Option<Instant>,
}

impl Receiver {
    /// The time since the IO thread was last seen receiving data. Called only when the source seems to be lost.
    pub async fn moved_ms(&mut self, conn: &mut AdminConn) -> Option<u64> {
        let threads: Vec<Option<u64>> = conn.rows(THREAD).await.ok()?;
        let thread = threads.into_iter().next().flatten()?;
        self.note(ThreadActivity::read(thread)?, Instant::now());
        let moved_ms = self.moved?.elapsed().as_millis();
        Some(u64::try_from(moved_ms).unwrap_or(u64::MAX))
    }

    fn note(&mut self, seen: ThreadActivity, now: Instant) {
        let Some(before) = self.seen.replace(seen).filter(|it| it.id == seen.id) else {
            (self.busy_since, self.moved) = (None, None);
            return;
        };
        if seen.sleeps.saturating_sub(before.sleeps) >= WAKES_MIN {
            (self.busy_since, self.moved) = (None, Some(now));
        } else if seen.is_busy_since(&before)
            && now - *self.busy_since.get_or_insert(now) <= BUSY_MAX
        {
            self.moved = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::thread_activity::tests::reading;

    /// Checks at each second given, and expects the second at which the thread last counted as receiving.
    fn check(checks: &[(u64, ThreadActivity, Option<u64>)]) {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let mut receiver = Receiver::default();
        for &(second, seen, moved) in checks {
            receiver.note(seen, at(second));
            assert_eq!(receiver.moved, moved.map(at), "at {second} s");
        }
    }

    #[test]
    fn repeated_wake_ups_of_the_io_thread_count_as_receiving_data() {
        check(&[
            (0, reading(7, 'S', 10, 0), None),
            (1, reading(7, 'S', 11, 0), None),
            (2, reading(7, 'S', 19, 0), Some(2)),
            (3, reading(7, 'S', 19, 0), Some(2)),
            // A different thread has no earlier count to compare with.
            (4, reading(8, 'S', 90, 0), None),
        ]);
    }

    #[test]
    fn an_io_thread_that_works_without_sleeping_counts_as_receiving_for_half_a_minute() {
        check(&[
            (0, reading(7, 'R', 10, 0), None),
            (1, reading(7, 'R', 10, 0), Some(1)),
            (31, reading(7, 'R', 10, 900), Some(31)),
            (32, reading(7, 'R', 10, 950), Some(31)),
            (33, reading(7, 'R', 20, 990), Some(33)),
            (34, reading(7, 'R', 20, 990), Some(34)),
        ]);
    }
}
