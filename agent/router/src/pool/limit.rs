//! How many connections may be open to one server, and the queue of those who wait for one.
//!
//! It never connects and never waits.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use super::wait_estimate::WaitEstimate;
use crate::overload::usage::Usage;

/// The most connections that a thread opens to one server at a time. A new primary would get all of them at once.
const OPENING_MAX: usize = 8;
/// A smaller pool has no connections to keep in reserve.
const RESERVING_MIN: usize = 16;
/// How long a pool stays smaller after its server has refused a connection with error 1040.
const FULL_PAUSE: Duration = Duration::from_secs(2);

/// Counts the open connections to one server, over all keys, and queues the sessions that wait for one.
///
/// Waiters go first: a free connection is reserved for the head of the queue, and newcomers queue behind it. Otherwise
/// sessions that ask again at once would always take it before the waiter wakes.
#[derive(Debug)]
pub struct Limit {
    open: Cell<usize>,
    /// How many of the open connections are idle.
    idle: Cell<usize>,
    /// Below `configured` while the server is full.
    maximum: Cell<usize>,
    configured: usize,
    was_full: Cell<Option<Instant>>,
    /// Sorted by whether they are heavy, and then by their place in the line.
    waiters: RefCell<BTreeMap<(bool, i64), oneshot::Sender<()>>>,
    next_waiter: Cell<i64>,
    /// Waiters that have been woken but have not run yet.
    promised: Cell<usize>,
    /// How fast the queue moves. It is reset when the queue is empty.
    estimate: Cell<WaitEstimate>,
    gauge: Gauge,
    pub opening: Semaphore,
    /// Who has the connections. Only the main pool's limits for whole servers keep track of that.
    pub usage: Option<Usage>,
}

/// Where a waiter joins the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Line {
    /// It was woken before but got no connection, or it holds locks elsewhere.
    Front,
    Back,
    /// Its class has many connections already, so it is not offered those in reserve.
    Heavy {
        is_again: bool,
    },
}

/// A position in the queue for a connection. Dropping it leaves the queue; if it had been woken but had not run yet,
/// the next waiter is woken instead.
#[derive(Debug)]
pub struct Waiter {
    limit: Rc<Limit>,
    key: (bool, i64),
    told: oneshot::Receiver<()>,
    has_come: bool,
}

impl Waiter {
    pub async fn turn(&mut self) {
        // The sender stays in the queue until it sends, so this cannot fail.
        let _ = (&mut self.told).await;
        self.has_come = true;
        self.limit.promised.update(|promised| promised - 1);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if self.has_come {
            return;
        }
        if self.told.try_recv().is_ok() {
            self.limit.promised.update(|promised| promised - 1);
            self.limit.wake_one();
        } else {
            self.limit.waiters.borrow_mut().remove(&self.key);
        }
    }
}

impl Limit {
    #[must_use]
    pub fn new(maximum: usize, gauge: Gauge) -> Rc<Self> {
        Self::with_usage(maximum, gauge, None)
    }

    #[must_use]
    pub fn with_usage(maximum: usize, gauge: Gauge, usage: Option<Usage>) -> Rc<Self> {
        Rc::new(Self {
            open: Cell::new(0),
            idle: Cell::new(0),
            maximum: Cell::new(maximum),
            configured: maximum,
            was_full: Cell::new(None),
            waiters: RefCell::default(),
            next_waiter: Cell::new(1),
            promised: Cell::new(0),
            estimate: Cell::default(),
            gauge,
            opening: Semaphore::new(OPENING_MAX),
            usage,
        })
    }

    /// Reserves a slot for one more connection, if the limit allows.
    #[must_use]
    pub fn reserve(self: &Rc<Self>) -> Option<Slot> {
        if self.is_used_up() {
            return None;
        }
        self.open.set(self.open.get() + 1);
        self.gauge.inc();
        Some(Slot {
            limit: Rc::clone(self),
        })
    }

    #[must_use]
    pub fn maximum(&self) -> usize {
        self.maximum.get()
    }

