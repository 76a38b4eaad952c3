//! Creates the cluster on its hosts, queries it, and repairs it after faults.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use mysql_async::{Row, prelude::Queryable};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::process::Command;

use super::{
    FRONT, HOSTS, HOSTS_MAX, KEYSPACE, REPLICA_SET, Set, alias,
    files::Files,
    host::{Host, Program},
    timeline::Why,
};
use crate::{
    cluster::{
        login::Login,
        view::{Cluster, ReplicaSet},
    },
    testbed::{namespaces, network},
};

/// The timeout of a wait: longer than any step takes, even on a slow machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
/// The timeout of the first start, which initializes three data directories.
const FIRST_START: Duration = Duration::from_secs(300);
/// The default timeout of a `vtctl` command.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval. Each poll starts a program, which takes CPU time from the servers on a two-core machine.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// All kinds of process that run on a test host.
pub const EVERYTHING: &[Program] = &[
    Program::Coordinator,
    Program::Agent,
    Program::Guard,
    Program::Mysqld,
];

/// A running test cluster. Its processes are killed when its Linux namespaces are removed.
pub struct Testbed {
    pub files: Files,
    pub hosts: Vec<Host>,
}

/// An event, as `vtctl events` reports it.
#[derive(Clone, Debug, Deserialize)]
pub struct Event {
    pub sequence: u64,
    pub time: String,
    pub kind: String,
    pub message: String,
}

impl Testbed {
    /// Creates the network, disks and files, starts all programs, and waits until the keyspace is writable. Must run in
    /// its own [`namespaces`].
    pub async fn make(programs: &Path, directory: &Path) -> anyhow::Result<Self> {
        namespaces::hide_names()?;
        network::make(HOSTS_MAX).context("make a network between namespaces")?;
        let files = Files::write(programs, directory)?;
        let hosts = (0..=FRONT).map(|number| Host::make(number, &files));
        let mut bed = Self {
            hosts: hosts.collect::<anyhow::Result<_>>()?,
            files,
        };
        bed.hosts.iter_mut().try_for_each(Host::start)?;
        bed.wait_until_whole(FIRST_START).await?;
        let create = ["keyspace", "create", KEYSPACE, "--replica-set", REPLICA_SET];
        bed.vtctl(&create).await?;
        Ok(bed)
    }

    /// Starts three more hosts, with the tablets of the second replica set, and waits until it serves.
    pub async fn add_second_set(&mut self) -> anyhow::Result<()> {
        for number in Set::Second.hosts() {
            self.files.write_host(number)?;
            self.hosts.push(Host::make(number, &self.files)?);
            self.hosts[number].start()?;
        }
        self.wait_until_whole(FIRST_START).await.map(drop)
    }

    pub fn has_second_set(&self) -> bool {
        self.hosts.len() == HOSTS_MAX
    }

    /// Copies binary logs and relay logs off the disks before those are removed, to help explain why tablets differ.
    pub fn keep_logs(&self) -> anyhow::Result<()> {
        for host in (0..self.hosts.len()).filter(|host| *host != FRONT) {
            let kept = self.files.directory.join(format!("logs{host}"));
            fs::create_dir(&kept)?;
            let data = self.files.disk(host).join("data");
            for entry in fs::read_dir(&data)
                .with_context(|| format!("read {}", data.display()))?
                .flatten()
            {
                let name = entry.file_name();
                let is_log = |start: &&str| name.as_encoded_bytes().starts_with(start.as_bytes());
                if ["binlog.", "relay."].iter().any(is_log) {
                    fs::copy(entry.path(), kept.join(&name))?;
                }
            }
        }
        Ok(())
    }

    /// Repairs all faults, starts all programs, and waits up to `limit` for the cluster to be healthy.
    pub async fn heal(&mut self, limit: Duration) -> anyhow::Result<ReplicaSet> {
        network::heal(self.hosts.len())?;
        self.hosts.iter_mut().try_for_each(Host::heal)?;
        self.wait_until_whole(limit).await
    }

    /// Restarts the agents to reset their restart back-off. Trials kill the same mysqld repeatedly, and its agent would
    /// otherwise wait longer each time before restarting it.
    pub async fn forget_ends(&mut self) -> anyhow::Result<()> {
        for host in &mut self.hosts {
            host.kill(&[Program::Agent])?;
            host.start()?;
        }
        self.wait_until_whole(PATIENCE).await?;
        Ok(())
    }

    /// Waits until each replica set's primary serves and all replicas replicate and acknowledge. Returns the first set.
    pub async fn wait_until_whole(&self, limit: Duration) -> anyhow::Result<ReplicaSet> {
        if self.has_second_set() {
            self.wait_for(Set::Second, "a whole second set", limit, is_whole)
                .await?;
        }
        match self.wait("a whole cluster", limit, is_whole).await {
            Ok(set) => Ok(set),
            Err(error) => Err(error.context(self.story().await)),
        }
    }

    /// Collects the coordinators' and servers' status of the replica set, to diagnose why it is not healthy.
    async fn story(&self) -> String {
        let mut story = String::from("not whole:");
        let asked: [&[&str]; 2] = [
            &["-o", "json", "replica-set", "show", REPLICA_SET],
            &["-o", "json", "tablet", "list"],
        ];
        for arguments in asked {
            let said = self.vtctl(arguments).await;
            story += &format!("\n{}", said.unwrap_or_else(|error| format!("{error:#}")));
        }
        for (alias, login) in self.tablets() {
            story += &format!("\n{alias}");
            let said = tokio::time::timeout(ANSWER_TIMEOUT, said_by(&login)).await;
            match said.unwrap_or_else(|_| anyhow::bail!("does not answer")) {
                Ok(said) => story += &said,
                Err(error) => story += &format!(": {error:#}"),
            }
        }
        story
    }

