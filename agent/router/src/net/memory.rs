//! The memory budget for client commands in progress, shared by all sessions of a router.
//!
//! Responses are not counted: they pass through buffers that do not grow.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes per session that are not charged, so that most commands never touch the budget.
pub const FREE: usize = 64 << 10;

#[derive(Debug)]
pub struct Budget {
    limit: usize,
    /// The bytes that all sessions together have charged to the budget.
    used: AtomicUsize,
}

/// One session's part of the budget, which is released on drop.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    held: usize,
}

impl Budget {
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
        })
    }

    #[must_use]
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Creates a session's share of the memory budget, with no bytes charged yet.
    #[must_use]
    pub fn share(self: &Arc<Self>) -> Share {
        Share {
            budget: Arc::clone(self),
            held: 0,
        }
    }

    fn take(&self, bytes: usize) -> bool {
        let taken = |used: usize| used.checked_add(bytes).filter(|used| *used <= self.limit);
        self.used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, taken)
            .is_ok()
    }
}

impl Share {
    /// The limit of the whole budget.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.budget.limit
    }

    /// Resizes the share for a session that uses `bytes`. Returns false, unchanged, if the budget has too little left.
    #[must_use]
    pub fn hold(&mut self, bytes: usize) -> bool {
        let wanted = bytes.saturating_sub(FREE);
        if wanted > self.held && !self.budget.take(wanted - self.held) {
            return false;
        }
        if wanted < self.held {
            self.give_back(self.held - wanted);
        }
        self.held = wanted;
        true
    }

    fn give_back(&self, bytes: usize) {
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.give_back(self.held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_released_by_one_session_is_available_to_another() {
        let budget = Budget::new(100);
        let (mut first, mut second) = (budget.share(), budget.share());
        assert!(first.hold(FREE) && second.hold(FREE + 60));
        assert!(!first.hold(FREE + 41));
        assert!(first.hold(FREE + 40));
        assert!(second.hold(FREE + 10));
        assert!(first.hold(FREE + 90));
        assert!(!second.hold(usize::MAX));
        drop(first);
        assert!(second.hold(FREE + 100));
        assert!(second.hold(0));
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }
}
