//! Kills the processes of a cluster under load, and checks that every tablet still has every acknowledged write and
//! that the killed processes come back. These scenarios do not check how long that takes.

use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::time::sleep;
use vt_kit::eventually;
use vt_kit::faults::{kill_now, signal};
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, TABLETS},
    view::Overview,
};

use super::{KEYSPACE, failed_over, finish, more_writes, primary, writers, writers_on};

pub async fn come_up(cluster: &LocalCluster) -> anyhow::Result<()> {
    let overview = cluster.overview().await?;
    ensure!(overview.is_whole(), "{overview:#?}");
    let set = overview.replica_set.clone().context("a replica set")?;
    let (alias, _) = primary(&overview);
    ensure!(
        set.tablets.len() == TABLETS && set.ackers.len() == TABLETS - 1,
        "{set:#?}"
    );
    for tablet in &set.tablets {
        let report = tablet.report.as_ref().context("a report")?;
        let is_primary = tablet.alias == alias;
        ensure!(report.super_read_only == Some(!is_primary), "{tablet:#?}");
        ensure!(report.semi_sync_source == Some(is_primary), "{tablet:#?}");
        ensure!(
            is_primary || report.semi_sync_replica == Some(true),
            "{tablet:#?}"
        );
    }

    // `local up` leaves running processes untouched.
    let again = cluster.heal().await?;
    ensure!(again.processes == overview.processes, "{again:#?}");

    let writers = writers(cluster).await?;
    finish(cluster, writers).await
}

pub async fn kill_agents(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    let before = cluster.overview().await?;
    for agent in before.agents() {
        kill_now(agent.pid)?;
        let after = cluster.heal().await?;
        ensure!(mysqld_pids(&after) == mysqld_pids(&before), "{after:#?}");
        ensure!(after.agent(agent.tablet.as_deref().unwrap_or_default()).pid != agent.pid);
        more_writes(&writers).await?;
    }
    let after = cluster.overview().await?;
    ensure!(primary(&after) == primary(&before), "{after:#?}");
    finish(cluster, writers).await
}

pub async fn kill_primary(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    for _ in 0..2 {
        let before = cluster
            .wait("a whole cluster", |overview| overview.is_whole())
            .await?;
        let (alias, epoch) = primary(&before);
        kill_now(before.agent(&alias).mysqld_pid)?;
        failed_over(cluster, epoch).await?;
        more_writes(&writers).await?;
        explained(cluster, &alias).await?;
    }
    finish(cluster, writers).await
}

pub async fn kill_host(cluster: &LocalCluster) -> anyhow::Result<()> {
    let before = cluster.overview().await?;
    let (alias, epoch) = primary(&before);
    let host = before.agent(&alias);
    // Write only through the other hosts' routers, because the primary's router dies with its host.
    let mut routers = cluster.routers().await?;
    routers.retain(|router| !host.serves.ends_with(&format!(":{}", router.port)));
    let writers = writers_on(&routers).await?;
    for pid in [host.pid, host.guard_pid, host.mysqld_pid] {
        kill_now(pid)?;
    }
    let after = failed_over(cluster, epoch).await?;
    ensure!(primary(&after).0 != alias, "{after:#?}");
    more_writes(&writers).await?;
    cluster.heal().await?;
    finish(cluster, writers).await
}

pub async fn kill_leader(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    // Kill the leader twice: before it can know that the primary's mysqld died, and once the failover has begun.
    for has_begun in [false, true] {
        let before = cluster.overview().await?;
        let (alias, epoch) = primary(&before);
        let leader = usize::try_from(cluster.cluster().await?.leader_id)?;
        let leader = before.coordinators().nth(leader - 1).context("a leader")?;
        let killed = before.agent(&alias).mysqld_pid;
        kill_now(killed)?;
        if has_begun {
            let begun = |now: &Overview| now.epoch() > epoch || now.serving_primary().is_none();
            cluster.wait("the begin of a failover", begun).await?;
        }
        kill_now(leader.pid)?;
        // The next leader may also restart the same primary, which then has a new mysqld pid.
        let goes_on = |now: &Overview| {
            let is_another = |alias: &str| now.agent(alias).mysqld_pid != killed;
            now.serving_primary().is_some_and(is_another)
        };
        cluster.wait("a primary", goes_on).await?;
        more_writes(&writers).await?;
        cluster.heal().await?;
    }
    finish(cluster, writers).await
}

