//! Many clients that write at once, as fast as they can, and checks of what they have left. Unlike the judge of
//! interleavings, they also meet within the steps of one statement, and can run under faults.

pub mod append;
pub mod keys;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::generate::dice::Dice;

/// Longer than any fault lasts.
const PATIENCE: Duration = Duration::from_secs(120);
/// After these errors, a commit may or may not have happened.
const UNKNOWN: [u16; 3] = [9001, 9014, NO_CONNECTION];
/// Stands for every error that no server has sent.
const NO_CONNECTION: u16 = 2013;

/// Where and how much a workload runs.
#[derive(Clone)]
pub struct Setup {
    /// The routers, or one plain server.
    pub servers: Vec<Opts>,
    /// An empty database, or a keyspace of four shards with the workload's vschema.
    pub database: String,
    pub is_sharded: bool,
    /// As `transaction_isolation` spells it.
    pub level: &'static str,
    pub operations: u64,
    pub seed: u64,
}

#[derive(Debug, Default)]
pub struct Outcome {
    /// How often each anomaly was found.
    pub anomalies: BTreeMap<&'static str, usize>,
    pub errors: BTreeMap<u16, usize>,
    /// One message for each error, except those of keys.
    pub messages: BTreeMap<u16, String>,
    pub committed: usize,
}

impl Outcome {
    fn add(&mut self, anomaly: &'static str, count: usize) {
        if count > 0 {
            *self.anomalies.entry(anomaly).or_default() += count;
        }
    }
}

/// What has become of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Committed,
    Failed,
    Unknown,
}

impl Fate {
    /// The fate after the statement that commits.
    fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Fate::Committed,
            Err(error) if UNKNOWN.contains(&code(error)) => Fate::Unknown,
            Err(_) => Fate::Failed,
        }
    }
}

fn code(error: &Error) -> u16 {
    match error {
        Error::Server(error) => error.code,
        _ => NO_CONNECTION,
    }
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

trait Workload: Send + Sync + 'static {
    const CLIENTS: usize;

    /// Runs one operation of a client. `number` is the operation's own.
    fn operate(
        &self,
        conn: &mut Conn,
        dice: &mut Dice,
        client_and_number: (usize, u64),
    ) -> impl Future<Output = Result<(), Error>> + Send;
}

impl Setup {
    /// Connects to the first server from this one on that answers.
    async fn connect(&self, first: usize) -> Result<Conn> {
        let deadline = Instant::now() + PATIENCE;
        for server in self.servers.iter().cycle().skip(first) {
            let level = format!("SET transaction_isolation = '{}'", self.level);
            let options = OptsBuilder::from_opts(server.clone()).db_name(Some(&self.database));
            let connecting = Conn::new(options.setup(vec![level]).client_found_rows(true));
            match timeout(Duration::from_secs(2), connecting).await {
                Ok(Ok(conn)) => return Ok(conn),
                failed => ensure!(Instant::now() < deadline, "cannot connect: {failed:?}"),
            }
            sleep(Duration::from_millis(50)).await;
        }
        anyhow::bail!("no server")
    }

    async fn create(&self, statements: impl IntoIterator<Item = String>) -> Result<()> {
        let mut conn = self.connect(0).await?;
        for sql in statements {
            if self.is_sharded || !sql.starts_with("ALTER VSCHEMA") {
                conn.query_drop(&sql).await.context(sql)?;
            }
        }
        Ok(())
    }

    /// Runs all operations, and counts their errors.
    async fn drive<W: Workload>(&self, workload: &Arc<W>) -> Result<Outcome> {
        let (next, mut clients) = (Arc::new(AtomicU64::new(1)), JoinSet::new());
        for client in 0..W::CLIENTS {
            let (setup, workload, next) = (self.clone(), Arc::clone(workload), Arc::clone(&next));
            clients.spawn(async move { setup.client(client, &*workload, &next).await });
        }
        let mut outcome = Outcome::default();
        while let Some(errors) = clients.join_next().await {
            for error in errors?? {
                let code = code(&error);
                *outcome.errors.entry(code).or_default() += 1;
                if !matches!(code, 1062 | 1452) {
                    outcome.messages.insert(code, error.to_string());
                }
            }
        }
        Ok(outcome)
    }

    async fn client(
        &self,
        own: usize,
        workload: &impl Workload,
        next: &AtomicU64,
    ) -> Result<Vec<Error>> {
        let mut dice = Dice::new(self.seed.wrapping_mul(1_000) + own as u64);
        let (mut conn, mut errors) = (self.connect(own).await?, Vec::new());
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number > self.operations {
                return Ok(errors);
            }
            let done = timeout(
                PATIENCE,
                workload.operate(&mut conn, &mut dice, (own, number)),
            )
            .await;
            let Err(error) = done.context("an operation does not end")? else {
                continue;
            };
            errors.push(error);
            if conn.query_drop("ROLLBACK").await.is_err() {
                conn = self.connect(own + errors.len()).await?;
            }
        }
    }
}
