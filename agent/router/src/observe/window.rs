//! Recent values of counters that only grow.

use std::mem;
use std::time::{Duration, Instant};

/// Two earlier samples of some counters. Rates are measured from the older one, however often they are read.
#[derive(Debug)]
pub(super) struct Window<T> {
    pub older: (Instant, T),
    newer: (Instant, T),
}

impl<T: Default> Window<T> {
    pub fn new(now: Instant) -> Self {
        Self {
            older: (now, T::default()),
            newer: (now, T::default()),
        }
    }

    pub fn move_on(&mut self, now: Instant, period: Duration, look: impl FnOnce() -> T) {
        if now.duration_since(self.newer.0) >= period {
            self.older = mem::replace(&mut self.newer, (now, look()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_statistics_window_spans_one_to_two_periods_however_often_it_is_polled() {
        let start = Instant::now();
        let mut window = Window::<u64>::new(start);
        for second in 1..=35 {
            window.move_on(
                start + Duration::from_secs(second),
                Duration::from_secs(10),
                || second,
            );
        }
        assert_eq!((window.older.1, window.newer.1), (20, 30));
    }
}