    /// Waits for a state of the first replica set.
    pub async fn wait(
        &self,
        what: &str,
        limit: Duration,
        is_there: impl Fn(&ReplicaSet) -> bool,
    ) -> anyhow::Result<ReplicaSet> {
        self.wait_for(Set::Main, what, limit, is_there).await
    }

    /// Waits for a state of a replica set.
    pub async fn wait_for(
        &self,
        set: Set,
        what: &str,
        limit: Duration,
        is_there: impl Fn(&ReplicaSet) -> bool,
    ) -> anyhow::Result<ReplicaSet> {
        let deadline = Instant::now() + limit;
        loop {
            let found = self.show(set).await;
            match found {
                Ok(set) if is_there(&set) => return Ok(set),
                found if Instant::now() >= deadline => {
                    anyhow::bail!("waited in vain for {what}; at last there was {found:#?}")
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The state of the first replica set.
    pub async fn replica_set(&self) -> anyhow::Result<ReplicaSet> {
        self.show(Set::Main).await
    }

    /// The state of a replica set.
    pub async fn show(&self, set: Set) -> anyhow::Result<ReplicaSet> {
        self.json(&["replica-set", "show", set.name()]).await
    }

    /// The host whose coordinator is the leader.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        let cluster: Cluster = self.json(&["cluster", "show"]).await?;
        let leader = usize::try_from(cluster.leader_id)?.checked_sub(1);
        leader.context("a leader")
    }

    /// Transfers leadership to this host's coordinator, unless it is the leader already.
    pub async fn lead(&self, host: usize) -> anyhow::Result<()> {
        if self.leader().await? != host {
            let id = (host + 1).to_string();
            self.vtctl(&["coordinator", "transfer", "--to", &id])
                .await?;
        }
        Ok(())
    }

    /// The output of `vtctl why` about the last change of primary.
    pub async fn why(&self) -> anyhow::Result<Why> {
        self.json(&["why", REPLICA_SET]).await
    }

    /// The events after this sequence number.
    pub async fn events_after(&self, sequence: u64) -> anyhow::Result<Vec<Event>> {
        let events: Vec<Event> = self.json(&["events", "--limit", "1000"]).await?;
        let later = events.into_iter().filter(|event| event.sequence > sequence);
        Ok(later.collect())
    }

    /// Runs `vtctl` on this cluster and returns its output. A failure becomes an error with its message.
    pub async fn vtctl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.vtctl_within(arguments, ANSWER_TIMEOUT).await
    }

    /// Like `vtctl`, with a custom timeout for slow commands.
    pub async fn vtctl_within(
        &self,
        arguments: &[&str],
        limit: Duration,
    ) -> anyhow::Result<String> {
        let running = Command::new(self.files.programs.join("vtctl"))
            .arg("--coordinators")
            .arg(self.files.coordinators())
            .arg("--tls-dir")
            .arg(self.files.operator())
            .arg("--timeout")
            .arg(limit.as_secs().to_string())
            .args(arguments)
            .stdin(std::process::Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(2 * limit, running).await;
        let output = output.context("vtctl does not end")??;
        let words = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "vtctl {}: {}: {words}",
            arguments.join(" "),
            output.status
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> anyhow::Result<T> {
        let answer = self.vtctl(&[&["-o", "json"], arguments].concat()).await?;
        serde_json::from_str(&answer).context("read what vtctl says")
    }

    /// Each tablet's alias, and a login for connecting directly to its mysqld.
    pub fn tablets(&self) -> Vec<(String, Login)> {
        let tablet = |host| (alias(host), self.files.mysqld(host));
        (0..HOSTS).map(tablet).collect()
    }
}

/// A server's replication status and process list, as text.
async fn said_by(login: &Login) -> anyhow::Result<String> {
    let mut conn = login.connect(None).await?;
    let mut said = String::new();
    for sql in [
        "SELECT @@server_uuid, @@gtid_executed",
        "SHOW REPLICA STATUS",
        "SELECT * FROM performance_schema.replication_applier_status_by_worker",
        "SHOW FULL PROCESSLIST",
    ] {
        let rows: Vec<Row> = conn.query(sql).await?;
        for row in rows {
            said += "\n  ";
            for (column, value) in row.columns_ref().iter().zip(row.clone().unwrap()) {
                said += &format!("{}={} ", column.name_str(), value.as_sql(false));
            }
        }
    }
    Ok(said)
}

/// The host whose tablet is the primary.
pub fn primary(set: &ReplicaSet) -> anyhow::Result<usize> {
    let primary = set.primary.as_deref();
    let host = (0..HOSTS_MAX).find(|host| primary == Some(&alias(*host)));
    host.with_context(|| format!("no primary: {set:#?}"))
}

fn is_whole(set: &ReplicaSet) -> bool {
    let is_level = |tablet: &crate::cluster::view::Tablet| {
        let is_primary = set.primary.as_ref() == Some(&tablet.alias);
        let Some(report) = &tablet.report else {
            return false;
        };
        if is_primary {
            report.super_read_only == Some(false) && report.semi_sync_source == Some(true)
        } else {
            report.super_read_only == Some(true) && tablet.acker && report.follows()
        }
    };
    set.serving
        && set.phase == "stable"
        && set.tablets.len() == HOSTS
        && set.tablets.iter().all(is_level)
}
