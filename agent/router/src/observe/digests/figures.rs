//! The statistics of one statement digest.

use std::time::{Duration, Instant};

/// The most bytes of a digest's advice text that are kept.
const ADVICE_LENGTH_MAX: usize = 256;
/// Latency histogram buckets: four per doubling of the microseconds, up to 15 minutes.
const BUCKETS: usize = 120;

/// The statistics of a digest: how often it ran, and with what outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Figures {
    pub count: u64,
    pub errors: u64,
    pub rows: u64,
    pub affected_rows: u64,
    pub total: Duration,
    pub longest: Duration,
    /// The sum of (shards queried - 1) over all executions, so single-shard statements add nothing.
    pub further_shards: u64,
    /// How many statements queried more than one shard.
    pub multi_shard_count: u64,
    pub rows_shipped: u64,
    /// The latest advice on how this statement could avoid querying all shards, or empty.
    pub advice: String,
    /// For how long connections were held for it, and for the transactions that began with it. It is sampled.
    pub held: Duration,
    /// The connections that were held at the last sample.
    pub connections: u64,
    /// When the router first saw it. `u64::MAX` in a sum of no digests.
    pub first_seen_unix_ms: u64,
    /// When `advice` was recorded.
    advised: Option<Instant>,
    latencies: [u32; BUCKETS],
}

impl Default for Figures {
    fn default() -> Self {
        Self {
            count: 0,
            errors: 0,
            rows: 0,
            affected_rows: 0,
            total: Duration::ZERO,
            longest: Duration::ZERO,
            further_shards: 0,
            multi_shard_count: 0,
            rows_shipped: 0,
            advice: String::new(),
            held: Duration::ZERO,
            connections: 0,
            first_seen_unix_ms: u64::MAX,
            advised: None,
            latencies: [0; BUCKETS],
        }
    }
}

/// The outcome of one finished statement.
#[derive(Debug, Clone, Copy)]
pub struct DigestSample {
    pub elapsed: Duration,
    pub is_error: bool,
    pub rows: u64,
    pub affected_rows: u64,
}

/// The cost of one statement that was planned over shards.
#[derive(Debug, Clone, Copy)]
pub struct Cost<'a> {
    /// The number of shards queried. Zero counts as one.
    pub shards: u64,
    /// The number of rows transferred between replica sets.
    pub rows_shipped: u64,
    /// Advice on how to avoid a scatter: a sentence without literals.
    pub advice: Option<&'a str>,
}

impl Figures {
    pub(super) fn record(&mut self, outcome: DigestSample) {
        self.count += 1;
        self.errors += u64::from(outcome.is_error);
        self.rows += outcome.rows;
        self.affected_rows = self.affected_rows.saturating_add(outcome.affected_rows);
        self.total += outcome.elapsed;
        self.longest = self.longest.max(outcome.elapsed);
        let bucket = &mut self.latencies[bucket(outcome.elapsed)];
        *bucket = bucket.saturating_add(1);
    }

    pub(super) fn record_cost(&mut self, cost: Cost<'_>) {
        self.further_shards += cost.shards.saturating_sub(1);
        self.multi_shard_count += u64::from(cost.shards > 1);
        self.rows_shipped += cost.rows_shipped;
        if let Some(advice) = cost.advice {
            let end = advice.floor_char_boundary(ADVICE_LENGTH_MAX);
            advice[..end].clone_into(&mut self.advice);
            self.advised = Some(Instant::now());
        }
    }

    pub(super) fn forget_advice(&mut self) {
        (self.advice, self.advised) = (String::new(), None);
    }

