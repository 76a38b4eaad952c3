//! The commands of docs/backups.md on a real cluster: what was acknowledged comes back from the store.

use std::{fs, time::Instant};

use anyhow::{Context, ensure};
use serde_json::Value;
use vt_tests::cluster::{
    data,
    local::{LocalCluster, PATIENCE, kill_now},
};

use super::{ASK_AGAIN, KEYSPACE, failed_over, more_writes, on_a_cluster, primary, writers};

/// The mistake that is taken back: the writers lose their table.
const DROP: &str = "DROP TABLE acknowledged_write";

/// Runs the words of `line` and then `more`, and reads the answer.
async fn ask(cluster: &LocalCluster, line: &str, more: &[&str]) -> anyhow::Result<Value> {
    let words: Vec<&str> = line
        .split(' ')
        .chain(more.iter().copied())
        .chain(["-o", "json"])
        .collect();
    Ok(serde_json::from_str(&cluster.vtctl(&words).await?)?)
}

async fn refused(cluster: &LocalCluster, line: &str, hint: &str) -> anyhow::Result<()> {
    let error = ask(cluster, line, &[])
        .await
        .err()
        .with_context(|| format!("{line} is not refused"))?;
    ensure!(error.to_string().contains(hint), "{error}");
    Ok(())
}

async fn sql(cluster: &LocalCluster, keyspace: &str, text: &str) -> anyhow::Result<String> {
    cluster
        .vtctl(&["sql", "--keyspace", keyspace, "-e", text])
        .await
}

/// Adds an encrypted store and makes a backup. Returns the store's place and key as arguments.
async fn back_up(cluster: &LocalCluster) -> anyhow::Result<String> {
    let dir = cluster.dir().display();
    ask(cluster, &format!("backup key new {dir}/key"), &[]).await?;
    let key = fs::read_to_string(cluster.dir().join("key"))?;
    let digits = &key.trim()[key.trim().len() - 8..];
    let store = format!("{dir}/store --key-file {dir}/key");
    fs::create_dir(cluster.dir().join("store"))?;
    refused(
        cluster,
        &format!("store add a {store} --confirm 0"),
        "last 8 digits",
    )
    .await?;
    ask(
        cluster,
        &format!("store add a {store} --confirm {digits}"),
        &[],
    )
    .await?;
    let backup = ask(cluster, "backup create", &[]).await?;
    ensure!(backup["state"] == "verified", "{backup}");
    Ok(store)
}

async fn kill_primary(cluster: &LocalCluster) -> anyhow::Result<()> {
    let before = cluster.overview().await?;
    let (alias, epoch) = primary(&before);
    kill_now(before.agent(&alias).mysqld_pid)?;
    failed_over(cluster, epoch).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_table_comes_back_with_the_writes_of_two_epochs() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let writers = writers(cluster).await?;
        back_up(cluster).await?;
        kill_primary(cluster).await?;
        more_writes(&writers).await?;
        let ledger = writers.finish().await;
        sql(cluster, KEYSPACE, DROP).await?;
        refused(
            cluster,
            "restore keyspace commerce --as commerce",
            "never writes over data",
        )
        .await?;
        refused(cluster, "restore replica-set main", "has data").await?;
        ask(
            cluster,
            "restore keyspace commerce --as rescue --find",
            &[DROP],
        )
        .await?;
        ask(cluster, "store check --read-all", &[]).await?;
        cluster.heal().await?;
        data::check(cluster, "rescue", &ledger).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes: tests/scripts/restore-test"]
async fn a_tablet_and_a_whole_set_start_again_from_the_store() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let writing = writers(cluster).await?;
        back_up(cluster).await?;
        ask(cluster, "restore tablet zone1-101 --replace", &[]).await?;
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        cluster.heal().await?;
        data::check(cluster, KEYSPACE, &ledger).await?;
        sql(cluster, KEYSPACE, DROP).await?;
        let restored = ask(
            cluster,
            "restore replica-set main --replace --find",
            &[DROP],
        )
        .await?;
        let id = restored["restores"][0]["id"].as_str().context("an id")?;
        ensure!(
            cluster
                .dir()
                .join(format!("data/zone1-100/mysql.before-{id}/mysql.ibd"))
                .exists()
        );
        cluster.heal().await?;
        data::check(cluster, KEYSPACE, &ledger).await?;
        sql(cluster, KEYSPACE, DROP).await?;
        let writing = writers(cluster).await?;
        kill_primary(cluster).await?;
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        cluster.heal().await?;
        ask(cluster, "restore keyspace commerce --as copy", &[]).await?;
        data::check(cluster, "copy", &ledger).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes: tests/scripts/restore-test"]
async fn all_hosts_are_wiped_and_everything_comes_back() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let writing = writers(cluster).await?;
        let store = back_up(cluster).await?;
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        // A plan waits until the archive has everything.
        ask(
            cluster,
            "restore keyspace commerce --as none --dry-run",
            &[],
        )
        .await?;
        let before = cluster.overview().await?;
        cluster.vtctl(&["local", "down"]).await?;
        fs::remove_dir_all(cluster.dir().join("data"))?;
        // New hosts have new internal passwords.
        let credentials = ["admin", "replication", "app"]
            .map(|name| format!("[{name}]\npassword = \"new-{name}\"\n"));
        fs::write(
            cluster.dir().join("config/credentials.toml"),
            credentials.concat(),
        )?;
        let first = before.coordinators().next().context("a coordinator")?;
        cluster.start("vt-coordinator", &first.name)?;
        before
            .agents()
            .try_for_each(|agent| cluster.start_agent(&agent.name))?;
        let deadline = Instant::now() + PATIENCE;
        while std::net::TcpStream::connect(&first.serves).is_err() {
            ensure!(Instant::now() < deadline, "the coordinator does not listen");
            tokio::time::sleep(ASK_AGAIN).await;
        }
        ask(cluster, &format!("restore cluster --store {store}"), &[]).await?;
        failed_over(cluster, before.epoch()).await?;
        let mut tablets = Vec::new();
        for alias in before.agents().filter_map(|it| it.tablet.as_ref()) {
            tablets.push((alias.clone(), cluster.mysqld(alias).await?));
        }
        data::check_tablets(&tablets, KEYSPACE, &ledger).await?;
        writers(cluster).await?.finish().await;
        Ok(())
    })
    .await
}
