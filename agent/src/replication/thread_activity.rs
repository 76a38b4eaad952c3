//! Tells from the kernel's counters whether a thread of mysqld is waiting for the network or is working. Replication
//! has no heartbeats while either end works on one event, which can take seconds for a large row or on a busy host.

use std::fs;

/// The least CPU time between two polls that counts as work on a large event. Heartbeats need far less.
const BUSY_MIN_NS: u64 = 5_000_000;

/// One reading of a thread's counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThreadActivity {
    pub id: u64,
    /// How often the thread has gone to sleep.
    pub sleeps: u64,
    pub cpu_ns: u64,
    /// The thread is running, or is waiting for a CPU.
    pub is_runnable: bool,
}

impl ThreadActivity {
    /// Reads the counters of the thread with this id of the operating system. `None` if it has ended.
    pub fn read(id: u64) -> Option<Self> {
        let read = |file: &str| fs::read_to_string(format!("/proc/{id}/task/{id}/{file}")).ok();
        // A kernel can be built without `schedstat`.
        Self::parse(id, &read("status")?, &read("schedstat").unwrap_or_default())
    }

    fn parse(id: u64, status: &str, schedstat: &str) -> Option<Self> {
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name));
            value.map(str::trim)
        };
        let cpu_ns = schedstat.split(' ').next().and_then(|it| it.parse().ok());
        Some(Self {
            id,
            sleeps: field("voluntary_ctxt_switches:")?.parse().ok()?,
            cpu_ns: cpu_ns.unwrap_or(0),
            is_runnable: field("State:")?.starts_with('R'),
        })
    }

    /// Whether the thread has been working, or waiting for a CPU to do so, since an earlier reading.
    pub fn is_busy_since(&self, before: &Self) -> bool {
        let has_never_slept =
            before.is_runnable && self.is_runnable && self.sleeps == before.sleeps;
        let has_worked = self.cpu_ns.saturating_sub(before.cpu_ns) >= BUSY_MIN_NS;
        self.id == before.id && (has_never_slept || has_worked)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A reading with the thread's state as /proc shows it: `R`, `S`, `D` or `T`.
    pub fn reading(id: u64, state: char, sleeps: u64, cpu_ms: u64) -> ThreadActivity {
        let status = format!(
            "Name:\trpl_rca_io\nState:\t{state} (any)\nvoluntary_ctxt_switches:\t{sleeps}\nnonvoluntary_ctxt_switches:\t3\n"
        );
        ThreadActivity::parse(id, &status, &format!("{cpu_ms}000000 5 7\n")).unwrap()
    }

    #[test]
    fn a_thread_is_busy_if_it_uses_a_cpu_or_keeps_waiting_for_one() {
        for (before, now, is_busy) in [
            (reading(7, 'S', 10, 90), reading(7, 'S', 11, 150), true),
            (reading(7, 'R', 10, 90), reading(7, 'R', 10, 90), true),
            // Heartbeats: the thread may happen to be awake at both readings.
            (reading(7, 'R', 10, 90), reading(7, 'R', 11, 91), false),
            (reading(7, 'S', 10, 90), reading(7, 'R', 10, 90), false),
            // A stalled disk, and a stopped process.
            (reading(7, 'D', 10, 90), reading(7, 'D', 10, 90), false),
            (reading(7, 'T', 10, 90), reading(7, 'T', 10, 90), false),
            (reading(7, 'R', 10, 90), reading(8, 'R', 10, 150), false),
        ] {
            assert_eq!(now.is_busy_since(&before), is_busy, "{before:?} {now:?}");
        }
    }

    #[test]
    fn a_living_thread_is_read_and_a_missing_one_is_not() {
        assert!(ThreadActivity::read(std::process::id().into()).is_some());
        assert_eq!(ThreadActivity::read(u64::from(u32::MAX)), None);
        assert_eq!(ThreadActivity::parse(7, "Name: x", ""), None);
    }
}
