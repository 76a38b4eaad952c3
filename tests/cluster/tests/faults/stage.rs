//! The cluster that the faults are injected into, and the helpers that read its findings.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use serde::Deserialize;
use vt_kit::eventually_ok;
use vt_kit::faults::signal;
use vt_tests::cluster::{
    local::{LocalCluster, PATIENCE, TABLETS},
    view::{Overview, Process},
};

use super::{Done, Fault, prometheus::Prometheus};
use crate::{KEYSPACE, primary};

/// More than the 5 GB of free space below which a disk is reported as nearly full.
const DISK_BYTES: u64 = 6 << 30;

#[derive(Debug, Deserialize)]
struct Finding {
    id: String,
    severity: String,
    sentence: String,
    next_step: String,
}

pub struct Stage {
    pub cluster: LocalCluster,
    /// The cluster before the fault.
    pub before: Overview,
    fault: Option<(&'static Fault, Prometheus)>,
}

impl Stage {
    pub async fn up() -> anyhow::Result<Self> {
        let cluster = LocalCluster::up_on_disks_of(DISK_BYTES).await?;
        let stage = Self {
            before: cluster.overview().await?,
            cluster,
            fault: None,
        };
        stage
            .vtctl(&format!("keyspace create {KEYSPACE} --replica-set main"))
            .await?;
        stage
            .sql("CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)")
            .await?;
        Ok(stage)
    }

    pub async fn begin(&mut self, fault: &'static Fault) -> Done {
        self.settle().await?;
        self.fault = Some((
            fault,
            Prometheus::start(self.before.processes.clone()).await?,
        ));
        Ok(())
    }

    /// Discards the metrics scraped so far, and restarts scraping for the current fault.
    pub async fn begin_anew(&mut self) -> Done {
        let (fault, _) = self.fault.take().context("a fault")?;
        self.begin(fault).await
    }

    /// Waits until the cluster is healthy, with two ackers, and records that as the state before the fault.
    pub async fn settle(&mut self) -> Done {
        let is_whole = |it: &Overview| {
            it.is_whole()
                && it
                    .replica_set
                    .iter()
                    .all(|it| it.ackers.len() == TABLETS - 1)
        };
        self.before = self.cluster.wait("two ackers", is_whole).await?;
        Ok(())
    }

    /// Waits until the fault's expected findings are reported and its expected alerts fire.
    pub async fn is_told(&mut self) -> Done {
        let (fault, prometheus) = self.fault.as_mut().context("a fault")?;
        for id in fault.findings.split_whitespace() {
            let found =
                wait_for_findings(&self.cluster, |all| all.iter().any(|it| it.id == id)).await;
            for it in found
                .with_context(|| format!("no {id}"))?
                .iter()
                .filter(|it| it.id == id)
            {
                ensure!(!it.next_step.is_empty(), "{it:?}");
                println!("     {id}: {}. {}.", it.sentence, it.next_step);
            }
        }
        // Require two passes in a row: a check repeats the last scrape, so a transient state could pass once.
        let (began, mut right) = (Instant::now(), 0);
        while right < 2 {
            match prometheus.fires(fault.alerts).await {
                Ok(()) => right += 1,
                Err(error) if began.elapsed() > PATIENCE => return Err(error),
                Err(_) => right = 0,
            }
        }
        Ok(())
    }

    /// Repairs the fault, and waits until no finding is more severe than a note.
    pub async fn mend(&mut self) -> Done {
        self.fault = None;
        for disk in self.cluster.disks() {
            disk.thaw()?;
            disk.free()?;
        }
        for pid in self
            .before
            .processes
            .iter()
            .flat_map(|it| [it.pid, it.mysqld_pid])
        {
            // Errors are ignored, because many of these processes have exited.
            drop(signal(pid, "CONT"));
        }
        self.cluster.heal().await?;
        let is_well = |all: &[Finding]| all.iter().all(|it| it.severity == "note");
        wait_for_findings(&self.cluster, is_well).await.map(drop)
    }

    pub async fn vtctl(&self, line: &str) -> anyhow::Result<String> {
        self.cluster.vtctl(&Vec::from_iter(line.split(' '))).await
    }

    /// Runs SQL through a router.
    pub async fn sql(&self, text: &str) -> Done {
        self.cluster
            .vtctl(&["sql", "--keyspace", KEYSPACE, "-e", text])
            .await
            .map(drop)
    }

    /// Runs SQL directly on a tablet's mysqld. Locks last as long as the returned connection.
    pub async fn at(&self, alias: &str, text: &str) -> anyhow::Result<Conn> {
        let mut connection = Conn::new(self.cluster.admin(alias, KEYSPACE)?).await?;
        connection.query_drop(text).await?;
        Ok(connection)
    }

    /// A session at the router of a tablet.
    pub async fn client(&self, alias: &str) -> anyhow::Result<Conn> {
        let address = &self.agent(alias).serves;
        let mut routers = self.cluster.routers().await?.into_iter();
        let router = routers.find(|it| address.ends_with(&format!(":{}", it.port)));
        router.context("its router")?.connect(Some(KEYSPACE)).await
    }

    pub fn agent(&self, alias: &str) -> &Process {
        self.before.agent(alias)
    }

    pub fn primary(&self) -> String {
        primary(&self.before).0
    }

    pub fn replicas(&self) -> Vec<String> {
        let aliases = self.before.agents().filter_map(|it| it.tablet.clone());
        aliases.filter(|it| *it != self.primary()).collect()
    }

    pub fn replica(&self) -> String {
        self.replicas().remove(0)
    }
}

async fn wait_for_findings(
    cluster: &LocalCluster,
    is_right: impl Fn(&[Finding]) -> bool,
) -> anyhow::Result<Vec<Finding>> {
    eventually_ok("the doctor's findings", async || {
        let findings = cluster.json::<Vec<Finding>>(&["doctor"]).await?;
        anyhow::ensure!(is_right(&findings), "doctor says {findings:#?}");
        Ok(findings)
    })
    .await
}
