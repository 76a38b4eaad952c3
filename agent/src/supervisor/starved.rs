//! Detects that this host is short of CPU time. Then a slow local process is not necessarily dead, and a peer that this
//! host does not hear is not necessarily silent.

use std::time::{Duration, Instant};

/// A sleep that overruns by this much indicates that the CPUs were busy.
const OVERSLEPT: Duration = Duration::from_millis(250);
/// How long the host counts as short of CPU time after the last sign of it.
const LASTS: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Starved {
    seen: Option<Instant>,
}

impl Starved {
    /// Records how long a sleep took. A large overrun marks the host as short of CPU time.
    pub(super) fn slept(&mut self, wanted: Duration, took: Duration) {
        if took > wanted + OVERSLEPT {
            self.note();
        }
    }

    pub(super) fn note(&mut self) {
        self.seen = Some(Instant::now());
    }

    pub(super) fn is(&self) -> bool {
        self.seen.is_some_and(|at| at.elapsed() < LASTS)
    }
}

pub(super) fn wants_processor(pid: u32) -> bool {
    crate::mysqld::load::runnable_threads(pid) > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_that_takes_far_too_long_marks_the_host_as_cpu_starved() {
        let mut starved = Starved::default();
        let period = Duration::from_millis(100);
        starved.slept(period, period * 3);
        assert!(!starved.is());
        starved.slept(period, period * 4);
        assert!(starved.is());
    }
}
