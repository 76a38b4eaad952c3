//! A tablet's data is missing, as when its volume is not mounted. No new data directory is created until an operator
//! gives up the old data.

use std::{fs, time::Duration};

use anyhow::{Context, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use vt_kit::faults::kill_now;
use vt_tests::cluster::{local::LocalCluster, view::Overview};

use super::{failed_over, finish, more_writes, on_a_cluster, primary, writers};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn a_tablet_with_missing_data_waits_until_the_data_is_back_or_an_operator_accepts_the_loss()
-> anyhow::Result<()> {
    on_a_cluster(miss_data).await
}

fn is_missed(overview: &Overview, alias: &str) -> bool {
    let tablets = overview.replica_set.iter().flat_map(|set| &set.tablets);
    let reports = tablets.filter(|it| it.alias == alias);
    let mut words = reports.filter_map(|it| it.report.as_ref()?.blocked.as_ref());
    words.any(|why| why.contains("data is missing"))
}

async fn miss_data(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    let aside = cluster.dir().join("aside");
    for is_lost in [false, true] {
        let before = cluster.overview().await?;
        let (alias, epoch) = primary(&before);
        let home = cluster.dir().join("data").join(&alias);
        let data = home.join("mysql");
        fs::rename(&data, &aside).with_context(|| data.display().to_string())?;
        kill_now(before.agent(&alias).mysqld_pid)?;
        failed_over(cluster, epoch).await?;
        let misses = |overview: &Overview| is_missed(overview, &alias);
        cluster.wait("word of the missing data", misses).await?;
        more_writes(&writers).await?;
        ensure!(!data.exists(), "{alias} has made other data");
        if is_lost {
            fs::write(home.join("data-given-up"), "")?
        } else {
            fs::rename(&aside, &data)?
        }
        cluster.heal().await?;
        ensure!(!home.join("data-given-up").exists(), "it holds for once");
    }
    finish(cluster, writers).await
}

/// Guards against a deadlock: CLONE waits for the donor's commits, which wait for acks from the replicas being cloned.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn replicas_that_lost_their_data_are_cloned_although_commits_wait_for_acks()
-> anyhow::Result<()> {
    on_a_cluster(lose_all_replicas).await
}

async fn lose_all_replicas(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    let before = cluster.overview().await?;
    let (alias, _) = primary(&before);
    let mut admin = Conn::new(cluster.admin(&alias, "mysql")?).await?;
    admin.query_drop("FLUSH BINARY LOGS").await?;
    // Wait until replicas read the new binary log, then one more second, since PURGE compares whole seconds.
    more_writes(&writers).await?;
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    admin.query_drop("PURGE BINARY LOGS BEFORE NOW()").await?;
    let set = before.replica_set.as_ref().context("a replica set")?;
    let replicas = set.tablets.iter().map(|tablet| &tablet.alias);
    for replica in replicas.filter(|it| **it != alias) {
        let home = cluster.dir().join("data").join(replica);
        fs::write(home.join("data-given-up"), "")?;
        fs::rename(home.join("mysql"), cluster.dir().join(replica))?;
        kill_now(before.agent(replica).mysqld_pid)?;
    }
    cluster.heal().await?;
    let events = cluster.vtctl(&["events", "--limit", "100"]).await?;
    ensure!(events.contains("failover.free_donor"), "{events}");
    finish(cluster, writers).await
}
