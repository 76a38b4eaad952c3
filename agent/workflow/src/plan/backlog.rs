//! Decides whether a replica is too far behind for the copy to go on, from the transactions that it has not applied.

use std::{collections::VecDeque, time::Duration};

use vt_proto::gtid::GtidSet;

/// The copy waits for transactions that are this old. It is shorter than a round of the workers, so replicas have at most
/// two rounds to apply: enough to keep them busy, and less than a second of lag.
const AGE_MAX: Duration = Duration::from_millis(300);
/// The limit for the lag that agents report, which counts if a replica cannot be asked. That comes late and in steps.
const REPORTED_LAG_MS_MAX: u64 = 500;
/// While the copy waits, further positions add nothing.
const POSITIONS_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Positions {
    /// The primary's positions that some replica may lack, each with the time by which all must have it, oldest first.
    open: VecDeque<(Duration, GtidSet)>,
    has_begun: bool,
}

impl Positions {
    pub fn add(&mut self, now: Duration, executed: GtidSet) {
        if self.open.len() == POSITIONS_MAX {
            self.open.pop_back();
        }
        // The first position has transactions of any age, so a replica that lacks it may be far behind.
        let due = if self.has_begun { now + AGE_MAX } else { now };
        self.has_begun = true;
        self.open.push_back((due, executed));
    }

    /// Whether a position is old enough that every replica must have it.
    pub fn are_due(&self, now: Duration) -> bool {
        self.open.front().is_some_and(|it| it.0 <= now)
    }

    /// `applied` has each replica's executed transactions. None: one of them could not be asked.
    pub fn is_behind(
        &mut self,
        now: Duration,
        applied: Option<&[GtidSet]>,
        reported_lag_ms: u64,
    ) -> bool {
        let Some(applied) = applied else {
            self.open.retain(|it| it.0 > now);
            return reported_lag_ms >= REPORTED_LAG_MS_MAX;
        };
        self.open
            .retain(|(_, position)| !applied.iter().all(|it| it.contains(position)));
        self.are_due(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up_to(last: u64) -> GtidSet {
        let text = format!("01010101-0101-0101-0101-010101010101:1-{last}");
        text.parse().unwrap()
    }

    #[test]
    fn the_copy_waits_until_the_slowest_replica_has_the_round_before_the_last() {
        let (mut positions, ms) = (Positions::default(), Duration::from_millis);
        positions.add(ms(0), up_to(5));
        assert!(!positions.is_behind(ms(0), Some(&[up_to(5)]), 0));
        positions.add(ms(0), up_to(10));
        assert!(!positions.are_due(ms(100)));
        positions.add(ms(400), up_to(20));
        assert!(positions.is_behind(ms(400), Some(&[up_to(20), up_to(9)]), 0));
        assert!(!positions.is_behind(ms(450), Some(&[up_to(20), up_to(10)]), 9_000));
        assert!(positions.is_behind(ms(700), Some(&[up_to(20), up_to(19)]), 0));
        assert!(!positions.is_behind(ms(700), Some(&[]), 0));
    }

    #[test]
    fn the_copy_does_not_begin_while_a_replica_is_behind() {
        let (mut positions, ms) = (Positions::default(), Duration::from_millis);
        positions.add(ms(0), up_to(10));
        assert!(positions.is_behind(ms(0), Some(&[up_to(10), up_to(3)]), 0));
        positions.add(ms(50), up_to(12));
        assert!(!positions.is_behind(ms(50), Some(&[up_to(12), up_to(10)]), 0));
    }

    #[test]
    fn the_reported_lag_counts_if_a_replica_cannot_be_asked() {
        let (mut positions, ms) = (Positions::default(), Duration::from_millis);
        positions.add(ms(0), up_to(10));
        assert!(positions.is_behind(ms(400), None, 500));
        assert!(!positions.is_behind(ms(400), None, 499));
    }
}
