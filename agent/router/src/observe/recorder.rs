//! Collects whole transactions of a keyspace for `vtctl queries record`. A recorder belongs to the session that reads
//! it, and ends with that session.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use vt_planner::vitess::Rows;
use vt_sql::{LexOptions, mask, statements};

const RECORDERS_MAX: usize = 8;
/// The limit on recorders of all non-administrators together, so that an operator can always record.
const OF_USERS_MAX: usize = 6;
/// The limit on recorders per user. It allows for one left over from a broken connection.
const OF_ONE_USER_MAX: usize = 2;
/// Once the buffer is this full, transactions are skipped until the next read. That also bounds a read's CPU time.
const BUFFER_BYTES_MAX: usize = 512 << 10;
/// A larger transaction is skipped.
const TRANSACTION_BYTES_MAX: usize = 256 << 10;
/// What a statement takes in memory besides its text.
const OVERHEAD: usize = 64;

/// The statements of one transaction, with their values.
#[derive(Debug, Clone, Default)]
pub struct Recorded {
    statements: Vec<(Vec<u8>, LexOptions)>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Buffer {
    transactions: Vec<Recorded>,
    bytes: usize,
    skipped: u64,
}

#[derive(Debug)]
struct Entry {
    session: u64,
    keyspace: String,
    /// The user whose transactions are recorded. `None` for all users.
    user: Option<String>,
    buffer: Buffer,
}

#[derive(Debug, Default)]
pub struct Recorders {
    count: AtomicUsize,
    entries: Mutex<Vec<Entry>>,
}

/// A recording of a keyspace's transactions, which runs until this value is dropped.
#[derive(Debug)]
pub struct Recorder {
    all: Arc<Recorders>,
    session: u64,
    /// The secret key for hashing values. It never leaves the process.
    key: RandomState,
}

impl Recorded {
    pub fn add(&mut self, sql: &[u8], options: LexOptions) {
        self.bytes += sql.len() + OVERHEAD;
        if self.bytes > TRANSACTION_BYTES_MAX {
            self.statements.clear()
        } else {
            self.statements.push((sql.to_vec(), options))
        }
    }

    pub fn drop_last(&mut self) {
        if let Some((sql, _)) = self.statements.pop() {
            self.bytes -= sql.len() + OVERHEAD;
        }
    }

    /// Whether it has no statement, and not because they were too long.
    pub fn is_blank(&self) -> bool {
        self.bytes == 0
    }

    fn names(&self, keyspace: &str) -> bool {
        let name = keyspace.as_bytes();
        let mut texts = self.statements.iter().map(|it| &it.0);
        texts.any(|sql| sql.windows(name.len()).any(|it| it == name))
    }
}

impl Recorders {
    /// Whether any recorder exists. Every command calls this.
    pub fn is_active(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a recorder. `user` is `None` for an administrator. The error names the limit that was reached.
    pub fn start(
        self: &Arc<Self>,
        session: u64,
        keyspace: &str,
        user: Option<&str>,
    ) -> Result<Recorder, &'static str> {
        let mut entries = self.lock();
        let owners = || entries.iter().filter_map(|it| it.user.as_deref());
        if entries.len() >= RECORDERS_MAX {
            return Err("it allows 8");
        } else if owners().filter(|it| Some(*it) == user).count() >= OF_ONE_USER_MAX {
            return Err("a user who is not an administrator may have 2");
        } else if user.is_some() && owners().count() >= OF_USERS_MAX {
            return Err("users who are not administrators may have 6 together");
        }
        entries.push(Entry {
            session,
            keyspace: keyspace.to_owned(),
            user: user.map(str::to_owned),
            buffer: Buffer::default(),
        });
        self.count.store(entries.len(), Ordering::Relaxed);
        Ok(Recorder {
            all: Arc::clone(self),
            session,
            key: RandomState::new(),
        })
    }

