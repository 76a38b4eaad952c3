//! An acker (a semi-sync replica) is down for a long time, with or without its host. It is removed from the ackers, so
//! that a later failure of the primary can still fail over, and it rejoins when it returns.

use std::{fs, time::Instant};

use anyhow::{Context, ensure};
use vt_kit::faults::{kill_now, signal};
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET},
    view::Overview,
};

use super::{failed_over, finish, more_writes, on_a_cluster, primary, writers, writers_on};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn a_dead_semi_sync_replica_is_removed_so_that_a_later_failover_succeeds()
-> anyhow::Result<()> {
    on_a_cluster(lose_an_acker).await
}

fn ackers(overview: &Overview) -> Vec<String> {
    let set = overview.replica_set.as_ref();
    set.map_or_else(Vec::new, |set| set.ackers.clone())
}

async fn lose_an_acker(cluster: &LocalCluster) -> anyhow::Result<()> {
    let writers = writers(cluster).await?;
    let before = cluster.overview().await?;
    let (first, epoch) = primary(&before);
    let lost = ackers(&before).into_iter().next().context("an acker")?;
    // Move the data dictionary away, so that mysqld exits at every start and its agent reports that.
    let process = before.agent(&lost);
    let data_dir = cluster.dir().join("data").join(&lost);
    let (dictionary, aside) = (
        data_dir.join("mysql/mysql.ibd"),
        cluster.dir().join("aside.ibd"),
    );
    fs::rename(&dictionary, &aside).with_context(|| dictionary.display().to_string())?;
    kill_now(process.mysqld_pid)?;
    let left = |overview: &Overview| {
        let ackers = ackers(overview);
        !ackers.is_empty() && !ackers.contains(&lost)
    };
    cluster.wait("the lost acker to leave", left).await?;
    let events = cluster.vtctl(&["events"]).await?;
    ensure!(events.contains("acker.removed"), "{events}");
    more_writes(&writers).await?;

    let now = cluster.overview().await?;
    ensure!(primary(&now) == (first.clone(), epoch), "{now:#?}");
    kill_now(now.agent(&first).mysqld_pid)?;
    let after = failed_over(cluster, epoch).await?;
    let (second, _) = primary(&after);
    ensure!(second != first && second != lost, "{after:#?}");
    // Writes resume only once the former primary's mysqld is back and acknowledges them.
    more_writes(&writers).await?;

    fs::rename(&aside, &dictionary)?;
    // By now the agent waits long between starts of mysqld; restarting the agent resets that back-off.
    kill_now(process.pid)?;
    cluster.heal().await?;
    let all = |overview: &Overview| ackers(overview).contains(&lost);
    cluster.wait("the lost acker to return", all).await?;
    finish(cluster, writers).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn a_dead_host_is_removed_from_the_semi_sync_replicas_so_that_a_later_failover_succeeds()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| lose_a_host(cluster, false).await).await
}

/// With the replica's agent unresponsive, only the primary can ensure that its mysqld sends no more acks.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn a_running_replica_whose_agent_is_unresponsive_is_barred_from_acknowledging_writes()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| lose_a_host(cluster, true).await).await
}

async fn lose_a_host(cluster: &LocalCluster, is_alive: bool) -> anyhow::Result<()> {
    let before = cluster.overview().await?;
    let (first, epoch) = primary(&before);
    let lost = ackers(&before).into_iter().next().context("an acker")?;
    let host = before.agent(&lost).clone();
    // Write only through the other hosts' routers, because this replica's router is lost with its host.
    let mut routers = cluster.routers().await?;
    routers.retain(|router| !host.serves.ends_with(&format!(":{}", router.port)));
    let writers = writers_on(&routers).await?;
    let begun = Instant::now();
    if is_alive {
        signal(host.pid, "STOP")?
    } else {
        for pid in [host.pid, host.guard_pid, host.mysqld_pid] {
            kill_now(pid)?;
        }
    }
    let left = |overview: &Overview| {
        let ackers = ackers(overview);
        !ackers.is_empty() && !ackers.contains(&lost)
    };
    cluster
        .wait("the lost host to leave the ackers", left)
        .await?;
    println!("out of the ackers after {} ms", begun.elapsed().as_millis());
    let shown = cluster.vtctl(&["replica-set", "show", REPLICA_SET]).await?;
    ensure!(shown.contains("may not connect"), "{shown}");
    more_writes(&writers).await?;

    let now = cluster.overview().await?;
    ensure!(primary(&now) == (first.clone(), epoch), "{now:#?}");
    kill_now(now.agent(&first).mysqld_pid)?;
    let after = failed_over(cluster, epoch).await?;
    let (second, _) = primary(&after);
    ensure!(second != first && second != lost, "{after:#?}");
    more_writes(&writers).await?;

    if is_alive {
        signal(host.pid, "CONT")?;
    }
    cluster.heal().await?;
    let all = |overview: &Overview| ackers(overview).contains(&lost);
    cluster
        .wait("the lost host to acknowledge again", all)
        .await?;
    finish(cluster, writers).await
}
