//! Statement digests: statements with their literals removed, each with its count and execution times.
//!
//! Literals are never stored, so that application data is not exposed here.

mod figures;

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use foldhash::quality::RandomState;
use vt_proto::query_rule::StatementId;
use vt_sql::{LexOptions, Lexer, append_key};

pub use self::figures::{Cost, DigestSample, Figures};

/// The most digests per thread. Those that have not run for longest then make room.
const DIGESTS_MAX: usize = 2_000;
/// How many are dropped at a time, because finding them takes a pass over all.
const DROPPED_AT_ONCE: usize = DIGESTS_MAX / 8;
/// The most bytes of a statement's text that are shown.
const TEXT_LENGTH_MAX: usize = 1_024;
/// A key buffer larger than this is freed. Otherwise each thread would keep the memory of its longest statement.
const KEY_BYTES_KEPT: usize = 256 << 10;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);

/// Identifies a statement of one user in one database, on all threads of this router.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DigestId {
    hash: u64,
    pub statement: StatementId,
}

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
    digests: HashMap<u64, Digest, foldhash::fast::RandomState>,
    /// The buffer for the key being looked up, reused to avoid allocations.
    key: Vec<u8>,
    /// Counts the digests that were created. It is the clock by which they age.
    created: u64,
    /// The digests that held connections at the last sample.
    holding: Vec<u64>,
}

/// The identity of a digest: user, database, and the statement without its literals.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub user: String,
    pub database: String,
    /// Empty, like the id, for the sum of the digests that were dropped.
    pub text: Vec<u8>,
    pub id: Option<StatementId>,
}

#[derive(Debug, Clone)]
struct Digest {
    name: Name,
    figures: Figures,
    /// The value of `Table::created` when it was last used.
    used_at: u64,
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
            for Digest { name, figures, .. } in thread.lock().digests.values() {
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
        sums.sort_by_key(|(_, figures)| std::cmp::Reverse(figures.cost()));
        sums
    }

    #[must_use]
    pub fn name(&self, id: DigestId) -> Option<Name> {
        let threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.iter().find_map(|it| it.name(id))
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
        let hash = HASHER.hash_one((user, database, &table.key, options));
        let statement = match table.touch(hash) {
            Some(digest) => digest.name.id.unwrap_or_default(),
            None => {
                let statement = StatementId::of_key(&table.key);
                table.add(DigestId { hash, statement }, user, database);
                statement
            }
        };
        if table.key.capacity() > KEY_BYTES_KEPT {
            table.key = Vec::new();
        }
        DigestId { hash, statement }
    }

    /// Creates a dropped digest again, for a statement whose id a cache has kept. `sql` may be cut off anywhere.
    #[cold]
    pub fn restore(
        &self,
        id: DigestId,
        (user, database): (&str, &str),
        mut sql: &[u8],
        options: &LexOptions,
    ) {
        if sql.len() >= TEXT_LENGTH_MAX {
            // The last token may be the beginning of a literal.
            sql = &sql[..Lexer::new(sql, options)
                .last()
                .map_or(0, |it| it.span.start)];
        }
        let mut table = self.lock();
        table.key.clear();
        append_key(sql, options, &mut table.key);
        table.add(id, user, database);
    }

    /// The user, database and literal-free text of a digest.
    #[must_use]
    pub fn name(&self, id: DigestId) -> Option<Name> {
        let table = self.lock();
        table
            .digests
            .get(&id.hash)
            .map(|digest| digest.name.clone())
    }

    /// Counts a statement. False if its digest has been dropped.
    pub fn record(&self, id: DigestId, outcome: DigestSample) -> bool {
        let mut table = self.lock();
        table
            .touch(id.hash)
            .map(|it| it.figures.record(outcome))
            .is_some()
    }

    /// Adds the shards and transferred rows of a statement. Without this call it counts as using one shard.
    pub fn record_cost(&self, id: DigestId, cost: Cost<'_>) {
        if let Some(digest) = self.lock().touch(id.hash) {
            digest.figures.record_cost(cost);
        }
    }

