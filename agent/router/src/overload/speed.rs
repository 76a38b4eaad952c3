//! Decides whether a class is slow, from samples of the connections that it holds. By Little's law, the time for which
//! connections were held, divided by the number of statements that ended, is the average time of one. That also works
//! for statements of which none has ended yet, and ignores a fast class's single straggler.
//!
//! It never reads a clock.

use std::time::Duration;

/// A class is slow from this average on, in seconds.
const SLOW: f64 = 0.1;
/// It stays slow until it takes less than this even with its wait for the gate, or it would flood the server again.
const KEEPS_UP: f64 = 0.05;
/// A class that takes less than this once it runs was only slowed by others.
const FAST: f64 = 0.01;
/// A class does not become slow while another holds this many times more connections: it is probably that one's victim.
const OUTWEIGHED: f64 = 4.0;
/// A sample counts half after this many seconds.
const HALF_LIFE: f64 = 0.2;
/// Ended statements are counted only once a class is watched, so the first verdict waits for them.
const WATCHED_MIN: Duration = Duration::from_millis(200);

/// Recent sums for one class on one server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Speed {
    /// In seconds, over all of its connections.
    pub held: f64,
    pub waited: f64,
    pub ended: f64,
    watched: Duration,
    /// `None` while it is not slow.
    pub slow_for: Option<Duration>,
}

impl Speed {
    /// In seconds.
    #[must_use]
    pub fn average(&self) -> f64 {
        self.held / self.ended.max(f64::EPSILON)
    }

    /// False also while there is no verdict yet.
    #[must_use]
    pub fn is_fast(&self) -> bool {
        self.watched >= WATCHED_MIN && self.slow_for.is_none()
    }

    /// Judges the samples that were added during `elapsed`, and lets them fade. `most_held` is the highest `held` of all classes.
    pub fn judge(&mut self, elapsed: Duration, most_held: f64) {
        self.watched += elapsed;
        let is_slow = match self.slow_for {
            None => {
                self.watched >= WATCHED_MIN
                    && self.average() >= SLOW
                    && self.held * OUTWEIGHED >= most_held
            }
            Some(_) => self.average() >= FAST && self.held + self.waited >= KEEPS_UP * self.ended,
        };
        self.slow_for = is_slow.then(|| self.slow_for.map_or(Duration::ZERO, |it| it + elapsed));
        let kept = 0.5_f64.powf(elapsed.as_secs_f64() / HALF_LIFE);
        (self.held, self.waited, self.ended) =
            (self.held * kept, self.waited * kept, self.ended * kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each phase of two seconds: connections held, statements waiting, statements ending per second.
    fn verdicts(phases: &[(f64, f64, f64)]) -> Vec<bool> {
        verdicts_beside(0.0, phases)
    }

    fn verdicts_beside(most_held: f64, phases: &[(f64, f64, f64)]) -> Vec<bool> {
        let mut speed = Speed::default();
        let verdict = |(held, waiting, per_s): &(f64, f64, f64)| {
            for _ in 0..20 {
                speed.held += held / 10.0;
                speed.waited += waiting / 10.0;
                speed.ended += per_s / 10.0;
                speed.judge(Duration::from_millis(100), most_held);
            }
            speed.slow_for.is_some()
        };
        phases.iter().map(verdict).collect()
    }

    #[test]
    fn a_class_is_slow_by_its_average_and_not_by_one_straggler() {
        assert_eq!(verdicts(&[(1.0, 0.0, 0.0)]), [true]);
        assert_eq!(verdicts(&[(2.0, 0.0, 500.0)]), [false]);
    }

    #[test]
    fn a_class_that_holds_few_connections_beside_a_flood_does_not_become_slow() {
        assert_eq!(
            verdicts_beside(30.0, &[(2.0, 0.0, 4.0), (50.0, 0.0, 4.0)]),
            [false, true]
        );
    }

    #[test]
    fn a_confined_class_stays_slow_while_it_has_a_queue_unless_it_was_only_slowed_by_others() {
        let flood = (56.0, 0.0, 20.0);
        assert_eq!(
            verdicts(&[flood, (1.0, 99.0, 33.0), (0.5, 0.0, 16.0)]),
            [true, true, false]
        );
        assert_eq!(verdicts(&[flood, (1.0, 999.0, 3_000.0)]), [true, false]);
    }
}
