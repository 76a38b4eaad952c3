//! Decides how many slow statements a router lets run on one server. There is no limit unless the server is in trouble
//! and other statements suffer from it, so a dump, an import or a report that is alone is never slowed.
//!
//! It never reads a clock.

use std::time::Duration;

use vt_proto::wire::ServerLoad;

/// The limit changes by one step at most in this time, because the server's agent needs as long to report the effect.
const STEP: Duration = Duration::from_secs(1);
/// The limit is lifted after this time without trouble and without a queue.
const CALM: Duration = Duration::from_secs(10);
/// It is also lifted after this time without other statements to protect.
const ALONE: Duration = Duration::from_secs(5);
/// Running queries are stopped when fast statements have waited for the pool this long.
const PATIENCE: Duration = Duration::from_secs(1);

/// What the threads have seen since the last decision.
#[derive(Debug, Clone, Copy, Default)]
pub struct Signs {
    pub load: ServerLoad,
    /// The connections that slow classes hold.
    pub slow_running: usize,
    pub slow_waiting: bool,
    /// A statement that is not slow waits for the pool.
    pub fast_waiting: bool,
    /// Much faster statements use the server too.
    pub has_others: bool,
}

#[derive(Debug, Default)]
pub struct Pressure {
    /// `None`: slow statements are not limited.
    pub limit: Option<usize>,
    /// Slow queries beyond the limit must be stopped, because waiting for their end would take too long.
    pub must_stop: bool,
    unchanged: Duration,
    calm: Duration,
    since_others: Option<Duration>,
    fast_waited: Duration,
}

impl Pressure {
    /// `pool_size` is the most connections that the router may open to the server.
    pub fn decide(&mut self, signs: Signs, elapsed: Duration, pool_size: usize) {
        let lasting = |time: Duration, goes_on| {
            if goes_on {
                time + elapsed
            } else {
                Duration::ZERO
            }
        };
        let quarter = (pool_size / 4).max(1);
        let is_crowded_out = signs.fast_waiting && signs.slow_running > quarter;
        let is_overloaded = signs.load == ServerLoad::Overloaded;
        self.since_others = match self.since_others {
            _ if signs.has_others || is_crowded_out => Some(Duration::ZERO),
            since => since.map(|it| it + elapsed).filter(|it| *it < ALONE),
        };
        self.fast_waited = lasting(self.fast_waited, is_crowded_out);
        self.calm = lasting(
            self.calm,
            !(is_overloaded || is_crowded_out || signs.slow_waiting),
        );
        self.unchanged += elapsed;
        let limit = match self.limit {
            _ if self.since_others.is_none() || self.calm >= CALM => None,
            _ if is_overloaded && signs.slow_running > 0 => Some(1),
            limit if is_crowded_out => Some(limit.map_or(quarter, |it| it.min(quarter))),
            Some(limit) if self.unchanged >= STEP => Some(match signs.load {
                ServerLoad::Normal if signs.slow_waiting && !signs.fast_waiting => {
                    (limit + limit.div_ceil(4)).min(pool_size)
                }
                ServerLoad::Normal => limit,
                _ => (limit - limit.div_ceil(4)).max(1),
            }),
            limit => limit,
        };
        if std::mem::replace(&mut self.limit, limit) != limit {
            self.unchanged = Duration::ZERO;
        }
        self.must_stop = limit.is_some() && (is_overloaded || self.fast_waited >= PATIENCE);
    }
}

#[cfg(test)]
mod tests {
    use ServerLoad::{Busy, Normal, Overloaded};

    use super::*;

    /// The limit for a pool of 64 and whether queries are stopped, after each phase of so many seconds.
    fn decisions(phases: &[(u32, Signs)]) -> Vec<(Option<usize>, bool)> {
        let mut pressure = Pressure::default();
        let decision = |(seconds, signs): &(u32, Signs)| {
            for _ in 0..seconds * 10 {
                pressure.decide(*signs, Duration::from_millis(100), 64);
            }
            (pressure.limit, pressure.must_stop)
        };
        phases.iter().map(decision).collect()
    }

    fn flood(load: ServerLoad) -> Signs {
        Signs {
            load,
            slow_running: 56,
            slow_waiting: true,
            fast_waiting: false,
            has_others: true,
        }
    }

    #[test]
    fn nothing_is_limited_on_a_server_that_keeps_up_or_that_has_nothing_else_to_do() {
        let alone = Signs {
            has_others: false,
            ..flood(Overloaded)
        };
        assert_eq!(decisions(&[(60, flood(Normal))]), [(None, false)]);
        assert_eq!(decisions(&[(60, alone)]), [(None, false)]);
        assert_eq!(
            decisions(&[(1, flood(Overloaded)), (5, alone)])[1],
            (None, false)
        );
    }

    #[test]
    fn the_limit_follows_the_load_of_the_server_and_is_lifted_once_the_queue_is_gone() {
        let over = Signs {
            has_others: true,
            ..Signs::default()
        };
        let found = decisions(&[
            (1, flood(Overloaded)),
            (30, flood(Busy)),
            (5, flood(Normal)),
            (1, flood(Busy)),
            (9, over),
            (1, over),
        ]);
        let limits = Vec::from_iter(found.iter().map(|it| it.0));
        assert_eq!(limits, [Some(1), Some(1), Some(7), Some(5), Some(5), None]);
        assert_eq!([found[0].1, found[1].1], [true, false]);
    }

    #[test]
    fn slow_statements_get_a_quarter_of_the_pool_while_fast_ones_wait_for_it() {
        let crowded = Signs {
            fast_waiting: true,
            ..flood(Normal)
        };
        assert_eq!(decisions(&[(1, crowded)]), [(Some(16), true)]);
    }
}
