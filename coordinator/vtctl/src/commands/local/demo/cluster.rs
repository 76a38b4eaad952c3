//! What the demo does to its cluster: vtctl commands, SQL through the routers, and a crash of the primary.

use std::{
    env,
    ffi::OsStr,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use nix::sys::signal::Signal;
use serde::Serialize;
use tokio::{process::Command, time::timeout};

use crate::{
    client::Client,
    commands::local::{
        existing,
        up::{POLL_INTERVAL, UP_TIMEOUT},
        write::routers,
    },
    failure::{Failure, Kind},
    fetch::fetch_set,
    local::{cluster::Cluster, guard, login::Login},
    views::replica_set::ReplicaSet,
    writer::{self, Writers},
};

/// A last-resort timeout. Each command has a shorter one of its own, with a better message.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(900);
const WRITERS_PER_ROUTER: usize = 4;
/// Few writers: a workflow throttles itself under load, and with more, six servers on a small machine never catch up.
const WRITERS_PER_ROUTER_IN_WORKFLOWS: usize = 1;
/// Writes that must be acknowledged before the crash, and again after the failover.
const WRITES: usize = 1_000;

pub struct DemoCluster {
    pub cluster: Cluster,
    client: Client,
    routers: Vec<Login>,
}

/// The effect of a primary's crash on the clients.
#[derive(Debug, Serialize)]
pub struct Failover {
    killed: String,
    primary: String,
    longest_pause_ms: u128,
    pub acknowledged: usize,
    pub lost: usize,
}

impl Failover {
    pub fn text(&self) -> String {
        format!(
            "killed {}, and {} is now the primary; writes paused for {} ms; {} of {} were lost",
            self.killed, self.primary, self.longest_pause_ms, self.lost, self.acknowledged
        )
    }
}

/// The effect of a workflow on the clients.
#[derive(Debug, Default, Serialize)]
pub struct Sharding {
    longest_pause_ms: u128,
    errors: u64,
    pub acknowledged: usize,
    pub lost: usize,
}

impl Sharding {
    pub fn text(&self) -> String {
        if self.acknowledged == 0 {
            return "an earlier run has done that already".to_owned();
        }
        format!(
            "writes paused for {} ms, and clients saw {} errors; {} of {} were lost",
            self.longest_pause_ms, self.errors, self.lost, self.acknowledged
        )
    }
}

impl DemoCluster {
    pub async fn start(
        dir: &Path,
        base_port: Option<u16>,
        mysql_prefix: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let port = base_port.map(|it| it.to_string());
        let mut words: Vec<&OsStr> = vec!["local".as_ref(), "up".as_ref()];
        if let Some(port) = &port {
            words.extend([OsStr::new("--base-port"), port.as_ref()]);
        }
        if let Some(prefix) = mysql_prefix {
            words.extend([OsStr::new("--mysql-prefix"), prefix.as_ref()]);
        }
        vtctl(dir, &words).await?;
        let cluster = existing(dir)?;
        Ok(Self {
            client: Client::new(
                cluster.coordinator_addresses(),
                cluster.operator_tls(),
                UP_TIMEOUT,
            ),
            routers: routers(&cluster)?,
            cluster,
        })
    }

    /// Runs another vtctl command on this cluster, and returns its standard output.
    pub async fn vtctl(&self, words: &[&str]) -> anyhow::Result<String> {
        let words: Vec<&OsStr> = words.iter().map(OsStr::new).collect();
        vtctl(&self.cluster.dir, &words).await
    }

    /// A path in the cluster's directory.
    pub fn path(&self, name: &str) -> anyhow::Result<String> {
        let path = self.cluster.dir.join(name);
        let text = path
            .to_str()
            .context("the name of the directory is not UTF-8")?;
        Ok(text.to_owned())
    }

    pub async fn execute(&self, keyspace: &str, sql: &str) -> anyhow::Result<()> {
        let router = self.routers.first().context("the cluster has no router")?;
        query(router, keyspace, sql).await.map(drop)
    }

    /// Counts the rows of a table or a join. All routers must agree.
    pub async fn count_at_each_router(&self, keyspace: &str, tables: &str) -> anyhow::Result<u64> {
        let sql = format!("SELECT COUNT(*) FROM {tables}");
        let mut counts = Vec::new();
        for router in &self.routers {
            counts.extend(query(router, keyspace, &sql).await?);
        }
        counts.dedup();
        ensure!(
            counts.len() == 1,
            "the routers disagree on {sql}: {counts:?}"
        );
        Ok(counts[0])
    }

    pub async fn primary(&mut self) -> anyhow::Result<String> {
        Ok(self.healthy_after(0).await?.0)
    }

    /// The keyspace as `vtctl keyspace list` shows it.
    pub async fn keyspace(&self, name: &str) -> anyhow::Result<Option<serde_json::Value>> {
        let listed = self.vtctl(&["keyspace", "list", "-o", "json"]).await?;
        let listed: Vec<serde_json::Value> = serde_json::from_str(&listed)?;
        Ok(listed.into_iter().find(|it| it["name"] == name))
    }

    /// Shards the keyspace, unless an earlier run has done so.
    pub async fn shard(&self, keyspace: &str, vschema: &str) -> anyhow::Result<Sharding> {
        let listed = self.keyspace(keyspace).await?;
        if listed.is_some_and(|it| it["shards"][1].is_object()) {
            return Ok(Sharding::default());
        }
        let file = self.path(&format!("examples/{keyspace}-vschema.json"))?;
        crate::disk::write(file.as_ref(), 0o644, vschema)?;
        let shard = [
            "keyspace",
            "shard",
            keyspace,
            "--vschema",
            &file,
            "--switch",
        ];
        self.under_writers(keyspace, &shard).await
    }

    /// Moves the upper half of the shards to a second replica set, unless an earlier run has.
    pub async fn grow(&self, keyspace: &str) -> anyhow::Result<Sharding> {
        let listed = self.keyspace(keyspace).await?.unwrap_or_default();
        if listed["shards"]
            .as_array()
            .and_then(|it| it.last())
            .is_some_and(|it| it["replica_set"] == "second")
        {
            return Ok(Sharding::default());
        }
        self.vtctl(&["local", "up", "--replica-sets", "2"]).await?;
        let shards = format!("{keyspace}/80-");
        self.under_writers(keyspace, &["shard", "move", &shards, "--to", "second"])
            .await
    }

    /// Runs a command that starts and switches a workflow, then completes the workflow, while clients keep writing.
    async fn under_writers(&self, keyspace: &str, command: &[&str]) -> anyhow::Result<Sharding> {
        let writers =
            Writers::start(&self.routers, keyspace, WRITERS_PER_ROUTER_IN_WORKFLOWS).await?;
        ensure!(
            writers.go_on(WRITES, UP_TIMEOUT).await,
            "the cluster accepts no writes"
        );
        // The writers are slowed: at full speed they use all CPU of a small machine, and the copy is throttled.
        writers.slow_down();
        writers.forget_gaps();
        self.vtctl(command).await?;
        self.vtctl(&["workflow", "complete", keyspace]).await?;
        ensure!(
            writers.go_on(WRITES / 10, UP_TIMEOUT).await,
            "writes did not resume after the switch"
        );
        let ledger = writers.finish().await;
        let lost = writer::missing(&self.routers[0], keyspace, &ledger).await?;
        Ok(Sharding {
            longest_pause_ms: ledger.longest_gap.as_millis(),
            errors: ledger.client_errors(),
            acknowledged: ledger.acknowledged.len(),
            lost: lost.len(),
        })
    }

    pub async fn kill_primary(&mut self, keyspace: &str) -> anyhow::Result<Failover> {
        let (killed, epoch) = self.healthy_after(0).await?;
        let mysqld = guard::status(&self.cluster.data_dir(&killed)).await.mysqld;
        let mysqld = mysqld.with_context(|| format!("mysqld of {killed} is not running"))?;
        let writers = Writers::start(&self.routers, keyspace, WRITERS_PER_ROUTER).await?;
        ensure!(
            writers.go_on(WRITES, UP_TIMEOUT).await,
            "the cluster accepts no writes"
        );
        writers.forget_gaps();
        mysqld.signal(Signal::SIGKILL)?;
        ensure!(
            writers.go_on(WRITES, UP_TIMEOUT).await,
            "writes did not resume after the crash"
        );
        let ledger = writers.finish().await;
        let (primary, _) = self.healthy_after(epoch).await?;
        Ok(Failover {
            killed,
            primary,
            longest_pause_ms: ledger.longest_gap.as_millis(),
            acknowledged: ledger.acknowledged.len(),
            lost: writer::missing(&self.routers[0], keyspace, &ledger)
                .await?
                .len(),
        })
    }

    /// Waits for a later epoch in which both replicas acknowledge. Returns the primary and the epoch.
    async fn healthy_after(&mut self, epoch: u64) -> anyhow::Result<(String, u64)> {
        let deadline = Instant::now() + UP_TIMEOUT;
        while Instant::now() < deadline {
            let set = fetch_set(&mut self.client, "main").await?;
            if set.epoch > epoch
                && is_healthy(&set)
                && let Some(primary) = set.primary
            {
                return Ok((primary, set.epoch));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let message = format!(
            "the replica set is not healthy after {} s",
            UP_TIMEOUT.as_secs()
        );
        let next = format!("run `vtctl --dir {} status`", self.cluster.dir.display());
        Err(Failure::new(Kind::Failed, message).next(next).into())
    }
}

fn is_healthy(set: &ReplicaSet) -> bool {
    let ackers = set
        .tablets
        .iter()
        .filter(|it| it.acker)
        .filter_map(|it| it.report.as_ref());
    let ackers = ackers.filter(|it| it.semi_sync_replica == Some(true));
    set.missing(3).is_none() && ackers.count() == 2
}

async fn query(router: &Login, keyspace: &str, sql: &str) -> anyhow::Result<Option<u64>> {
    let mut connection = router.connect(Some(keyspace)).await?;
    let answer = timeout(UP_TIMEOUT, connection.query_first(sql)).await;
    let answer = answer.with_context(|| format!("timeout in {sql}"))?;
    answer.with_context(|| format!("cannot run {sql}"))
}

/// Runs vtctl as a child process, which keeps its progress lines and tables out of the demo's output.
async fn vtctl(dir: &Path, words: &[&OsStr]) -> anyhow::Result<String> {
    let running = Command::new(env::current_exe().context("cannot find this program's file")?)
        .arg("--dir")
        .arg(dir)
        .args(words)
        // These variables would point the command at another cluster.
        .env_remove("VT_COORDINATORS")
        .env_remove("VT_TLS_DIR")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    // Only the first two arguments are shown, because the others may be secret.
    let name = words[..2].join(OsStr::new(" "));
    let failed = format!("`vtctl {}` failed", name.display());
    let output = timeout(COMMAND_TIMEOUT, running)
        .await
        .context(failed.clone())??;
    let log = String::from_utf8_lossy(&output.stderr);
    let reason = log.split_once("error: ").map_or(&*log, |it| it.1);
    ensure!(output.status.success(), "{failed}: {}", reason.trim_end());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