    /// Records a sample that stands for `period`: the digest for each connection that is in use.
    pub fn record_holders(&self, holders: impl Iterator<Item = DigestId>, period: Duration) {
        let mut table = self.lock();
        let table = &mut *table;
        for hash in table.holding.drain(..) {
            if let Some(digest) = table.digests.get_mut(&hash) {
                digest.figures.connections = 0;
            }
        }
        for DigestId { hash, .. } in holders {
            if let Some(digest) = table.touch(hash) {
                digest.figures.connections += 1;
                digest.figures.held += period;
                table.holding.push(hash);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    #[inline]
    fn touch(&mut self, hash: u64) -> Option<&mut Digest> {
        let digest = self.digests.get_mut(&hash)?;
        digest.used_at = self.created;
        Some(digest)
    }

    /// Adds the digest whose text is in `key`.
    #[cold]
    fn add(&mut self, id: DigestId, user: &str, database: &str) {
        if self.digests.len() >= DIGESTS_MAX {
            self.make_room();
        }
        self.created += 1;
        let name = Name {
            user: user.to_owned(),
            database: database.to_owned(),
            text: self.key[..self.key.len().min(TEXT_LENGTH_MAX)].to_vec(),
            id: Some(id.statement),
        };
        let mut figures = Figures::default();
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        figures.first_seen_unix_ms = now.as_millis() as u64;
        let used_at = self.created;
        self.digests.insert(
            id.hash,
            Digest {
                name,
                figures,
                used_at,
            },
        );
    }

    /// Moves the figures of the longest unused digests into one sum for each user and database, so that totals never fall.
    fn make_room(&mut self) {
        let unused = self
            .digests
            .iter()
            .filter(|(_, it)| it.figures.connections == 0);
        let mut ages = Vec::from_iter(unused.map(|(hash, it)| (it.used_at, *hash)));
        ages.sort_unstable();
        for (_, hash) in ages.into_iter().take(DROPPED_AT_ONCE) {
            let Some(mut old) = self.digests.remove(&hash).filter(|it| it.name.id.is_some()) else {
                continue;
            };
            (old.name.text, old.name.id, old.used_at) = (Vec::new(), None, self.created);
            old.figures.forget_advice();
            let hash = HASHER.hash_one((&old.name.user, &old.name.database));
            match self.touch(hash) {
                Some(sum) => sum.figures.add(&old.figures),
                None => drop(self.digests.insert(hash, old)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::figures::tests::{cost, outcome};
    use super::*;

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
    fn a_full_table_drops_the_longest_unused_digests_and_keeps_their_totals() {
        let (digests, options) = (Digests::default(), LexOptions::default());
        let thread = digests.join();
        let find = |sql: &str| thread.find("app", "shop", sql.as_bytes(), &options);
        let (busy, cached, running) = (
            find("SELECT busy"),
            find("SELECT 'secret'"),
            find("SELECT slow"),
        );
        thread.record_holders([running].into_iter(), Duration::from_secs(1));
        for number in 0..3 * DIGESTS_MAX {
            let id = find(&format!("SELECT column_{number} FROM t"));
            thread.record_cost(id, cost(2, 0, Some("add a condition on t.id")));
            assert!(thread.record(id, outcome(1)) && thread.record(busy, outcome(1)));
        }
        let found = digests.of_user(Some("app"));
        assert!(found.len() <= DIGESTS_MAX);
        assert_eq!(digests.total().count, 6 * DIGESTS_MAX as u64);
        let of = |text: &str| {
            &found
                .iter()
                .find(|it| it.0.text == text.as_bytes())
                .unwrap()
                .1
        };
        assert_eq!(
            of(&format!("SELECT column_{} FROM t", 3 * DIGESTS_MAX - 1)).count,
            1
        );
        assert_eq!(
            (of("SELECT slow").connections, of("").advice.as_str()),
            (1, "")
        );

        assert!(!thread.record(cached, outcome(1)));
        let cut_off = format!("SELECT '{}", "secret".repeat(TEXT_LENGTH_MAX));
        thread.restore(cached, ("app", "shop"), cut_off.as_bytes(), &options);
        assert!(thread.record(cached, outcome(1)));
        assert_eq!(thread.name(cached).unwrap().text, b"SELECT");
    }
}
