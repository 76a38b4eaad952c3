//! Runs the checks of `tests/clients`, with third-party MySQL clients, against a router.

use std::path::Path;

use anyhow::Context as _;
use tokio::process::Command;
use vt_tests::cluster::local::LocalCluster;

use super::{CLIENTS_TIMEOUT, KEYSPACE, succeeds};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn third_party_mysql_clients_work_through_a_router() -> anyhow::Result<()> {
    super::on_a_cluster(serve_clients).await
}

async fn serve_clients(cluster: &LocalCluster) -> anyhow::Result<()> {
    let routers = cluster.routers().await?;
    let router = routers.first().context("a router")?;
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    if let Some(prefix) = std::env::var_os("VT_MYSQL_PREFIX") {
        let mut places = vec![Path::new(&prefix).join("bin")];
        places.extend(std::env::split_paths(&path));
        path = std::env::join_paths(places)?;
    }
    let mut clients = Command::new("../clients/run");
    clients
        .env("PATH", path)
        .env("VT_HOST", &router.host)
        .env("VT_PORT", router.port.to_string())
        .env("VT_USER", &router.user)
        .env("VT_PASSWORD", &router.password)
        .env("VT_KEYSPACE", KEYSPACE);
    succeeds(&mut clients, CLIENTS_TIMEOUT).await.map(drop)
}
