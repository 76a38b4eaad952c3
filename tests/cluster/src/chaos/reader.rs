//! Read-only clients. Every row that they read from a writable primary must still exist at the end.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mysql_async::{Conn, prelude::Queryable};
use tokio::task::JoinSet;

use super::KEYSPACE;
use crate::cluster::login::Login;

/// How many of the newest rows each query reads.
const ROWS: usize = 20;
/// The pause between two reads.
const PAUSE: Duration = Duration::from_millis(100);
/// A reader reconnects if its server does not answer within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Rows that are written directly to a server, bypassing the routers, have ids from this value up.
pub const STRANGERS: u64 = 1 << 60;

/// The running readers.
pub struct Readers {
    seen: Arc<Mutex<BTreeSet<u64>>>,
    tasks: JoinSet<()>,
}

impl Readers {
    /// Starts one reader for each server.
    pub fn start(logins: Vec<Login>) -> Self {
        let mut readers = Self {
            seen: Arc::default(),
            tasks: JoinSet::new(),
        };
        for login in logins {
            let seen = readers.seen.clone();
            readers.tasks.spawn(async move {
                loop {
                    let reading = read(&login, &seen);
                    drop(reading.await);
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        readers
    }

    /// Stops the readers, and returns the ids of all rows that they read from a writable server.
    pub async fn finish(mut self) -> BTreeSet<u64> {
        self.tasks.shutdown().await;
        std::mem::take(&mut *self.seen.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Reads until something fails.
async fn read(login: &Login, seen: &Mutex<BTreeSet<u64>>) -> anyhow::Result<()> {
    let connecting = Conn::new(login.options(Some(KEYSPACE)));
    let mut session = tokio::time::timeout(ANSWER_TIMEOUT, connecting).await??;
    // Read the read-only flags in the same statement, so that they apply to these rows.
    let query = format!(
        "SELECT id, @@GLOBAL.read_only OR @@GLOBAL.super_read_only FROM acknowledged_write ORDER BY id DESC LIMIT {ROWS}"
    );
    loop {
        let rows: Vec<(u64, bool)> =
            tokio::time::timeout(ANSWER_TIMEOUT, session.query(&query)).await??;
        let open = rows
            .into_iter()
            .filter(|(id, closed)| !closed && *id < STRANGERS);
        seen.lock()
            .unwrap_or_else(PoisonError::into_inner)
            .extend(open.map(|(id, _)| id));
        tokio::time::sleep(PAUSE).await;
    }
}
