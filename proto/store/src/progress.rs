//! The progress of a long operation. The caller polls it, and the operation never waits for the caller.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProgressReport {
    pub name: &'static str,
    pub done: u64,
    /// The total amount of work, or zero if it is unknown.
    pub total: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<ProgressReport>>);

impl Progress {
    pub fn now(&self) -> ProgressReport {
        *self.step()
    }

    pub fn begin(&self, name: &'static str, total: u64) {
        *self.step() = ProgressReport {
            name,
            done: 0,
            total,
        };
    }

    pub fn advance(&self, by: u64) {
        self.step().done += by;
    }

    fn step(&self) -> MutexGuard<'_, ProgressReport> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This host's clock, in milliseconds since 1970.
pub fn now_ms() -> u64 {
    u64::try_from(chrono::Utc::now().timestamp_millis()).unwrap_or_default()
}
