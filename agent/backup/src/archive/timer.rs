//! Decides when the archiver seals a segment. It does no I/O.
//!
//! An open primary makes a heartbeat write twice a second. A restore needs the GTIDs of these transactions but not
//! their rows, so they can wait. Otherwise an idle replica set would store an object every second.

use std::time::Duration;

use tokio::time::Instant;
use vt_store::Transaction;

const PROBE_TABLE: &str = "vitrail.write_probes";
/// The longest delay before sealing a transaction that is not a heartbeat write.
const WRITE_WAIT: Duration = Duration::from_secs(1);
/// Heartbeat writes are sealed after a delay as long as the replica set has been idle, within these limits.
const PROBE_WAIT_MIN: Duration = Duration::from_secs(5);
pub const PROBE_WAIT_MAX: Duration = Duration::from_secs(60);
/// Seal once heartbeat writes stop for this long: the primary is closed or lost, and its successor may lack them.
const QUIET: Duration = Duration::from_secs(2);

pub fn is_probe(transaction: &Transaction) -> bool {
    transaction.statement.is_empty() && transaction.tables == [PROBE_TABLE]
}

pub struct Timer {
    sealed: Option<Instant>,
    last_write: Instant,
    last_probe: Instant,
    holds_write: bool,
}

impl Timer {
    pub fn new(now: Instant) -> Self {
        Self {
            sealed: None,
            last_write: now,
            last_probe: now,
            holds_write: false,
        }
    }

    pub fn note_write(&mut self, now: Instant) {
        (self.last_write, self.holds_write) = (now, true);
    }

    pub fn note_probe(&mut self, now: Instant) {
        self.last_probe = now;
    }

    pub fn note_sealed(&mut self, now: Instant) {
        (self.sealed, self.holds_write) = (Some(now), false);
    }

    /// Whether the unsealed segment has a transaction other than a heartbeat write.
    pub fn holds_write(&self) -> bool {
        self.holds_write
    }

    /// The time at which a non-empty segment should be sealed. It may be in the past.
    pub fn due(&self) -> Instant {
        match self.sealed {
            None => self.last_write,
            Some(sealed) if self.holds_write => sealed + WRITE_WAIT,
            Some(sealed) => {
                let idle = sealed.saturating_duration_since(self.last_write);
                let due = sealed + idle.clamp(PROBE_WAIT_MIN, PROBE_WAIT_MAX);
                due.min(self.last_probe + QUIET)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates the timer with a heartbeat write every 500 ms until `probes_end`. Returns the sealing times in ms.
    fn seals(writes: &[u64], probes_end: u64, end: u64) -> Vec<u64> {
        let start = Instant::now();
        let (mut timer, mut is_waiting, mut seals) = (Timer::new(start), false, Vec::new());
        for ms in (0..end).step_by(100) {
            let now = start + Duration::from_millis(ms);
            if ms.is_multiple_of(500) && ms < probes_end {
                timer.note_probe(now);
                is_waiting = true;
            }
            if writes.contains(&ms) {
                timer.note_write(now);
                is_waiting = true;
            }
            if is_waiting && now >= timer.due() {
                timer.note_sealed(now);
                is_waiting = false;
                seals.push(ms);
            }
        }
        seals
    }

    #[test]
    fn an_idle_binlog_archiver_slows_down_to_one_upload_per_minute() {
        let seals = seals(&[], u64::MAX, 201_000);
        let seconds = [0, 5, 10, 20, 40, 80, 140, 200];
        assert_eq!(seals, seconds.map(|it: u64| it * 1000));
    }

    #[test]
    fn a_write_is_archived_within_one_second() {
        let seals = seals(&[100_200, 100_400], u64::MAX, 102_000);
        assert_eq!(seals[5..], [80_000, 100_200, 101_200]);
    }

    #[test]
    fn the_last_health_check_writes_are_archived_two_seconds_after_they_stop() {
        assert_eq!(seals(&[], 90_100, 200_000)[5..], [80_000, 92_000]);
    }

    #[test]
    fn a_transaction_counts_as_a_health_check_only_if_it_changes_just_the_probe_table() {
        for (tables, statement, expected) in [
            (vec![PROBE_TABLE], "", true),
            (vec![PROBE_TABLE, "shop.orders"], "", false),
            (vec!["shop.write_probes"], "", false),
            (vec![PROBE_TABLE], "DELETE FROM orders", false),
            // A compressed transaction lists no tables, and must not be mistaken for a heartbeat write.
            (vec![], "", false),
        ] {
            let transaction = Transaction {
                tables: tables.into_iter().map(str::to_owned).collect(),
                statement: statement.to_owned(),
                ..Transaction::default()
            };
            assert_eq!(is_probe(&transaction), expected, "{transaction:?}");
        }
    }
}
