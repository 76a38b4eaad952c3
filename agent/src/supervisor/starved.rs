//! Detects that this host is short of CPU time. Then a slow local process is not necessarily dead, and a peer that this
//! host does not hear is not necessarily silent.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

const PERIOD: Duration = Duration::from_millis(100);
/// A sleep that overruns by this much indicates that the CPUs were busy, or that this process was stopped.
const OVERSLEPT: Duration = Duration::from_millis(250);
/// How long the host counts as short of CPU time after the last sign of it.
const LASTS: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
struct Signs {
    woke: Instant,
    seen: Option<Instant>,
}

impl Signs {
    /// The sleep that is under way counts too, because the supervisor may wake up first.
    fn last(&self, now: Instant) -> Option<Instant> {
        let has_overslept = now - self.woke > PERIOD + OVERSLEPT;
        has_overslept.then_some(now).or(self.seen)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Starved(watch::Sender<Signs>);

impl Starved {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(Signs {
            woke: Instant::now(),
            seen: None,
        }))
    }

    /// Sleeps again and again, so that a delay is noticed whatever the supervisor is doing.
    pub(super) async fn keep_time(self) {
        loop {
            self.0.send_modify(|it| it.woke = Instant::now());
            sleep(PERIOD).await;
            self.0.send_modify(|it| it.seen = it.last(Instant::now()));
        }
    }

    pub(super) fn note(&self) {
        self.0.send_modify(|it| it.seen = Some(Instant::now()));
    }

    pub(super) fn is(&self) -> bool {
        let last = self.0.borrow().last(Instant::now());
        last.is_some_and(|at| at.elapsed() < LASTS)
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
        let (woke, seen) = (Instant::now(), None);
        let after = |periods| Signs { woke, seen }.last(woke + PERIOD * periods);
        assert_eq!([after(3), after(4)], [None, Some(woke + PERIOD * 4)]);
    }
}
