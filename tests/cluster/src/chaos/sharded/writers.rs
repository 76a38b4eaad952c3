//! Clients of the sharded keyspace: some write to one shard, others to both replica sets in one transaction.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use mysql_async::{Conn, prelude::Queryable};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    keyspace::{KEYSPACE, shard_key},
    ledger::{Answer, Write},
};
use crate::{chaos::Set, cluster::login::Login};

/// The replica sets that each writer writes to. Pairs come in both orders, so that either set may commit last.
const WRITERS: [&[Set]; 6] = [
    &[Set::Main],
    &[Set::Second],
    &[Set::Main, Set::Second],
    &[Set::Main, Set::Second],
    &[Set::Second, Set::Main],
    &[Set::Second, Set::Main],
];
/// Longer than a router holds a statement during a failover, so that the client sees the router's error.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause after each write, because six servers share the CPUs.
const WRITE_PAUSE: Duration = Duration::from_millis(5);
/// The pause before reconnecting, and between two checks of the ledger.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// This many acknowledged writes of each kind show that writing has resumed.
const PROGRESS: usize = 10;
/// The most error messages that are kept.
const ERRORS_MAX: usize = 20;
const OUTCOME_UNKNOWN: u16 = 9001;
const PARTLY_COMMITTED: u16 = 9014;

/// All attempts in the order in which they ended, and the first error messages.
#[derive(Default)]
pub struct History {
    pub writes: Vec<Write>,
    pub errors: Vec<String>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    next_id: AtomicU64,
    history: Mutex<History>,
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, id: u64, sets: &'static [Set], result: Result<(), Failure>) {
        let mut history = self.history();
        let answer = match result {
            Ok(()) => Answer::Acknowledged,
            Err((answer, error)) => {
                if history.errors.len() < ERRORS_MAX {
                    let error = format!("write {id} to {sets:?}: {error}");
                    history.errors.push(error);
                }
                answer
            }
        };
        history.writes.push(Write {
            id,
            sets,
            answer,
            ended: Instant::now(),
        });
    }

    fn has_progressed(&self, since: usize) -> bool {
        let history = self.history();
        WRITERS.iter().all(|sets| {
            let new = history.writes[since..].iter();
            let done = new.filter(|it| it.sets == *sets && it.answer == Answer::Acknowledged);
            done.count() >= PROGRESS
        })
    }
}

/// The outcome that an error implies for the write, and the error's message.
type Failure = (Answer, String);

/// Running writers. They end when this is dropped.
pub struct Writers {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Writers {
    /// Starts the writers. The table must be empty.
    pub fn start(router: &Login) -> Self {
        let shared = Arc::new(Shared::default());
        let mut tasks = JoinSet::new();
        for sets in WRITERS {
            tasks.spawn(write_until_stopped(router.clone(), sets, shared.clone()));
        }
        Self { shared, tasks }
    }

    /// Waits until more writes of every kind are acknowledged.
    pub async fn go_on(&self, limit: Duration) -> anyhow::Result<()> {
        let since = self.shared.history().writes.len();
        let deadline = Instant::now() + limit;
        while !self.shared.has_progressed(since) {
            if Instant::now() >= deadline {
                let errors = self.shared.history().errors.clone();
                anyhow::bail!("writes to the sharded keyspace do not go on: {errors:#?}");
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stops the writers after their current attempts, and returns the history.
    pub async fn finish(mut self) -> anyhow::Result<History> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended?;
        }
        let history = std::mem::take(&mut *self.shared.history());
        Ok(history)
    }
}

async fn write_until_stopped(router: Login, sets: &'static [Set], shared: Arc<Shared>) {
    let mut session = None;
    while !shared.stop.load(Ordering::Relaxed) {
        let id = shared.next_id.fetch_add(1, Ordering::Relaxed);
        let connected = match session.take() {
            Some(conn) => Ok(conn),
            None => router.connect_once(Some(KEYSPACE)).await,
        };
        let result = match connected {
            Ok(mut conn) => {
                let result = write(&mut conn, id, sets).await;
                // Closing the connection after an error rolls back what is still open.
                session = result.is_ok().then_some(conn);
                result
            }
            Err(error) => Err((Answer::Refused, format!("{error:#}"))),
        };
        shared.record(id, sets, result);
        let pause = match session {
            Some(_) => WRITE_PAUSE,
            None => POLL_INTERVAL,
        };
        sleep(pause).await;
    }
}

async fn write(conn: &mut Conn, id: u64, sets: &[Set]) -> Result<(), Failure> {
    if let [set] = sets {
        return execute(conn, insert(*set, id)).await;
    }
    // No COMMIT was sent, so the write counts as refused whatever the error is.
    let refused = |(_, error): Failure| (Answer::Refused, error);
    execute(conn, "BEGIN".to_owned()).await.map_err(refused)?;
    for set in sets {
        execute(conn, insert(*set, id)).await.map_err(refused)?;
    }
    execute(conn, "COMMIT".to_owned()).await
}

fn insert(set: Set, id: u64) -> String {
    let key = shard_key(set);
    format!("INSERT INTO entry (shard_key, id) VALUES ({key}, {id})")
}

async fn execute(conn: &mut Conn, statement: String) -> Result<(), Failure> {
    match timeout(STATEMENT_TIMEOUT, conn.query_drop(statement)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(mysql_async::Error::Server(error))) => {
            let answer = match error.code {
                OUTCOME_UNKNOWN => Answer::Unknown,
                PARTLY_COMMITTED => Answer::PartlyCommitted,
                _ => Answer::Refused,
            };
            Err((answer, error.to_string()))
        }
        Ok(Err(error)) => Err((Answer::Unknown, error.to_string())),
        Err(_) => Err((Answer::Unknown, "no answer in time".to_owned())),
    }
}