    /// Offers a finished transaction to the recorders. Without `keyspace`, its SQL must name the recorder's keyspace.
    pub fn add(&self, keyspace: Option<&str>, user: &str, transaction: &Recorded) {
        for entry in self.lock().iter_mut() {
            let is_wanted = entry.user.as_ref().is_none_or(|it| it == user)
                && keyspace.map_or_else(
                    || transaction.names(&entry.keyspace),
                    |it| it == entry.keyspace,
                );
            let buffer = &mut entry.buffer;
            if !is_wanted {
                continue;
            }
            if buffer.bytes >= BUFFER_BYTES_MAX || transaction.bytes > TRANSACTION_BYTES_MAX {
                buffer.skipped += 1;
                continue;
            }
            buffer.bytes += transaction.bytes;
            buffer.transactions.push(transaction.clone());
        }
    }
}

impl Recorder {
    /// The statements since the last call, without their values. The last row has only the number of skipped transactions.
    pub fn read(&self) -> Rows {
        let mut entries = self.all.lock();
        let own = entries.iter_mut().find(|it| it.session == self.session);
        let buffer = own
            .map(|it| std::mem::take(&mut it.buffer))
            .unwrap_or_default();
        drop(entries);
        let text = |text: String| Some(text.into_bytes());
        let mut rows = Vec::new();
        for (number, transaction) in buffer.transactions.iter().enumerate() {
            for (sql, options) in &transaction.statements {
                let mut start = 0;
                for statement in statements(sql, options) {
                    let end = statement.rest.unwrap_or(sql.len());
                    let own = &sql[std::mem::replace(&mut start, end)..end];
                    let masked = mask(own, options, &|value| self.key.hash_one(value));
                    rows.push(vec![text(number.to_string()), text(masked), None]);
                }
            }
        }
        rows.push(vec![None, None, text(buffer.skipped.to_string())]);
        let columns = ["Transaction", "Statement", "Skipped"]
            .map(str::to_owned)
            .into();
        Rows { columns, rows }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let mut entries = self.all.lock();
        entries.retain(|it| it.session != self.session);
        self.all.count.store(entries.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transaction(sql: &str) -> Recorded {
        let mut recorded = Recorded::default();
        recorded.add(sql.as_bytes(), LexOptions::default());
        recorded
    }

    fn read(recorder: &Recorder) -> Vec<String> {
        let cells = recorder.read().rows.into_iter().flatten().flatten();
        cells.map(|it| String::from_utf8(it).unwrap()).collect()
    }

    #[test]
    fn a_workload_recording_captures_only_statements_of_its_keyspace_and_user() {
        let all = Arc::new(Recorders::default());
        let own = all.start(1, "shop", Some("ann")).unwrap();
        let every = all.start(2, "shop", None).unwrap();
        all.add(Some("shop"), "ann", &transaction("DO a; DO b"));
        all.add(Some("blog"), "ann", &transaction("DO c"));
        all.add(None, "bob", &transaction("TABLE shop.t"));
        all.add(None, "bob", &transaction("TABLE blog.t"));
        assert_eq!(read(&own), ["0", "DO a;", "0", "DO b", "0"]);
        assert_eq!(read(&every)[4..], ["1", "TABLE shop.t", "0"]);
        drop((own, every));
        assert!(!all.is_active());
    }

    #[test]
    fn one_user_cannot_take_the_recording_slots_of_other_users_and_administrators() {
        let all = Arc::new(Recorders::default());
        let (mut held, mut sessions) = (Vec::new(), 0..);
        let users = [Some("a"), Some("b"), Some("c"), Some("d"), None];
        let counts = users.map(|user| {
            let before = held.len();
            let started = sessions
                .by_ref()
                .take(10)
                .map(|it| all.start(it, "shop", user));
            held.extend(started.flatten());
            held.len() - before
        });
        assert_eq!(counts, [2, 2, 2, 0, 2]);
    }

    #[test]
    fn memory_is_bounded_and_skipped_transactions_are_counted() {
        let all = Arc::new(Recorders::default());
        let recorders = Vec::from_iter((0..20).filter_map(|it| all.start(it, "shop", None).ok()));
        assert_eq!(recorders.len(), RECORDERS_MAX);
        for kib in [300, 200, 200, 200, 200] {
            all.add(Some("shop"), "ann", &transaction(&"a".repeat(kib << 10)));
        }
        let rows = read(&recorders[0]);
        assert_eq!((rows.len(), &rows[6][..]), (7, "2"));
        assert_eq!(read(&recorders[0]), ["0"]);
    }
}
