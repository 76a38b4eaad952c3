//! The primary's disk is full or accepts no writes. Its reads and heartbeats continue, and writes move to another
//! tablet.

use anyhow::ensure;
use vt_tests::cluster::{
    local::{LocalCluster, TABLETS},
    view::Overview,
};

use super::{KEYSPACE, REPLICA_SET, failed_over, finish, more_writes, primary, writers};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn writes_continue_while_the_primarys_disk_is_full_or_stalled() -> anyhow::Result<()> {
    let mut cluster = LocalCluster::up_on_disks().await?;
    let result = spoil_disks(&mut cluster).await;
    if let Err(error) = &result {
        for disk in cluster.disks() {
            disk.thaw()?;
        }
        cluster.show_failure(error).await;
    }
    result
}

async fn spoil_disks(cluster: &mut LocalCluster) -> anyhow::Result<()> {
    let create = ["keyspace", "create", KEYSPACE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&create).await?;
    let writers = writers(cluster).await?;
    for is_frozen in [false, true] {
        let before = cluster.wait("two ackers", has_all_ackers).await?;
        let (alias, epoch) = primary(&before);
        let disk = cluster.disk(&alias)?;
        if is_frozen {
            disk.freeze()?
        } else {
            disk.fill()?
        }
        let after = failed_over(cluster, epoch).await?;
        ensure!(primary(&after).0 != alias, "{after:#?}");
        more_writes(&writers).await?;
        let disk = cluster.disk(&alias)?;
        if is_frozen {
            disk.thaw()?
        } else {
            disk.free()?
        }
        more_writes(&writers).await?;
    }
    finish(cluster, writers).await
}

/// Whether the cluster is healthy with both semi-sync replicas. With one, none could acknowledge after a failover.
fn has_all_ackers(overview: &Overview) -> bool {
    let set = overview.replica_set.as_ref();
    overview.is_whole() && set.is_some_and(|set| set.ackers.len() == TABLETS - 1)
}
