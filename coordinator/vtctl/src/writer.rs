//! Test writers that record which writes were acknowledged, and the check that all of those exist afterwards.
//!
//! Every attempt writes a new unique id. An attempt ends as acknowledged (OK received), refused (an error that says it
//! did not happen) or unknown (the connection broke, or the router said so). Acknowledged ids must be found, refused
//! ones must not; none may appear twice. Each row records the server that wrote it, which shows afterwards whether two
//! servers accepted writes at the same time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use anyhow::Context;
use mysql_async::{Conn, prelude::Queryable};
use tokio::task::JoinSet;

use crate::local::login::Login;

/// The statement timeout. It is longer than a router waits for a primary, so that the router's error is seen.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(20);
/// Pause before connecting again, so that a dead router is not hammered.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The pause after each write, once the writers have been slowed down.
const SLOW_PAUSE: Duration = Duration::from_millis(50);
/// How often the count of acknowledged writes is polled while waiting for more.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// MySQL's error code for a missing table.
const NO_SUCH_TABLE: u16 = 1146;
/// The maximum number of error messages that are kept.
const ERRORS_KEPT_MAX: usize = 20;

/// The outcomes of all write attempts so far.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    pub acknowledged: BTreeSet<u64>,
    /// Attempts whose outcome the client cannot know.
    pub unknown: BTreeSet<u64>,
    /// Attempts that were refused with an error.
    pub refused: u64,
    /// The ids of the refused attempts that reached a server.
    pub refused_ids: BTreeSet<u64>,
    /// When each acknowledged attempt began and ended.
    pub times: BTreeMap<u64, (Instant, Instant)>,
    /// The longest time between two successful writes of all writers together.
    pub longest_gap: Duration,
    /// When the longest gap between successful writes ended.
    gap_end: Option<SystemTime>,
    pub errors: Vec<String>,
    last_success: Option<Instant>,
}

impl Ledger {
    fn note(&mut self, id: u64, began: Instant, outcome: WriteResult) {
        match outcome {
            WriteResult::Acknowledged => {
                let (now, gap) = (Instant::now(), self.open_gap());
                if gap > self.longest_gap {
                    self.longest_gap = gap;
                    self.gap_end = Some(SystemTime::now());
                }
                self.last_success = Some(now);
                self.acknowledged.insert(id);
                self.times.insert(id, (began, now));
            }
            WriteResult::Refused(error) => {
                self.refused_ids.insert(id);
                self.refuse(error);
            }
            WriteResult::Unknown(error) => {
                self.unknown.insert(id);
                self.keep_error(error);
            }
        }
    }

    /// The time since the last successful write.
    fn open_gap(&self) -> Duration {
        self.last_success
            .map_or(Duration::ZERO, |last| last.elapsed())
    }

    fn refuse(&mut self, error: String) {
        self.refused += 1;
        self.keep_error(error);
    }

    fn keep_error(&mut self, error: String) {
        if self.errors.len() < ERRORS_KEPT_MAX {
            self.errors.push(error);
        }
    }

    /// Errors of any kind that clients saw.
    pub fn client_errors(&self) -> u64 {
        self.refused + self.unknown.len() as u64
    }
}

enum WriteResult {
    Acknowledged,
    Refused(String),
    Unknown(String),
}

/// Flags that control the running writers.
#[derive(Default)]
struct Reins {
    stop: AtomicBool,
    /// Pause after each write.
    is_slow: AtomicBool,
}

/// A group of running test writers.
pub struct Writers {
    reins: Arc<Reins>,
    ledger: Arc<Mutex<Ledger>>,
    tasks: JoinSet<()>,
}

impl Writers {
    /// Creates the table if it is not there and starts `per_login` writers on each login.
    pub async fn start(logins: &[Login], keyspace: &str, per_login: usize) -> anyhow::Result<Self> {
        let first = logins
            .first()
            .context("name at least one router to write through")?;
        let mut connection = first.connect_once(Some(keyspace)).await?;
        let create = "CREATE TABLE IF NOT EXISTS acknowledged_write (id BIGINT UNSIGNED NOT NULL PRIMARY KEY, payload VARCHAR(64) NOT NULL)";
        connection
            .query_drop(create)
            .await
            .context("cannot create the table acknowledged_write")?;
        let newest = "SELECT COALESCE(MAX(id), 0) FROM acknowledged_write";
        let newest: Option<u64> = match connection.query_first(newest).await {
            // In a sharded keyspace, the table first needs a vindex in the vschema.
            Err(mysql_async::Error::Server(error)) if error.code == NO_SUCH_TABLE => {
                let spread = "ALTER VSCHEMA ON acknowledged_write ADD VINDEX hash(id) USING hash";
                let told = connection.query_drop(spread).await;
                told.context("cannot add the table acknowledged_write to the vschema")?;
                connection.query_first(newest).await?
            }
            newest => newest?,
        };
        let next = Arc::new(AtomicU64::new(newest.unwrap_or(0) + 1));
        let mut writers = Self {
            reins: Arc::default(),
            ledger: Arc::default(),
            tasks: JoinSet::new(),
        };
        for login in logins
            .iter()
            .flat_map(|login| std::iter::repeat_n(login, per_login))
        {
            let (login, keyspace, next) = (login.clone(), keyspace.to_owned(), next.clone());
            let (reins, ledger) = (writers.reins.clone(), writers.ledger.clone());
            writers.tasks.spawn(async move {
                write_until_stopped(&login, &keyspace, &next, &reins, &ledger).await
            });
        }
        Ok(writers)
    }

