//! Limits the number, size and waiting time of the statements that are held during a change of primary.
//!
//! It only counts them: each statement waits in its own session.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::error::RouterError;
use crate::observe::metrics::Metrics;

/// How long a statement may wait, unless configured: longer than any failover that goes well,
/// shorter than the time-outs of most applications.
pub const HOLD_TIME_DEFAULT: Duration = Duration::from_secs(10);
/// The default limit on held statements. Their sessions exist anyway, so the byte limit is what bounds memory.
pub const HELD_STATEMENTS_DEFAULT: usize = 10_000;
/// The default limit on the total size of held statements.
pub const HELD_BYTES_DEFAULT: usize = 64 << 20;

/// The interval between writes to a primary that will soon switch over. It lets the successor catch up, and is shorter
/// than the pause that the switchover itself causes.
const PACE: Duration = Duration::from_millis(4);

/// Limits on held statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HoldLimits {
    pub time: Duration,
    pub statements: usize,
    pub bytes: usize,
}

impl Default for HoldLimits {
    fn default() -> Self {
        Self {
            time: HOLD_TIME_DEFAULT,
            statements: HELD_STATEMENTS_DEFAULT,
            bytes: HELD_BYTES_DEFAULT,
        }
    }
}

/// Counts the held statements of all the router's threads.
#[derive(Debug)]
pub struct Hold {
    limits: HoldLimits,
    statements: AtomicUsize,
    bytes: AtomicUsize,
    /// When the next throttled write may run. The first waiter holds the lock, and the others queue in order.
    next: Mutex<Instant>,
    metrics: Metrics,
}

impl Hold {
    #[must_use]
    pub fn new(limits: HoldLimits, metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            limits,
            statements: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            next: Mutex::new(Instant::now()),
            metrics,
        })
    }

    /// Reserves room to hold a statement of `length` bytes. Dropping the result releases it.
    pub fn enter(
        self: &Arc<Self>,
        replica_set: &str,
        length: usize,
    ) -> Result<HoldPlace, RouterError> {
        let statements = self.statements.fetch_add(1, Ordering::Relaxed) + 1;
        let bytes = self.bytes.fetch_add(length, Ordering::Relaxed) + length;
        self.metrics.held.inc();
        let place = HoldPlace {
            hold: Arc::clone(self),
            length,
            deadline: Instant::now() + self.limits.time,
        };
        if statements > self.limits.statements || bytes > self.limits.bytes {
            return Err(RouterError::HoldFull {
                replica_set: replica_set.to_owned(),
                held: statements - 1,
            });
        }
        Ok(place)
    }

    /// Waits for this statement's turn among the router's throttled writes. A cancelled wait uses no turn.
    pub async fn turn(&self) {
        let mut next = self.next.lock().await;
        sleep_until(*next).await;
        *next = Instant::now() + PACE;
    }
}

/// A permit for one statement to be held.
#[derive(Debug)]
pub struct HoldPlace {
    hold: Arc<Hold>,
    length: usize,
    deadline: Instant,
}

impl HoldPlace {
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    #[must_use]
    pub fn time_limit(&self) -> Duration {
        self.hold.limits.time
    }
}

impl Drop for HoldPlace {
    fn drop(&mut self) {
        self.hold.statements.fetch_sub(1, Ordering::Relaxed);
        self.hold.bytes.fetch_sub(self.length, Ordering::Relaxed);
        self.hold.metrics.held.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn buffered_statements_are_limited_in_count_and_bytes_and_free_their_quota_on_drop() {
        let limits = HoldLimits {
            statements: 2,
            bytes: 100,
            ..HoldLimits::default()
        };
        let hold = Hold::new(limits, Metrics::default());
        let first = hold.enter("rs0", 60).unwrap();
        assert!(matches!(
            hold.enter("rs0", 41),
            Err(RouterError::HoldFull { held: 1, .. })
        ));
        let second = hold.enter("rs0", 40).unwrap();
        assert!(hold.enter("rs0", 0).is_err());
        drop(second);
        drop(first);
        assert!(hold.enter("rs0", 100).is_ok());
    }

    #[tokio::test]
    async fn throttled_statements_run_one_by_one_in_arrival_order() {
        let hold = Hold::new(HoldLimits::default(), Metrics::default());
        let started = Instant::now();
        let passed = std::cell::RefCell::new(Vec::new());
        let turn = async |name: u32| {
            hold.turn().await;
            passed.borrow_mut().push((name, started.elapsed()));
        };
        let gives_up = tokio::time::timeout(Duration::ZERO, async {
            turn(1).await;
            turn(2).await;
        });
        let (gave_up, _, _) = tokio::join!(gives_up, turn(3), turn(4));
        assert!(gave_up.is_err());
        let passed = passed.into_inner();
        assert_eq!(
            passed.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
            [1, 3, 4]
        );
        assert!(passed.windows(2).all(|pair| pair[1].1 >= pair[0].1 + PACE));
    }
}
