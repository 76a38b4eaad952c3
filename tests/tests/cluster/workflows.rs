//! Online schema changes and the sharding of a running keyspace, on real servers and under load, as a user who is not
//! the administrator.

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use serde_json::Value;
use vt_kit::eventually;
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, kill_now},
    login::Login,
};

use self::load::{Load, WITNESS};
use super::{
    KEYSPACE,
    backups::{ask, back_up, kill_primary},
    on_a_cluster, primary,
    streams::{position, user},
};

mod alter;
mod load;
mod shard;

/// A test cluster with a filled keyspace, an untouched copy of it to compare with, and a login for each router.
struct Shop<'a> {
    cluster: &'a LocalCluster,
    routers: Vec<Login>,
    rows: u64,
}

impl<'a> Shop<'a> {
    async fn open(cluster: &'a LocalCluster, usual_rows: u64) -> anyhow::Result<Self> {
        let rows = load::rows(usual_rows);
        ask(
            cluster,
            &format!("keyspace create {WITNESS} --replica-set {REPLICA_SET}"),
            &[],
        )
        .await?;
        let grants = format!("read,write,ddl:{KEYSPACE}");
        let login = user(cluster, "shop", &grants).await?;
        ask(
            cluster,
            &format!("user grant shop read,write,ddl {WITNESS}"),
            &[],
        )
        .await?;
        let routers = Vec::from_iter(
            cluster
                .routers()
                .await?
                .iter()
                .map(|it| login.at_port(it.port)),
        );
        for keyspace in [KEYSPACE, WITNESS] {
            load::fill(&routers[0], keyspace, rows).await?;
        }
        Ok(Self {
            cluster,
            routers,
            rows,
        })
    }

    async fn session(&self) -> anyhow::Result<Conn> {
        self.routers[0].connect(Some(KEYSPACE)).await
    }

    async fn vtctl(&self, line: &str) -> anyhow::Result<Value> {
        ask(self.cluster, line, &[]).await
    }

    async fn load(&self) -> anyhow::Result<Load> {
        Load::start(&self.routers, KEYSPACE, self.rows).await
    }

    async fn wait_for(&self, name: &str, state: &str) -> anyhow::Result<Value> {
        let show = format!("workflow show {name}");
        let mut last = Value::Null;
        let waited = eventually(state, async || {
            last = self.vtctl(&show).await?;
            ensure!(
                last["state"] != "stopped" || state == "stopped",
                "it has stopped"
            );
            Ok(last["state"] == state)
        });
        waited.await.with_context(|| last.to_string())?;
        Ok(last)
    }

    /// Kills the primary's mysqld, and brings it back as a replica.
    async fn fail_over(&self, load: &mut Load, during: &str) -> anyhow::Result<()> {
        load.expect_failover(true);
        kill_primary(self.cluster).await?;
        self.cluster.heal().await?;
        load.goes_on(&format!("a failover during {during}")).await?;
        load.expect_failover(false);
        Ok(())
    }

    /// Kills the process that runs the workflow.
    async fn kill_engine(&self) -> anyhow::Result<()> {
        let overview = self.cluster.overview().await?;
        let agent = overview.agent(&primary(&overview).0).pid.context("a pid")?;
        let mut children = Vec::new();
        for task in std::fs::read_dir(format!("/proc/{agent}/task"))? {
            let pids = std::fs::read_to_string(task?.path().join("children")).unwrap_or_default();
            children.extend(
                pids.split_whitespace()
                    .filter_map(|it| it.parse::<i32>().ok()),
            );
        }
        let is_engine = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|it| it.contains("\0workflow\0"))
        };
        kill_now(Some(
            children
                .into_iter()
                .find(is_engine)
                .context("no process runs a workflow")?,
        ))
    }

    /// Opens a session at the primary with the agent's admin account.
    async fn admin(&self) -> anyhow::Result<Conn> {
        let (alias, _) = primary(&self.cluster.overview().await?);
        Ok(Conn::new(self.cluster.admin(&alias, "vitrail")?).await?)
    }

    /// Checks that the workflows have left no schema on any tablet.
    async fn has_schemas(&self, count: usize) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT schema_name FROM information_schema.schemata WHERE schema_name REGEXP '^(vitrail.|{KEYSPACE})'"
        );
        for agent in self.cluster.overview().await?.agents() {
            let mut session = Conn::new(
                self.cluster
                    .admin(agent.tablet.as_deref().unwrap_or_default(), "vitrail")?,
            )
            .await?;
            let mut found: Vec<String> = Vec::new();
            let waited = eventually("only the keyspace's schemas are left", async || {
                found = session.query(&sql).await?;
                Ok(found.len() == count)
            });
            waited.await.with_context(|| format!("{found:?}"))?;
        }
        Ok(())
    }
}

/// Checks that `outcome` is an error whose message contains all these words.
fn fails<T>(outcome: Result<T, impl Into<anyhow::Error>>, words: &[&str]) -> anyhow::Result<()> {
    let error = outcome
        .err()
        .with_context(|| format!("it did not fail with {words:?}"))?;
    let text = format!("{:#}", error.into());
    ensure!(
        words.iter().all(|it| text.contains(it)),
        "{words:?} are not in: {text}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=workflows"]
async fn large_tables_are_altered_online_under_load() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let shop = Shop::open(cluster, load::LARGE).await?;
        alter::methods_are_chosen(&shop).await.context("methods")?;
        alter::bad_rows_stop_the_copy(&shop)
            .await
            .context("bad rows")?;
        alter::the_way_back_rounds_nothing(&shop)
            .await
            .context("rounding")?;
        alter::dates_are_checked_as_by_alter_table(&shop)
            .await
            .context("dates")?;
        alter::no_snapshot_sees_half_a_copy(&shop)
            .await
            .context("snapshots")?;
        alter::sql_starts_workflows(&shop).await.context("SQL")?;
        alter::what_the_log_shows_is_followed(&shop)
            .await
            .context("the log")?;
        alter::survives_faults_and_reverts(&shop)
            .await
            .context("faults")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=workflows"]
async fn a_running_keyspace_is_sharded_and_can_be_switched_back() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let shop = Shop::open(cluster, load::SMALL).await?;
        shard::keys_are_suggested(&shop).await.context("suggest")?;
        shard::problems_are_listed(&shop)
            .await
            .context("preflight")?;
        let load = shard::survives_faults_and_returns(&shop).await;
        shard::nothing_is_lost(&shop, load.context("faults")?).await
    })
    .await
}

/// Workflows shard and then reshard the keyspace; restores must work for times before and after that.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=workflows"]
async fn a_keyspace_can_be_restored_to_times_before_and_after_resharding() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let shop = Shop::open(cluster, load::LARGE).await?;
        back_up(cluster).await?;
        let unsharded = position(&shop.cluster.routers().await?[0]).await?;
        let mut load = shard::survives_faults_and_returns(&shop)
            .await
            .context("faults")?;
        shard::keys_change(&shop, &mut load)
            .await
            .context("other keys")?;
        shard::nothing_is_lost(&shop, load).await?;
        shard::the_past_is_restored(&shop, &unsharded)
            .await
            .context("restores")
    })
    .await
}