    /// Drops the test table, whose rows from an earlier run have been checked already, and starts the writers.
    pub async fn start_anew(
        logins: &[Login],
        keyspace: &str,
        per_login: usize,
    ) -> anyhow::Result<Self> {
        let first = logins.first();
        let first = first.context("name at least one router to write through")?;
        let mut connection = first.connect_once(Some(keyspace)).await?;
        let drop_table = "DROP TABLE IF EXISTS acknowledged_write";
        let dropped = tokio::time::timeout(STATEMENT_TIME_MAX, connection.query_drop(drop_table));
        let dropped = dropped
            .await
            .context("timed out dropping the table acknowledged_write")?;
        dropped.context("cannot drop the table acknowledged_write")?;
        drop(connection);
        Self::start(logins, keyspace, per_login).await
    }

    /// A copy of the outcomes recorded so far.
    pub fn so_far(&self) -> Ledger {
        lock(&self.ledger).clone()
    }

    /// How many writes were acknowledged until now.
    pub fn count(&self) -> usize {
        lock(&self.ledger).acknowledged.len()
    }

    /// Waits up to `limit` for `more` further writes to be acknowledged, and returns whether they were.
    pub async fn go_on(&self, more: usize, limit: Duration) -> bool {
        let wanted = self.count() + more;
        let deadline = Instant::now() + limit;
        while self.count() < wanted {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        true
    }

    /// The longest time without a successful write so far, including the time since the last one.
    pub fn longest_gap(&self) -> Duration {
        let ledger = lock(&self.ledger);
        ledger.longest_gap.max(ledger.open_gap())
    }

    /// When the longest gap between successful writes ended; `None` if it is still going on.
    pub fn gap_end(&self) -> Option<SystemTime> {
        let ledger = lock(&self.ledger);
        let is_over = ledger.open_gap() <= ledger.longest_gap;
        ledger.gap_end.filter(|_| is_over)
    }

    /// Resets the measurement of gaps between successful writes.
    pub fn forget_gaps(&self) {
        let mut ledger = lock(&self.ledger);
        ledger.longest_gap = Duration::ZERO;
        ledger.gap_end = None;
        ledger.last_success = Some(Instant::now());
    }

    /// Makes the writers pause after each write from now on, to reduce their load.
    pub fn slow_down(&self) {
        self.reins.is_slow.store(true, Ordering::Relaxed);
    }

    /// Stops the writers after their current attempts, and returns all outcomes.
    pub async fn finish(mut self) -> Ledger {
        self.reins.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
        lock(&self.ledger).clone()
    }
}

fn lock(ledger: &Mutex<Ledger>) -> std::sync::MutexGuard<'_, Ledger> {
    ledger
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

async fn write_until_stopped(
    login: &Login,
    keyspace: &str,
    next: &AtomicU64,
    reins: &Reins,
    ledger: &Mutex<Ledger>,
) {
    let mut connection = None;
    while !reins.stop.load(Ordering::Relaxed) {
        let mut live = match connection.take() {
            Some(live) => live,
            None => match login.connect_once(Some(keyspace)).await {
                Ok(live) => live,
                Err(error) => {
                    lock(ledger).refuse(format!("{error:#}"));
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                    continue;
                }
            },
        };
        let id = next.fetch_add(1, Ordering::Relaxed);
        let began = Instant::now();
        let outcome = write_once(&mut live, id).await;
        if !matches!(outcome, WriteResult::Unknown(_)) {
            connection = Some(live);
        }
        lock(ledger).note(id, began, outcome);
        if reins.is_slow.load(Ordering::Relaxed) {
            tokio::time::sleep(SLOW_PAUSE).await;
        }
    }
}

async fn write_once(connection: &mut Conn, id: u64) -> WriteResult {
    // The row records the id of the server that wrote it.
    let insert = format!("INSERT INTO acknowledged_write (id, payload) VALUES ({id}, @@server_id)");
    match tokio::time::timeout(STATEMENT_TIME_MAX, connection.query_drop(insert)).await {
        Ok(Ok(())) => WriteResult::Acknowledged,
        Ok(Err(mysql_async::Error::Server(error)))
            if !error.message.contains("outcome unknown") =>
        {
            WriteResult::Refused(error.to_string())
        }
        Ok(Err(error)) => WriteResult::Unknown(error.to_string()),
        Err(_) => WriteResult::Unknown("timed out waiting for an answer".to_owned()),
    }
}

/// All ids that a server has, with the server that wrote each.
pub async fn found(login: &Login, database: &str) -> anyhow::Result<BTreeMap<u64, String>> {
    let mut connection = login.connect(Some(database)).await?;
    let found: Vec<(u64, String)> = connection
        .query("SELECT id, payload FROM acknowledged_write")
        .await
        .context("cannot read back the written rows")?;
    Ok(found.into_iter().collect())
}

/// The acknowledged ids that a server does not have.
pub async fn missing(
    login: &Login,
    database: &str,
    ledger: &Ledger,
) -> anyhow::Result<BTreeSet<u64>> {
    let found = found(login, database).await?;
    let is_missing = |id: &&u64| !found.contains_key(id);
    let missing = ledger.acknowledged.iter().filter(is_missing);
    Ok(missing.copied().collect())
}
