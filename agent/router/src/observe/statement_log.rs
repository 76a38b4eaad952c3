//! Decides which statements are logged (slow ones, and one in every N), and limits the number of log lines.
//! [`audit`] has the lines that may be neither sampled nor limited.

pub mod audit;

use std::cell::Cell;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

/// The most slow-statement lines per router thread and second: enough to diagnose a problem, too few to fill a disk
/// when everything is slow.
const SLOW_LINES_MAX: u32 = 10;
/// The most lines for sampled statements per router thread and second.
const SAMPLE_LINES_MAX: u32 = 100;
const PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogFilter {
    /// The threshold for slow statements. `None` disables their logging.
    pub slow: Option<Duration>,
    /// Samples one in every N statements. `None` disables sampling.
    pub one_of: Option<NonZeroU32>,
}

/// Why a statement is logged, and how many lines the rate limit has dropped since the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogReason {
    Slow { left_out: u64 },
    Sample { left_out: u64 },
}

#[derive(Debug)]
pub struct StatementLog {
    wanted: LogFilter,
    slow: Limited,
    samples: Limited,
    /// Statements since the last sample.
    passed: Cell<u32>,
}

/// The rate limiter for one kind of log line.
#[derive(Debug)]
struct Limited {
    lines_max: u32,
    period: Cell<Option<Instant>>,
    lines: Cell<u32>,
    left_out: Cell<u64>,
}

impl StatementLog {
    #[must_use]
    pub fn new(wanted: LogFilter) -> Self {
        Self {
            wanted,
            slow: Limited::new(SLOW_LINES_MAX),
            samples: Limited::new(SAMPLE_LINES_MAX),
            passed: Cell::new(0),
        }
    }

    /// Whether to log a statement that took `elapsed`, and as which kind of line.
    pub fn admit(&self, elapsed: Duration, now: impl FnOnce() -> Instant) -> Option<LogReason> {
        let is_sample = self.is_sample();
        if self.wanted.slow.is_some_and(|limit| elapsed >= limit) {
            let left_out = self.slow.admit(now())?;
            return Some(LogReason::Slow { left_out });
        }
        let left_out = is_sample.then(|| self.samples.admit(now())).flatten()?;
        Some(LogReason::Sample { left_out })
    }

    fn is_sample(&self) -> bool {
        let Some(one_of) = self.wanted.one_of else {
            return false;
        };
        let passed = self.passed.get() + 1;
        let is_sample = passed >= one_of.get();
        self.passed.set(if is_sample { 0 } else { passed });
        is_sample
    }
}

impl Limited {
    fn new(lines_max: u32) -> Self {
        Self {
            lines_max,
            period: Cell::new(None),
            lines: Cell::new(0),
            left_out: Cell::new(0),
        }
    }

    fn admit(&self, now: Instant) -> Option<u64> {
        let begun = self.period.get();
        if begun.is_none_or(|begun| now.duration_since(begun) >= PERIOD) {
            self.period.set(Some(now));
            self.lines.set(0);
        }
        if self.lines.get() >= self.lines_max {
            self.left_out.set(self.left_out.get() + 1);
            return None;
        }
        self.lines.set(self.lines.get() + 1);
        Some(self.left_out.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(100);

    #[test]
    fn slow_statements_are_logged_up_to_a_rate_limit_and_the_rest_are_counted() {
        let log = StatementLog::new(LogFilter {
            slow: Some(SLOW),
            one_of: None,
        });
        let start = Instant::now();
        let line = |left_out| Some(LogReason::Slow { left_out });
        let fast = SLOW.saturating_sub(Duration::from_micros(1));
        assert_eq!(log.admit(fast, || start), None);
        for _ in 0..SLOW_LINES_MAX {
            assert_eq!(log.admit(SLOW, || start), line(0));
        }
        for _ in 0..7 {
            assert_eq!(log.admit(SLOW, || start + PERIOD / 2), None);
        }
        assert_eq!(log.admit(SLOW, || start + PERIOD), line(7));
        assert_eq!(log.admit(SLOW, || start + PERIOD), line(0));
        let none = StatementLog::new(LogFilter::default());
        assert_eq!(none.admit(SLOW, || start), None);
    }

    #[test]
    fn one_in_n_statements_is_logged_as_a_sample() {
        let log = StatementLog::new(LogFilter {
            slow: Some(SLOW),
            one_of: NonZeroU32::new(3),
        });
        let now = Instant::now();
        let fast = Duration::ZERO;
        let lines = [fast, fast, fast, fast, SLOW, SLOW, fast, fast, fast];
        let lines: String = lines
            .map(|elapsed| match log.admit(elapsed, || now) {
                None => '-',
                Some(LogReason::Slow { .. }) => 'S',
                Some(LogReason::Sample { .. }) => 's',
            })
            .iter()
            .collect();
        // A sampled statement that is also slow is logged only once.
        assert_eq!(lines, "--s-SS--s");
        let all = StatementLog::new(LogFilter {
            slow: None,
            one_of: NonZeroU32::new(1),
        });
        let lines = (0..SAMPLE_LINES_MAX + 5).filter_map(|_| all.admit(fast, || now));
        assert_eq!(lines.count() as u32, SAMPLE_LINES_MAX);
        let next = all.admit(fast, || now + PERIOD);
        assert_eq!(next, Some(LogReason::Sample { left_out: 5 }));
    }
}
