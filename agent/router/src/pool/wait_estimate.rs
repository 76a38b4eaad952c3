//! Estimates how long a statement will wait for a connection, from how fast the queue has moved.
//!
//! It never reads a clock and never waits.

use std::time::Duration;

use tokio::time::Instant;

/// How many intervals between served waiters the moving average covers.
const TURNS_AVERAGED: u32 = 16;
/// No wait time is estimated until this many waiters have been served.
const TURNS_MIN: u32 = 8;

/// The speed of a queue, measured while it has waiters.
#[derive(Debug, Default, Clone, Copy)]
pub struct WaitEstimate {
    count: u32,
    last: Option<Instant>,
    /// The average time between two waiters getting a connection.
    pause: Duration,
}

impl WaitEstimate {
    /// Records that a waiter in the queue was offered a connection.
    pub fn note(&mut self, now: Instant) {
        if let Some(last) = self.last.replace(now) {
            self.count = self.count.saturating_add(1);
            let weight = self.count.min(TURNS_AVERAGED);
            self.pause = (self.pause * (weight - 1) + (now - last)) / weight;
        }
    }

    /// The expected wait behind `before` other waiters. `None` if there is too little data yet.
    #[must_use]
    pub fn expected(&self, before: usize, now: Instant) -> Option<Duration> {
        let last = self.last.filter(|_| self.count >= TURNS_MIN)?;
        // If the queue has stalled, use the time since it last moved instead of the average.
        let pause = self.pause.max(now - last);
        Some(pause.saturating_mul(u32::try_from(before).unwrap_or(u32::MAX).saturating_add(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimated_pool_wait_follows_the_average_time_between_served_requests() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut estimate = WaitEstimate::default();
        for number in 0..=u64::from(TURNS_MIN) {
            assert_eq!(estimate.expected(9, at(number * 10)), None, "turn {number}");
            estimate.note(at(number * 10));
        }
        for (before, now_ms, expected_ms) in [(0, 80, 10), (9, 85, 100), (9, 180, 1_000)] {
            let expected = Some(Duration::from_millis(expected_ms));
            assert_eq!(estimate.expected(before, at(now_ms)), expected);
        }
        // The queue slows down, and the average follows.
        for number in 1..=100 {
            estimate.note(at(80 + number * 50));
        }
        let expected = estimate.expected(0, at(80 + 5_000)).unwrap();
        assert!((45..=50).contains(&expected.as_millis()), "{expected:?}");
        assert!(estimate.expected(usize::MAX, at(9_000)).is_some());
    }
}
