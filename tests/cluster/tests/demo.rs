//! `vtctl local demo`, and the check for MySQL that precedes a local cluster's start.

use std::time::Duration;

use anyhow::ensure;
use tokio::process::Command;
use vt_kit::{PATIENCE, root};
use vt_tests::cluster::local::{LocalCluster, succeeds};

const DEMO_TIMEOUT: Duration = Duration::from_secs(300);

fn error(result: anyhow::Result<String>) -> String {
    result.map_or_else(|it| it.to_string(), |_| String::new())
}

pub async fn refuses_another_cluster(cluster: &LocalCluster) -> anyhow::Result<()> {
    let refusal = error(cluster.vtctl(&["local", "demo"]).await);
    ensure!(refusal.contains("not the demo's"), "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=manual"]
async fn the_demo_loses_no_write() -> anyhow::Result<()> {
    let cluster = LocalCluster::stopped().await?;
    std::fs::remove_dir(cluster.dir())?;
    cluster.explained(loses_no_write(&cluster).await).await
}

/// The cluster must be stopped, and have no directory yet.
async fn loses_no_write(cluster: &LocalCluster) -> anyhow::Result<()> {
    let port = succeeds(
        &mut Command::new(root().join("tests/kit/local.py")),
        PATIENCE,
    )
    .await?;
    let refusal = error(
        cluster
            .vtctl(&["local", "up", "--mysql-prefix", "/nonexistent"])
            .await,
    );
    ensure!(
        refusal.contains("no mysqld found in /nonexistent") && refusal.contains("next: "),
        "{refusal}"
    );
    ensure!(!cluster.dir().exists(), "a refused start has left files");

    let demo = ["local", "demo", "--base-port", port.trim(), "-o", "json"];
    let printed = cluster.vtctl_within(&demo, DEMO_TIMEOUT).await?;
    let summary: serde_json::Value = serde_json::from_str(&printed)?;
    ensure!(
        summary["lost"] == 0 && summary["restored_rows"] == 5,
        "{printed}"
    );
    for workflow in [&summary["sharding"], &summary["move"]] {
        ensure!(
            workflow["errors"] == 0 && workflow["acknowledged"].as_u64() >= Some(1_000),
            "{printed}"
        );
    }
    for number in 0..2 {
        let acknowledged = summary["failovers"][number]["acknowledged"].as_u64();
        ensure!(acknowledged >= Some(2_000), "{printed}");
    }
    Ok(())
}