    pub fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.errors += other.errors;
        self.rows += other.rows;
        self.affected_rows = self.affected_rows.saturating_add(other.affected_rows);
        self.total += other.total;
        self.held += other.held;
        self.connections += other.connections;
        self.first_seen_unix_ms = self.first_seen_unix_ms.min(other.first_seen_unix_ms);
        self.longest = self.longest.max(other.longest);
        self.further_shards += other.further_shards;
        self.multi_shard_count += other.multi_shard_count;
        self.rows_shipped += other.rows_shipped;
        if other.advised > self.advised {
            self.advice.clone_from(&other.advice);
            self.advised = other.advised;
        }
        for (sum, more) in self.latencies.iter_mut().zip(other.latencies) {
            *sum = sum.saturating_add(more);
        }
    }

    /// The difference from an earlier sample. `longest` remains the all-time maximum.
    #[must_use]
    pub fn since(mut self, before: &Self) -> Self {
        self.count = self.count.saturating_sub(before.count);
        self.errors = self.errors.saturating_sub(before.errors);
        self.rows = self.rows.saturating_sub(before.rows);
        self.affected_rows = self.affected_rows.saturating_sub(before.affected_rows);
        self.total = self.total.saturating_sub(before.total);
        self.held = self.held.saturating_sub(before.held);
        self.further_shards = self.further_shards.saturating_sub(before.further_shards);
        self.multi_shard_count = self
            .multi_shard_count
            .saturating_sub(before.multi_shard_count);
        self.rows_shipped = self.rows_shipped.saturating_sub(before.rows_shipped);
        if self.advised <= before.advised {
            self.advice.clear();
            self.advised = None;
        }
        for (now, before) in self.latencies.iter_mut().zip(before.latencies) {
            *now = now.saturating_sub(before);
        }
        self
    }

    /// The time that the statements have taken, or that connections were held for them if that is longer.
    #[must_use]
    pub fn cost(&self) -> Duration {
        self.total.max(self.held)
    }

    /// The total number of shards that these statements queried.
    #[must_use]
    pub fn shards(&self) -> u64 {
        self.count + self.further_shards
    }

    /// The latency at the given percentile. The result may be up to 25% too high.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Duration {
        let mut left = (self.count * percent).div_ceil(100);
        for (bucket, count) in self.latencies.iter().enumerate() {
            left = left.saturating_sub(u64::from(*count));
            if left == 0 {
                return end_of(bucket).min(self.longest);
            }
        }
        self.longest
    }
}

fn bucket(elapsed: Duration) -> usize {
    let microseconds = u64::try_from(elapsed.as_micros())
        .unwrap_or(u64::MAX)
        .max(4);
    let doublings = microseconds.ilog2();
    let quarter = (microseconds >> (doublings - 2)) & 3;
    (4 * (doublings as usize - 2) + quarter as usize).min(BUCKETS - 1)
}

fn end_of(bucket: usize) -> Duration {
    Duration::from_micros((5 + bucket as u64 % 4) << (bucket / 4))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn outcome(milliseconds: u64) -> DigestSample {
        DigestSample {
            elapsed: Duration::from_millis(milliseconds),
            is_error: false,
            rows: 1,
            affected_rows: 0,
        }
    }

    pub fn cost(shards: u64, rows_shipped: u64, advice: Option<&str>) -> Cost<'_> {
        Cost {
            shards,
            rows_shipped,
            advice,
        }
    }

    #[test]
    fn tuning_advice_is_truncated_and_statistics_for_an_interval_omit_earlier_costs() {
        let mut figures = Figures::default();
        let long = "€".repeat(ADVICE_LENGTH_MAX);
        figures.record_cost(cost(8, 5, Some(long.as_str())));
        assert_eq!(figures.advice, "€".repeat(ADVICE_LENGTH_MAX / 3));
        assert_eq!(figures.clone().since(&Figures::default()), figures);
        let before = figures.clone();
        figures.record_cost(cost(3, 1, None));
        let recent = figures.since(&before);
        assert_eq!((recent.further_shards, recent.rows_shipped), (2, 1));
        assert_eq!(recent.advice, "");
    }

    #[test]
    fn percentiles_are_at_most_a_quarter_too_high() {
        let mut figures = Figures::default();
        for milliseconds in 1..=100 {
            figures.record(outcome(milliseconds));
        }
        for (percent, exact) in [(50, 50), (95, 95), (99, 99), (100, 100)] {
            let found = figures.percentile(percent);
            let exact = Duration::from_millis(exact);
            assert!(
                found >= exact && found <= exact * 5 / 4,
                "{percent}: {found:?}"
            );
        }
        for microseconds in [0, 1, 4, 5, 7, 8, 1_000, 123_456, 900_000_000] {
            let elapsed = Duration::from_micros(microseconds);
            let end = end_of(bucket(elapsed));
            assert!(
                elapsed < end || bucket(elapsed) == BUCKETS - 1,
                "{elapsed:?} {end:?}"
            );
        }
    }
}
