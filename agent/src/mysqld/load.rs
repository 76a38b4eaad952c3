//! Finds out whether mysqld has far more threads that want a processor than the host has processors. No router can see
//! that by itself, because many routers may each send only a few expensive statements.

use std::{fs, path::PathBuf, time::Duration};

use nix::unistd::{SysconfVar, sysconf};
use tokio::{task::spawn_blocking, time::sleep};
use vt_proto::wire::ServerLoad;

const PERIOD: Duration = Duration::from_millis(200);
/// The runnable threads for each processor at which the server is overloaded.
const OVERLOADED_PER_CORE: usize = 3;
/// A parallel dump or import has fewer threads than this.
const OVERLOADED_MIN: usize = 16;
/// After an overload the server is busy while it uses this part of its processors, on average.
const BUSY_PART: f64 = 0.75;
/// In samples: how long the load is followed after the server was last busy, and after it was last overloaded.
const FOLLOWED_AFTER_BUSY: u32 = 150;
const FOLLOWED_AFTER_OVERLOAD: u32 = 3_000;
/// The load falls at most once in so many samples, because each change is sent to every router.
const STEADY: u32 = 5;

/// The number of the process's threads that are running or runnable now. A stopped or deadlocked process has none.
pub fn runnable_threads(pid: u32) -> usize {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let stats = threads.filter_map(|it| fs::read_to_string(it.path().join("stat")).ok());
    // The process name in parentheses may contain any character.
    let runs = |stat: &String| {
        stat.rsplit_once(") ")
            .is_some_and(|it| it.1.starts_with('R'))
    };
    stats.filter(runs).count()
}

/// The same for the whole host. It costs one read, where the other costs one for each connection.
fn runnable_on_host() -> Option<usize> {
    let text = fs::read_to_string("/proc/loadavg").ok()?;
    text.split(' ').nth(3)?.split('/').next()?.parse().ok()
}

/// Turns samples into a load.
#[derive(Debug, Default)]
struct Meter {
    load: ServerLoad,
    previous: usize,
    average: f64,
    /// The samples since the last change of the load, since the server was last busy, and since its last overload.
    unchanged: u32,
    idle: u32,
    since_overload: Option<u32>,
}

fn overloaded_from(cores: usize) -> usize {
    OVERLOADED_MIN.max(OVERLOADED_PER_CORE * cores)
}

impl Meter {
    /// `is_host_full`: no processor is free, so mysqld cannot use more of them even if it has few threads running.
    fn add(&mut self, (runnable, is_host_full): (usize, bool), cores: usize) -> ServerLoad {
        // One sample is not enough: a commit wakes its whole group at once.
        let is_overloaded =
            std::mem::replace(&mut self.previous, runnable).min(runnable) >= overloaded_from(cores);
        let used = runnable.max(if is_host_full && runnable > 0 {
            cores
        } else {
            0
        });
        self.average = 0.7 * self.average + 0.3 * used.min(2 * cores) as f64;
        let is_busy = self.average >= BUSY_PART * cores as f64;
        self.idle = if is_busy {
            0
        } else {
            self.idle.saturating_add(1)
        };
        let is_followed =
            |it: &u32| *it < FOLLOWED_AFTER_OVERLOAD && self.idle < FOLLOWED_AFTER_BUSY;
        self.since_overload = is_overloaded
            .then_some(0)
            .or(self.since_overload.map(|it| it + 1).filter(is_followed));
        let load = match self.since_overload {
            Some(0) => ServerLoad::Overloaded,
            Some(_) if is_busy => ServerLoad::Busy,
            _ => ServerLoad::Normal,
        };
        self.unchanged = self.unchanged.saturating_add(1);
        if load > self.load || load < self.load && self.unchanged >= STEADY {
            (self.load, self.unchanged) = (load, 0);
        }
        self.load
    }
}

/// Calls `report` with each change of the load of the mysqld that has this pid file. Never returns.
pub async fn watch(pid_file: PathBuf, report: impl Fn(ServerLoad)) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    // In a container this is more than `cores`, and the host's threads are counted for all of them.
    let processors = sysconf(SysconfVar::_NPROCESSORS_ONLN).ok().flatten();
    let processors = processors.map_or(cores, |it| it as usize);
    let mut meter = Meter::default();
    loop {
        sleep(PERIOD).await;
        let (mut runnable, on_host) = (0, runnable_on_host());
        if meter.since_overload.is_some() || on_host.is_none_or(|it| it >= overloaded_from(cores)) {
            let path = pid_file.clone();
            let counting = spawn_blocking(move || {
                fs::read_to_string(path)
                    .ok()?
                    .trim()
                    .parse()
                    .ok()
                    .map(runnable_threads)
            });
            runnable = counting.await.ok().flatten().unwrap_or(0);
        }
        let before = meter.load;
        // This thread is one of the host's runnable ones.
        let is_host_full = on_host.is_some_and(|it| it > processors);
        if meter.add((runnable, is_host_full), cores) != before {
            report(meter.load);
        }
    }
}

#[cfg(test)]
mod tests {
    use ServerLoad::{Busy, Normal, Overloaded};

    use super::*;

    #[test]
    fn a_server_is_busy_only_after_an_overload_and_one_burst_is_none() {
        let mut meter = Meter::default();
        for (samples, runnable, expected) in [
            (50, 15, Normal),
            (1, 90, Normal),
            (1, 90, Overloaded),
            (1, 8, Overloaded),
            (50, 8, Busy),
            (10, 2, Normal),
            (10, 4, Busy),
            (200, 1, Normal),
            (50, 8, Normal),
        ] {
            let load = (0..samples).fold(Normal, |_, _| meter.add((runnable, false), 4));
            assert_eq!(load, expected, "{samples} samples of {runnable}");
        }
    }

    #[test]
    fn one_running_thread_keeps_a_server_busy_if_others_use_the_rest_of_the_host() {
        for (is_host_full, expected) in [(true, Busy), (false, Normal)] {
            let mut meter = Meter::default();
            let samples = [(90, true); 2].into_iter().chain([(1, is_host_full); 20]);
            assert_eq!(samples.fold(Normal, |_, it| meter.add(it, 2)), expected);
        }
    }

    #[test]
    fn a_running_process_is_runnable_and_a_missing_one_is_not() {
        assert!(runnable_threads(std::process::id()) > 0, "this thread runs");
        assert_eq!(runnable_threads(u32::MAX), 0);
    }
}
