//! A soak test of routers. Sessions of every kind connect, run statements, check that every result is their own, and
//! disconnect, most of them cleanly. Meanwhile server connections are killed, misbehaving clients connect, and the
//! primary is switched. The test fails on a row, variable, table or warning from another session, on session state that
//! is lost without an error, and on resource use that grows with time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::Context;
use mysql_async::prelude::Queryable;
use serde::Serialize;
use tokio::task::JoinSet;

use self::{usage::Usage, visit::Visitors};
use crate::cluster::{
    local::{LocalCluster, REPLICA_SET, Shape},
    login::Login,
};

mod faults;
pub mod usage;
mod visit;

pub const KEYSPACE: &str = "commerce";
/// The number of concurrent sessions on each router.
const VISITORS_PER_ROUTER: usize = 16;
/// The interval between two samples of resource use.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Disconnected sessions must have been released within this time, on the servers too.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(30);
const SETTLE_PAUSE: Duration = Duration::from_millis(500);
/// The most failure messages that are kept in full.
const WRONG_MAX: usize = 20;

/// The counters that all sessions share.
#[derive(Clone, Debug, Default)]
pub struct Log(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    done: BTreeMap<&'static str, u64>,
    errors: BTreeMap<u16, u64>,
    wrong_count: u64,
    wrong: Vec<String>,
}

impl Log {
    fn with<T>(&self, change: impl FnOnce(&mut Counts) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn count(&self, what: &'static str) {
        self.with(|counts| *counts.done.entry(what).or_default() += 1);
    }

    fn error(&self, code: u16) {
        self.with(|counts| *counts.errors.entry(code).or_default() += 1);
    }

    fn wrong(&self, what: String) {
        self.with(|counts| {
            counts.wrong_count += 1;
            if counts.wrong.len() < WRONG_MAX {
                counts.wrong.push(what);
            }
        });
    }
}

/// The result of a soak run.
#[derive(Debug, Serialize)]
pub struct Report {
    pub seed: u64,
    pub seconds: u64,
    /// How often each session action and each injected fault occurred, by name.
    pub done: BTreeMap<&'static str, u64>,
    /// How often clients got each permitted error, by error code.
    pub errors: BTreeMap<u16, u64>,
    pub usage: Vec<usage::UsageSample>,
    pub wrong_count: u64,
    pub wrong: Vec<String>,
}

/// Runs the soak test on a new cluster for `seconds`.
pub async fn run(seed: u64, seconds: u64) -> anyhow::Result<Report> {
    let cluster = LocalCluster::up(Shape::OneSet).await?;
    let create = ["keyspace", "create", KEYSPACE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&create).await?;
    run_on(&cluster, seed, seconds).await
}

/// Runs the soak test on an existing cluster that has the keyspace.
pub async fn run_on(cluster: &LocalCluster, seed: u64, seconds: u64) -> anyhow::Result<Report> {
    let logins = cluster.routers().await?;
    prepare(&logins).await?;
    let mut usage = Usage::of(cluster).await?;
    let log = Log::default();
    let visitors = Visitors::new(seed, log.clone());
    let mut sessions = JoinSet::new();
    let (stop, stopped) = tokio::sync::watch::channel(false);
    for (number, login) in logins.iter().enumerate() {
        for place in 0..VISITORS_PER_ROUTER {
            let place = (number * VISITORS_PER_ROUTER + place) as u64;
            sessions.spawn(visitors.come_and_go(place, login.clone(), stopped.clone()));
        }
    }
    let end = Instant::now() + Duration::from_secs(seconds);
    let work = async {
        while Instant::now() < end {
            tokio::time::sleep(LOOK_INTERVAL).await;
            usage.look().await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        result = work => result?,
        result = faults::rage(seed, cluster, &logins, &log) => result?,
    }
    stop.send_replace(true);
    while let Some(ended) = sessions.join_next().await {
        ended.context("a session of the soak broke off")?;
    }
    settle(&logins, &log).await?;
    let (lines, wrong) = usage.end().await?;
    wrong.into_iter().for_each(|what| log.wrong(what));
    Ok(log.with(|counts| Report {
        seed,
        seconds,
        done: std::mem::take(&mut counts.done),
        errors: std::mem::take(&mut counts.errors),
        usage: lines,
        wrong_count: counts.wrong_count,
        wrong: std::mem::take(&mut counts.wrong),
    }))
}

async fn prepare(logins: &[Login]) -> anyhow::Result<()> {
    let first = logins.first().context("a cluster without routers")?;
    let mut session = first.connect(Some(KEYSPACE)).await?;
    let create = "CREATE TABLE IF NOT EXISTS visit (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, tag BIGINT UNSIGNED NOT NULL, \
                  mark BIGINT UNSIGNED NOT NULL, KEY (tag), UNIQUE KEY (mark))";
    session.query_drop(create).await?;
    session.disconnect().await?;
    Ok(())
}

/// Waits, after all clients have disconnected, until each router lists only the session that queries it.
async fn settle(logins: &[Login], log: &Log) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_TIME_MAX;
    for login in logins {
        let mut session = login.connect(Some(KEYSPACE)).await?;
        loop {
            let listed: Vec<mysql_async::Row> = session.query("SHOW VITRAIL SESSIONS").await?;
            if listed.len() == 1 {
                break;
            }
            if Instant::now() >= deadline {
                let port = login.port;
                log.wrong(format!(
                    "{} sessions are left on the router at port {port}",
                    listed.len() - 1
                ));
                break;
            }
            tokio::time::sleep(SETTLE_PAUSE).await;
        }
        session.disconnect().await?;
    }
    Ok(())
}
