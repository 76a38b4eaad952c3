//! Statement digests: statements with their literals removed, each with its count and execution times.
//!
//! Literals are never stored, so that application data is not exposed here.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use foldhash::quality::RandomState;
use vt_sql::{LexOptions, append_key};

/// The most digests per thread. Further statements are counted together, without a text.
const DIGESTS_MAX: usize = 2_000;
/// The most bytes of a statement's text that are shown.
const TEXT_LENGTH_MAX: usize = 1_024;
/// A key buffer larger than this is freed. Otherwise each thread would keep the memory of its longest statement.
const KEY_BYTES_KEPT: usize = 256 << 10;
/// The most bytes of a digest's advice text that are kept.
const ADVICE_LENGTH_MAX: usize = 256;
/// Latency histogram buckets: four per doubling of the microseconds, up to 15 minutes.
const BUCKETS: usize = 120;

/// Identifies a digest within one thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DigestId(u64);

/// The digest for all statements beyond `DIGESTS_MAX`.
const OTHERS: DigestId = DigestId(0);

/// The digest statistics of all threads.
#[derive(Debug, Default)]
pub struct Digests {
    threads: Mutex<Vec<Arc<ThreadDigests>>>,
}

/// The digest statistics of one thread. Only that thread writes them.
#[derive(Debug, Default)]
pub struct ThreadDigests {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    hasher: RandomState,
    digests: HashMap<DigestId, Digest, foldhash::fast::RandomState>,
    /// The buffer for the key being looked up, reused to avoid allocations.
    key: Vec<u8>,
}

/// The identity of a digest: user, database, and the statement without its literals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub user: String,
    pub database: String,
    pub text: Vec<u8>,
}

#[derive(Debug, Clone)]
struct Digest {
    name: Name,
    figures: Figures,
}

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

impl Digests {
    /// Registers a new thread, and returns its digest table.
    pub fn join(&self) -> Arc<ThreadDigests> {
        let thread = Arc::new(ThreadDigests::default());
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.push(Arc::clone(&thread));
        thread
    }

    /// The statistics of all statements combined.
    #[must_use]
    pub fn total(&self) -> Figures {
        let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sum = Figures::default();
        for thread in threads.iter() {
            for digest in thread.lock().digests.values() {
                sum.add(&digest.figures);
            }
        }
        sum
    }

    /// The number of statements, by the current database of their sessions.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let mut counts = BTreeMap::new();
        for thread in threads.iter() {
            for Digest { name, figures } in thread.lock().digests.values() {
                match counts.get_mut(&name.database) {
                    Some(count) => *count += figures.count,
                    None => drop(counts.insert(name.database.clone(), figures.count)),
                }
            }
        }
        counts
    }

    /// The digests of all threads, for one user or for all, the most costly first.
    #[must_use]
    pub fn of_user(&self, user: Option<&str>) -> Vec<(Name, Figures)> {
        let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let mut sums: BTreeMap<Name, Figures> = BTreeMap::new();
        for thread in threads.iter() {
            let table = thread.lock();
            let is_asked = |it: &&Digest| user.is_none_or(|user| it.name.user == user);
            for digest in table.digests.values().filter(is_asked) {
                let sum = sums.entry(digest.name.clone()).or_default();
                sum.add(&digest.figures);
            }
        }
        let mut sums: Vec<_> = sums.into_iter().collect();
        sums.sort_by_key(|(_, figures)| std::cmp::Reverse(figures.total));
        sums
    }
}

impl ThreadDigests {
    /// Finds or creates the digest of a statement.
    pub fn find(&self, user: &str, database: &str, sql: &[u8], options: &LexOptions) -> DigestId {
        self.find_by_key(user, database, options, |key| append_key(sql, options, key))
    }

    /// Like `find`, with `write_key` appending the statement's text without its literals.
    pub fn find_by_key(
        &self,
        user: &str,
        database: &str,
        options: &LexOptions,
        write_key: impl FnOnce(&mut Vec<u8>),
    ) -> DigestId {
        let mut table = self.lock();
        let table = &mut *table;
        table.key.clear();
        write_key(&mut table.key);
        let hash = table.hasher.hash_one((user, database, &table.key, options));
        let id = DigestId(hash.max(1));
        if table.key.capacity() > KEY_BYTES_KEPT {
            table.key.truncate(TEXT_LENGTH_MAX);
            table.key.shrink_to_fit();
        }
        if table.digests.contains_key(&id) {
            return id;
        }
        let text = match table.digests.len() < DIGESTS_MAX {
            true => table.key[..table.key.len().min(TEXT_LENGTH_MAX)].to_vec(),
            false if table.digests.contains_key(&OTHERS) => return OTHERS,
            false => Vec::new(),
        };
        let id = if text.is_empty() { OTHERS } else { id };
        let name = Name {
            user: user.to_owned(),
            database: database.to_owned(),
            text,
        };
        let figures = Figures::default();
        table.digests.insert(id, Digest { name, figures });
        id
    }

    /// The user, database and literal-free text of a digest.
    #[must_use]
    pub fn name(&self, id: DigestId) -> Option<Name> {
        let table = self.lock();
        table.digests.get(&id).map(|digest| digest.name.clone())
    }

    /// Counts a statement.
    pub fn record(&self, id: DigestId, outcome: DigestSample) {
        if let Some(digest) = self.lock().digests.get_mut(&id) {
            digest.figures.record(outcome);
        }
    }

