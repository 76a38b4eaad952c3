//! Detects that data is arriving from the source in the middle of one large event. A row of 60 MB takes many seconds on
//! a slow link, during which no heartbeat arrives and the source log position does not move; but the receiver thread
//! wakes up for each chunk.

use std::{fs, time::Instant};

use crate::mysqld::admin_conn::AdminConn;

const THREAD: &str = "SELECT thread_os_id FROM performance_schema.threads WHERE name IN ('thread/sql/replica_io', 'thread/sql/slave_io')";
/// The fewest wake-ups of the replica's IO thread that count as receiving data. It may wake up once without any.
const WAKES_MIN: u64 = 2;

/// The receiver thread's id and sleep count at the last check, and when that count last grew.
#[derive(Debug, Default)]
pub struct Receiver {
    seen: Option<(u64, u64)>,
    moved: Option<Instant>,
}

impl Receiver {
    /// The time since the IO thread was last seen receiving data. Called only when the source seems to be lost.
    pub async fn moved_ms(&mut self, conn: &mut AdminConn) -> Option<u64> {
        let threads: Vec<Option<u64>> = conn.rows(THREAD).await.ok()?;
        let thread = threads.into_iter().next().flatten()?;
        let now = (
            thread,
            sleeps(&fs::read_to_string(format!("/proc/{thread}/status")).ok()?)?,
        );
        self.note(now, Instant::now());
        let moved_ms = self.moved?.elapsed().as_millis();
        Some(u64::try_from(moved_ms).unwrap_or(u64::MAX))
    }

    fn note(&mut self, (thread, sleeps): (u64, u64), now: Instant) {
        let before = self.seen.replace((thread, sleeps));
        match before.filter(|(known, _)| *known == thread) {
            Some((_, before)) if sleeps.saturating_sub(before) >= WAKES_MIN => {
                self.moved = Some(now);
            }
            Some(_) => {}
            None => self.moved = None,
        }
    }
}

/// Parses the number of voluntary context switches from a thread's status in /proc.
fn sleeps(status: &str) -> Option<u64> {
    let line = |line: &str| {
        line.strip_prefix("voluntary_ctxt_switches:")?
            .trim()
            .parse()
            .ok()
    };
    status.lines().find_map(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_wake_ups_of_the_io_thread_count_as_receiving_data() {
        let status =
            "Name:\treplica_io\nvoluntary_ctxt_switches:\t17\nnonvoluntary_ctxt_switches:\t3\n";
        assert_eq!(sleeps(status), Some(17));
        assert_eq!(sleeps("Name: x"), None);
        let mut receiver = Receiver::default();
        for (seen, has_moved) in [
            ((7, 10), false),
            ((7, 11), false),
            ((7, 19), true),
            ((7, 19), true),
            // A different thread has no earlier count to compare with.
            ((8, 90), false),
        ] {
            receiver.note(seen, Instant::now());
            assert_eq!(receiver.moved.is_some(), has_moved, "{seen:?}");
        }
    }
}
