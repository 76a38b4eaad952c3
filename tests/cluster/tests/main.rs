//! Scenarios on real clusters. The `gate` module lists those that `make test` runs; the others run in `make long`.

use std::time::Duration;

use anyhow::ensure;
use vt_tests::cluster::{
    data,
    local::{LocalCluster, PATIENCE, REPLICA_SET, Shape, succeeds},
    login::Login,
    shared::on_own_cluster,
    view::Overview,
    writer::Writers,
};

mod admin_api;
mod alone;
mod backups;
mod clients;
mod databases;
mod defaults;
mod demo;
mod disk;
mod failover;
mod faults;
mod gate;
mod import;
mod isolation;
mod lost_acker;
mod lost_rows;
mod missing_data;
mod on_call;
mod one_database;
mod operations;
mod overload;
mod policy;
mod races;
mod references;
mod router_tls;
mod sessions;
mod sharded_changes;
mod sharded_keys;
mod sharding;
mod streams;
mod users;
mod workloads;

const KEYSPACE: &str = "commerce";
const WRITERS_PER_ROUTER: usize = 2;
/// The number of writes that must succeed before a process is killed, and again afterwards.
const WRITES_BETWEEN: usize = 50;
/// The pause before a request that came too early is retried.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// The timeout of the third-party client tests. It is long, because the first run downloads the clients.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(240);

/// Runs a scenario on a new cluster with a keyspace. Only long suites may do this: see [`gate`].
async fn on_a_cluster(
    scenario: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    on_own_cluster(Shape::OneSet, async |cluster| {
        create_keyspace(cluster).await?;
        scenario(cluster).await
    })
    .await
}

async fn create_keyspace(cluster: &LocalCluster) -> anyhow::Result<()> {
    let create = ["keyspace", "create", KEYSPACE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&create).await?;
    cluster.settle().await
}

/// Starts clients that keep writing through the routers of all agents.
async fn writers(cluster: &LocalCluster) -> anyhow::Result<Writers> {
    writers_on(&cluster.routers().await?).await
}

async fn writers_on(routers: &[Login]) -> anyhow::Result<Writers> {
    let writers = Writers::start(routers, KEYSPACE, WRITERS_PER_ROUTER).await?;
    more_writes(&writers).await?;
    Ok(writers)
}

/// Waits until more writes have been acknowledged.
async fn more_writes(writers: &Writers) -> anyhow::Result<()> {
    let went_on = writers.go_on(WRITES_BETWEEN, PATIENCE).await;
    let ledger = writers.so_far();
    ensure!(
        went_on,
        "writes do not go on: {} acknowledged, errors: {:#?}",
        ledger.acknowledged.len(),
        ledger.errors
    );
    Ok(())
}

/// Stops the writers, and checks that every acknowledged write exists.
async fn finish(cluster: &LocalCluster, writers: Writers) -> anyhow::Result<()> {
    more_writes(&writers).await?;
    let ledger = writers.finish().await;
    println!(
        "{} acknowledged, {} unknown, {} refused, longest pause {} ms",
        ledger.acknowledged.len(),
        ledger.unknown.len(),
        ledger.refused,
        ledger.longest_gap.as_millis()
    );
    data::check(cluster, KEYSPACE, &ledger).await
}

/// The primary that serves, and its epoch.
fn primary(overview: &Overview) -> (String, u64) {
    let alias = overview.serving_primary();
    let alias = alias.unwrap_or_else(|| panic!("no primary serves: {overview:#?}"));
    (alias.to_owned(), overview.epoch())
}

/// Waits until a primary of an epoch after `before` serves.
async fn failed_over(cluster: &LocalCluster, before: u64) -> anyhow::Result<Overview> {
    let is_later =
        |overview: &Overview| overview.epoch() > before && overview.serving_primary().is_some();
    cluster.wait("a primary of a later epoch", is_later).await
}