    /// Adds the shards and transferred rows of a statement. Without this call it counts as using one shard.
    pub fn record_cost(&self, id: DigestId, cost: Cost<'_>) {
        // `OTHERS` mixes all users' statements: advice would fit few of them, and could reveal table names.
        let advice = cost.advice.filter(|_| id != OTHERS);
        if let Some(digest) = self.lock().digests.get_mut(&id) {
            digest.figures.record_cost(Cost { advice, ..cost });
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Figures {
    fn record(&mut self, outcome: DigestSample) {
        self.count += 1;
        self.errors += u64::from(outcome.is_error);
        self.rows += outcome.rows;
        self.affected_rows = self.affected_rows.saturating_add(outcome.affected_rows);
        self.total += outcome.elapsed;
        self.longest = self.longest.max(outcome.elapsed);
        let bucket = &mut self.latencies[bucket(outcome.elapsed)];
        *bucket = bucket.saturating_add(1);
    }

    fn record_cost(&mut self, cost: Cost<'_>) {
        self.further_shards += cost.shards.saturating_sub(1);
        self.multi_shard_count += u64::from(cost.shards > 1);
        self.rows_shipped += cost.rows_shipped;
        if let Some(advice) = cost.advice {
            let end = advice.floor_char_boundary(ADVICE_LENGTH_MAX);
            advice[..end].clone_into(&mut self.advice);
            self.advised = Some(Instant::now());
        }
    }

    fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.errors += other.errors;
        self.rows += other.rows;
        self.affected_rows = self.affected_rows.saturating_add(other.affected_rows);
        self.total += other.total;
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
mod tests {
    use super::*;

    fn outcome(milliseconds: u64) -> DigestSample {
        DigestSample {
            elapsed: Duration::from_millis(milliseconds),
            is_error: false,
            rows: 1,
            affected_rows: 0,
        }
    }

    fn cost(shards: u64, rows_shipped: u64, advice: Option<&str>) -> Cost<'_> {
        Cost {
            shards,
            rows_shipped,
            advice,
        }
    }

    #[test]
    fn statements_that_differ_in_literals_share_a_digest_without_literals() {
        let digests = Digests::default();
        let (one, other) = (digests.join(), digests.join());
        let options = LexOptions::default();
        for (thread, sql) in [
            (&one, "SELECT * FROM t WHERE name = 'secret'"),
            (&one, "SELECT * FROM t WHERE name='other'"),
            (
                &other,
                "SELECT * FROM t  WHERE name = 'third' /* comment */",
            ),
        ] {
            let id = thread.find("app", "shop", sql.as_bytes(), &options);
            thread.record(id, outcome(2));
        }
        let id = one.find("app", "shop", b"DELETE FROM t", &options);
        let failed = DigestSample {
            is_error: true,
            ..outcome(1)
        };
        one.record(id, failed);
        one.record(
            one.find("app", "other", b"DELETE FROM t", &options),
            outcome(9),
        );
        one.record(
            one.find("root", "shop", b"DELETE FROM t", &options),
            outcome(9),
        );
        let found: Vec<_> = digests
            .of_user(Some("app"))
            .into_iter()
            .map(|(name, it)| {
                let text = String::from_utf8(name.text).unwrap();
                (name.database, text, it.count, it.errors, it.rows)
            })
            .collect();
        let expected = [
            ("other", "DELETE FROM t", 1, 0, 1),
            ("shop", "SELECT*FROM t WHERE name=?", 3, 0, 3),
            ("shop", "DELETE FROM t", 1, 1, 1),
        ];
        let expected = expected.map(|(database, text, count, errors, rows)| {
            (database.to_owned(), text.to_owned(), count, errors, rows)
        });
        assert_eq!(found, expected);
        assert_eq!(digests.of_user(None).len(), 4);
    }

    #[test]
    fn statement_costs_are_summed_over_threads_and_the_latest_tuning_advice_is_kept() {
        let digests = Digests::default();
        let (one, other) = (digests.join(), digests.join());
        for (thread, taken) in [
            (&one, None),
            (&other, Some(cost(16, 100, Some("earlier")))),
            (&one, Some(cost(4, 20, Some("later")))),
            (&one, Some(cost(0, 0, None))),
        ] {
            let id = thread.find("app", "shop", b"SELECT a FROM t", &LexOptions::default());
            thread.record(id, outcome(1));
            if let Some(taken) = taken {
                thread.record_cost(id, taken);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let (_, figures) = digests.of_user(None).remove(0);
        assert_eq!((figures.shards(), figures.rows_shipped), (22, 120));
        assert_eq!(figures.advice, "later");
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

    #[test]
    fn statements_beyond_the_digest_limit_share_one_digest() {
        let digests = Digests::default();
        let thread = digests.join();
        for number in 0..DIGESTS_MAX + 10 {
            let sql = format!("SELECT column_{number} FROM t");
            let id = thread.find("app", "shop", sql.as_bytes(), &LexOptions::default());
            thread.record(id, outcome(1));
            thread.record_cost(id, cost(2, 0, Some("add a condition on t.id")));
        }
        let found = digests.of_user(Some("app"));
        assert_eq!(found.len(), DIGESTS_MAX + 1);
        let others = found.iter().find(|(name, _)| name.text.is_empty()).unwrap();
        assert_eq!(others.1.count, 10);
        assert_eq!((others.1.shards(), others.1.advice.as_str()), (20, ""));
    }
}