pub async fn kill_next_leader(cluster: &LocalCluster) -> anyhow::Result<()> {
    let leader = cluster.cluster().await?.leader_id;
    let before = cluster.overview().await?;
    // Avoid coordinator 1: vtctl contacts it first, and would wait while it is paused.
    let next = if leader == 3 { 2 } else { 3 };
    let pid = before.coordinators().nth(next as usize - 1);
    let pid = pid.context("the next leader")?.pid;
    // Pause the next leader, so that the messages sent to it now are lost when it is killed.
    signal(pid, "STOP")?;
    let to = next.to_string();
    let transfer = ["coordinator", "transfer", "--to", &to];
    let restart = async {
        sleep(Duration::from_secs(2)).await;
        kill_now(pid)?;
        cluster.heal().await
    };
    let (transferred, healed) = tokio::join!(cluster.vtctl(&transfer), restart);
    healed?;
    transferred?;
    ensure!(cluster.cluster().await?.leader_id == next);
    Ok(())
}

pub async fn kill_coordinators(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    let before = cluster.overview().await?;
    let identity = cluster.cluster().await?.cluster_id;
    for coordinator in before.coordinators() {
        kill_now(coordinator.pid)?;
    }
    let nobody = |overview: &Overview| overview.coordinators().all(|it| it.pid.is_none());
    cluster.wait("no coordinator", nobody).await?;
    more_writes(&writers).await?;
    ensure!(
        writers.so_far().client_errors() == 0,
        "{:#?}",
        writers.so_far().errors
    );

    let after = cluster.heal().await?;
    ensure!(primary(&after) == primary(&before), "{after:#?}");
    ensure!(mysqld_pids(&after) == mysqld_pids(&before), "{after:#?}");
    ensure!(cluster.cluster().await?.cluster_id == identity);
    let keyspaces = cluster.vtctl(&["keyspace", "list"]).await?;
    ensure!(keyspaces.contains(KEYSPACE), "{keyspaces}");
    more_writes(&writers).await?;
    ensure!(
        writers.so_far().client_errors() == 0,
        "{:#?}",
        writers.so_far().errors
    );
    finish(cluster, writers).await
}

pub async fn switch_over(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    for _ in 0..TABLETS {
        let before = cluster
            .wait("a whole cluster", |overview| overview.is_whole())
            .await?;
        let (alias, epoch) = primary(&before);
        hand_over(cluster).await?;
        let after = failed_over(cluster, epoch).await?;
        ensure!(primary(&after).0 != alias, "{after:#?}");
        more_writes(&writers).await?;
    }
    let ledger = writers.so_far();
    ensure!(ledger.client_errors() == 0, "{:#?}", ledger.errors);
    finish(cluster, writers).await
}

pub fn mysqld_pids(overview: &Overview) -> Vec<Option<i32>> {
    overview.agents().map(|agent| agent.mysqld_pid).collect()
}

/// Checks that `vtctl why` explains the last change of primary, with each of its phases.
async fn explained(cluster: &LocalCluster, from: &str) -> anyhow::Result<()> {
    let why = cluster.vtctl(&["why", REPLICA_SET, "-o", "json"]).await?;
    let why: serde_json::Value = serde_json::from_str(&why)?;
    let change = &why["change"];
    ensure!(
        change["kind"] == "failover" && change["outcome"] == "open" && change["from"] == from,
        "{why:#}"
    );
    let phases = change["phases"].as_array().context("phases")?;
    let names: Vec<&str> = phases
        .iter()
        .filter_map(|phase| phase["name"].as_str())
        .collect();
    ensure!(names == ["detect", "promise", "drain", "open"], "{why:#}");
    Ok(())
}

/// Runs a switchover. If a replica that has just joined lags, it is refused or rolled back, also without affecting
/// clients, and is retried.
pub async fn hand_over(cluster: &LocalCluster) -> anyhow::Result<()> {
    eventually("a switchover is accepted", async || {
        match cluster
            .vtctl(&["replica-set", "switchover", REPLICA_SET])
            .await
        {
            Err(error) if is_too_early(&error) => Ok(false),
            result => result.map(|_| true),
        }
    })
    .await
}

fn is_too_early(error: &anyhow::Error) -> bool {
    let words = error.to_string();
    ["was rolled back", "lags", "no acker can take over now"]
        .iter()
        .any(|word| words.contains(word))
}