    /// Whether no more connections may be opened.
    #[must_use]
    pub fn is_used_up(&self) -> bool {
        self.open.get() >= self.maximum()
    }

    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        self.open.get() > self.maximum()
    }

    #[must_use]
    pub fn has_open(&self) -> bool {
        self.open.get() > 0
    }

    pub(super) fn count_idle(&self, change: isize) {
        self.idle.update(|idle| idle.saturating_add_signed(change));
    }

    /// The number of connections in use, plus the number of waiters.
    #[must_use]
    pub fn load(&self) -> usize {
        let in_use = self.open.get().saturating_sub(self.idle.get());
        in_use + self.waiters.borrow().len()
    }

    /// The connections and slots that are free, and not promised to waiters.
    #[inline]
    fn free(&self) -> usize {
        let free = self.maximum().saturating_sub(self.open.get()) + self.idle.get();
        free.saturating_sub(self.promised.get())
    }

    /// Whether a newcomer may take a connection or slot. False if all free ones are reserved for waiters.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        self.free() > 0
    }

    /// Whether more than a quarter of the pool is free.
    #[inline]
    #[must_use]
    pub fn has_plenty(&self) -> bool {
        self.free() > self.maximum() / 4
    }

    /// The last eighth of the pool is kept for the classes that have less than a quarter of it.
    #[must_use]
    pub fn has_more_than_reserve(&self) -> bool {
        self.maximum() < RESERVING_MIN || self.free() > self.maximum() / 8
    }

    /// The number of waiters, and the expected wait for one more.
    #[must_use]
    pub fn queue(&self, now: Instant) -> (usize, Option<Duration>) {
        let waiting = self.waiters.borrow().len();
        (waiting, self.estimate.get().expected(waiting, now))
    }

    /// Like `queue`, for a waiter that goes before the heavy ones.
    #[must_use]
    pub fn light_queue(&self, now: Instant) -> (usize, Option<Duration>) {
        let waiters = self.waiters.borrow();
        let waiting = match waiters.last_key_value() {
            Some(((true, _), _)) => waiters.range(..(true, i64::MIN)).count(),
            _ => waiters.len(),
        };
        (waiting, self.estimate.get().expected(waiting, now))
    }

    pub fn wait(self: &Rc<Self>, line: Line) -> Waiter {
        let (tell, told) = oneshot::channel();
        let number = self.next_waiter.replace(self.next_waiter.get() + 1);
        let key = match line {
            Line::Front => (false, -number),
            Line::Back => (false, number),
            Line::Heavy { is_again } => (true, if is_again { -number } else { number }),
        };
        self.waiters.borrow_mut().insert(key, tell);
        Waiter {
            limit: Rc::clone(self),
            key,
            told,
            has_come: false,
        }
    }

    /// Wakes the longest waiter that may have a free connection. Returns whether there was one.
    pub fn wake_one(&self) -> bool {
        let mut waiters = self.waiters.borrow_mut();
        let Some(first) = waiters.first_entry() else {
            self.estimate.set(WaitEstimate::default());
            return false;
        };
        if first.key().0 && !self.has_more_than_reserve() {
            return false;
        }
        self.estimate.update(|mut estimate| {
            estimate.note(Instant::now());
            estimate
        });
        self.tell(first.remove());
        true
    }

    /// Has so many of the heavy waiters look again: their class may have become light, or may have to wait elsewhere.
    pub fn wake_heavy(&self, count: usize) {
        let mut waiters = self.waiters.borrow_mut();
        let heavy = waiters.extract_if((true, i64::MIN).., |_, _| true);
        heavy.take(count).for_each(|(_, tell)| self.tell(tell));
    }

    fn tell(&self, waiter: oneshot::Sender<()>) {
        if waiter.send(()).is_ok() {
            self.promised.update(|promised| promised + 1);
        }
    }

    /// After error 1040: halves the pool, so that statements wait for its connections, and other routers get some.
    pub fn note_full(&self, now: Instant) {
        let is_new = self.was_full.replace(Some(now)).is_none();
        let open = self.open.get();
        let kept = if is_new { open.div_ceil(2) } else { open };
        self.maximum.update(|it| it.min(kept));
    }

    #[must_use]
    pub fn was_full(&self) -> bool {
        self.was_full.get().is_some()
    }

    /// Lets a pool that was made smaller grow by one connection. One that has none left tries again at once.
    pub fn recover(&self, now: Instant) {
        let Some(was_full) = self.was_full.get() else {
            return;
        };
        if self.maximum() >= self.configured {
            self.was_full.set(None);
        } else if self.maximum() == 0 || now - was_full >= FULL_PAUSE {
            self.maximum.update(|it| it + 1);
            self.wake_one();
        }
    }
}

