//! Runs a scenario on a cluster. Starting a cluster takes longer than most scenarios, so the regular tests share one.
//!
//! Each test is a process of its own, so the shared cluster lives in the folder that `VT_SHARED_CLUSTER` names, and
//! `tests/scripts/run-tests` removes it at the end. A scenario that passes leaves it healthy and empty. If a scenario
//! fails or is killed, the next one starts a new cluster.

use std::{env, fs, path::PathBuf};

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use serde::Deserialize;
use vt_kit::{PATIENCE, eventually_ok};

use super::local::{LocalCluster, Shape};

/// A marker file with the cluster's shape. It exists while the cluster can be reused for the next scenario.
const READY: &str = "ready";

#[derive(Deserialize)]
struct Named {
    name: String,
}

#[derive(Deserialize)]
struct Tablet {
    alias: String,
    replica_set: String,
    role: String,
}

/// Runs a scenario on a new cluster. If it fails, the events and logs are printed.
pub async fn on_own_cluster(
    shape: Shape,
    scenario: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let cluster = LocalCluster::up(shape).await?;
    cluster.explained(scenario(&cluster).await).await
}

/// Runs a scenario on the shared cluster. The scenario may create keyspaces, users and stores, and kill processes. It
/// must undo any other change.
pub async fn on_shared_cluster(
    shape: Shape,
    scenario: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(folder) = env::var_os("VT_SHARED_CLUSTER").map(PathBuf::from) else {
        return on_own_cluster(shape, scenario).await;
    };
    let mut cluster = LocalCluster::at(folder).await?;
    let (ready, wanted) = (cluster.dir().join(READY), format!("{shape:?}"));
    if fs::read_to_string(&ready).is_ok_and(|found| found == wanted) {
        fs::remove_file(&ready)?;
    } else {
        cluster.replace(shape).await?;
    }
    let played = async {
        scenario(&cluster).await?;
        let emptied = cluster.empty().await;
        emptied.context("empty the cluster for the next scenario")
    };
    cluster.explained(played.await).await?;
    fs::write(ready, wanted)?;
    cluster.leave_running();
    Ok(())
}

impl LocalCluster {
    /// After a set-up, waits until each replica has applied its primary's commits and each router serves all keyspaces.
    pub async fn settle(&self) -> anyhow::Result<()> {
        let tablets: Vec<Tablet> = self.json(&["tablet", "list"]).await?;
        for primary in tablets.iter().filter(|it| it.role == "primary") {
            let mut session = Conn::new(self.admin(&primary.alias, "mysql")?).await?;
            let executed: Option<String> = session.query_first("SELECT @@gtid_executed").await?;
            let is_of_set = |it: &&Tablet| it.replica_set == primary.replica_set;
            for tablet in tablets.iter().filter(is_of_set) {
                let mut session = Conn::new(self.admin(&tablet.alias, "mysql")?).await?;
                let wait = "SELECT WAIT_FOR_EXECUTED_GTID_SET(?, ?)";
                let late = session.exec_first(wait, (&executed, PATIENCE.as_secs()));
                ensure!(late.await? == Some(0), "{} does not catch up", tablet.alias);
            }
        }
        let keyspaces = self.names("keyspace").await?;
        for router in self.routers().await? {
            for keyspace in &keyspaces {
                let what = format!("the router at port {} serves {keyspace}", router.port);
                let serves = async || {
                    let mut session = router.connect_once(Some(keyspace)).await?;
                    session.query_drop("SHOW TABLES").await?;
                    anyhow::Ok(session.disconnect().await?)
                };
                eventually_ok(&what, serves).await?;
            }
        }
        Ok(())
    }

    async fn empty(&self) -> anyhow::Result<()> {
        self.heal().await?;
        let stores = self.names("store").await?;
        if !stores.is_empty() {
            for set in self.names("replica-set").await? {
                self.vtctl(&["backup", "stop", &set]).await?;
            }
        }
        for store in stores {
            self.vtctl(&["store", "remove", &store]).await?;
        }
        let own = self.routers().await?.remove(0).user;
        for user in self.names("user").await?.iter().filter(|it| **it != own) {
            self.vtctl(&["user", "drop", user]).await?;
        }
        for keyspace in self.names("keyspace").await? {
            let delete = ["keyspace", "delete", &keyspace, "--force", "--purge"];
            self.vtctl(&delete).await?;
        }
        self.settle().await
    }

    async fn names(&self, kind: &str) -> anyhow::Result<Vec<String>> {
        let all: Vec<Named> = self.json(&[kind, "list"]).await?;
        Ok(all.into_iter().map(|it| it.name).collect())
    }
}