/// Counts one open connection against the limit, until it is dropped.
#[derive(Debug)]
pub struct Slot {
    limit: Rc<Limit>,
}

impl Slot {
    #[must_use]
    pub fn limit(&self) -> &Rc<Limit> {
        &self.limit
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limit.open.set(self.limit.open.get() - 1);
        self.limit.gauge.dec();
        self.limit.wake_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_queued_request_gets_a_pool_slot_before_a_new_request() {
        let limit = Limit::new(1, Gauge::default());
        assert!(limit.may_pass());
        let slot = limit.reserve().unwrap();
        assert!(!limit.may_pass());
        let (mut first, mut second) = (limit.wait(Line::Back), limit.wait(Line::Back));
        drop(slot);
        assert!(!limit.may_pass(), "the place is promised");
        first.turn().await;
        let slot = limit.reserve().unwrap();
        drop(first);
        drop(slot);
        second.turn().await;
        assert!(limit.may_pass());
    }

    #[tokio::test]
    async fn a_cancelled_request_passes_its_pool_slot_to_the_next_in_the_queue() {
        let limit = Limit::new(1, Gauge::default());
        let slot = limit.reserve().unwrap();
        let (told, gone, mut last) = (
            limit.wait(Line::Back),
            limit.wait(Line::Back),
            limit.wait(Line::Back),
        );
        drop(slot);
        drop(gone);
        drop(told);
        last.turn().await;
        assert!(limit.may_pass());
        assert!(limit.load() == 0);
    }

    #[tokio::test]
    async fn a_request_requeued_at_the_front_gets_a_pool_slot_first() {
        let limit = Limit::new(1, Gauge::default());
        let slot = limit.reserve().unwrap();
        let later = limit.wait(Line::Back);
        let mut again = limit.wait(Line::Front);
        drop(slot);
        again.turn().await;
        assert_eq!(limit.load(), 1);
        drop(later);
    }

    #[tokio::test]
    async fn a_heavy_request_is_not_offered_the_last_eighth_of_the_pool() {
        let limit = Limit::new(16, Gauge::default());
        let mut slots = Vec::from_iter((0..15).filter_map(|_| limit.reserve()));
        let mut heavy = limit.wait(Line::Heavy { is_again: false });
        slots.pop();
        assert!(limit.may_pass() && !limit.has_more_than_reserve());
        assert_eq!(limit.queue(Instant::now()).0, 1);
        slots.pop();
        heavy.turn().await;
        assert!(limit.has_more_than_reserve());
    }

    #[test]
    fn a_pool_shrinks_when_its_server_is_full_and_then_grows_again() {
        let (limit, now) = (Limit::new(64, Gauge::default()), Instant::now());
        let _slots = Vec::from_iter((0..20).filter_map(|_| limit.reserve()));
        limit.note_full(now);
        limit.note_full(now);
        assert_eq!(limit.maximum(), 10);
        assert!(limit.is_exceeded());
        limit.recover(now);
        assert_eq!(limit.maximum(), 10);
        (0..100).for_each(|_| limit.recover(now + FULL_PAUSE));
        assert_eq!(limit.maximum(), 64);
    }
}
