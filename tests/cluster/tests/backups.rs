//! Runs the manual's backup commands on a real cluster: acknowledged writes are restored from the store.

use std::fs;

use anyhow::{Context, ensure};
use mysql_async::{Row, prelude::Queryable};
use serde_json::Value;
use vt_kit::faults::kill_now;
use vt_kit::{eventually, eventually_ok};
use vt_tests::cluster::{
    data,
    local::{LocalCluster, REPLICA_SET, SECOND_SET, Shape},
    writer::{self, Writers},
};

use super::{KEYSPACE, failed_over, more_writes, on_a_cluster, primary, streams, writers};

/// The mistake that a restore must undo: dropping the writers' table.
const DROP: &str = "DROP TABLE acknowledged_write";

/// Runs `vtctl` with the words of `line` followed by `more`, and parses its JSON output.
pub async fn ask(cluster: &LocalCluster, line: &str, more: &[&str]) -> anyhow::Result<Value> {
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

pub async fn sql(cluster: &LocalCluster, keyspace: &str, text: &str) -> anyhow::Result<String> {
    cluster
        .vtctl(&["sql", "--keyspace", keyspace, "-e", text])
        .await
}

/// Adds a store and makes a backup. Returns the store's location and key as `vtctl` arguments.
pub async fn back_up(cluster: &LocalCluster) -> anyhow::Result<String> {
    let store = add_store(cluster).await?;
    let backup = ask(cluster, "backup create", &[]).await?;
    ensure!(backup["state"] == "verified", "{backup}");
    Ok(store)
}

async fn add_store(cluster: &LocalCluster) -> anyhow::Result<String> {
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
    Ok(store)
}

pub async fn kill_primary(cluster: &LocalCluster) -> anyhow::Result<()> {
    let before = cluster.overview().await?;
    let (alias, epoch) = primary(&before);
    kill_now(before.agent(&alias).mysqld_pid)?;
    failed_over(cluster, epoch).await.map(drop)
}

pub async fn restore_a_dropped_table(cluster: &LocalCluster) -> anyhow::Result<()> {
    // Also follow a binlog stream through the failover below, so that this check needs no cluster of its own.
    let mut reader = streams::follow(cluster).await?;
    let writers = writers(cluster).await?;
    back_up(cluster).await?;
    kill_primary(cluster).await?;
    more_writes(&writers).await?;
    let ledger = writers.finish().await;
    reader.gets(&ledger).await?;
    streams::refusals(cluster).await?;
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
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=restore"]
async fn a_tablet_and_a_whole_replica_set_are_restored_from_the_store() -> anyhow::Result<()> {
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
#[ignore = "make long SUITE=restore"]
async fn the_cluster_is_restored_after_all_hosts_are_wiped() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let writing = writers(cluster).await?;
        let store = back_up(cluster).await?;
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        // Run a restore as a dry run, only because that waits until the binlog archive has all transactions.
        ask(
            cluster,
            "restore keyspace commerce --as none --dry-run",
            &[],
        )
        .await?;
        let before = cluster.overview().await?;
        cluster.vtctl(&["local", "down"]).await?;
        fs::remove_dir_all(cluster.dir().join("data"))?;
        // Change the internal MySQL passwords, as they would differ on the new hosts of a rebuilt cluster.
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
        let connect = async || std::net::TcpStream::connect(&first.serves);
        eventually_ok("the coordinator listens", connect).await?;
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=restore"]
async fn a_restore_stops_exactly_at_a_gtid_after_the_store_has_hung() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let writing = writers(cluster).await?;
        back_up(cluster).await?;
        writing.slow_down();
        // Simulate a dead NFS mount: replace the store's marker file by a FIFO without a writer, so opening it blocks.
        let [marker, aside] = ["store/store.json", "store.json"].map(|it| cluster.dir().join(it));
        fs::rename(&marker, &aside)?;
        nix::unistd::mkfifo(&marker, nix::sys::stat::Mode::S_IRWXU)?;
        kill_primary(cluster).await?;
        more_writes(&writing).await?;
        let alarms = async || cluster.vtctl(&["backup", "status"]).await.is_err();
        eventually("an alarm is on", alarms).await?;
        let pipe = fs::File::options().read(true).write(true).open(&marker)?;
        fs::rename(&aside, &marker)?;
        drop(pipe);
        let ledger = writing.finish().await;
        let router = cluster.routers().await?.remove(0);
        let rows = writer::found(&router, KEYSPACE).await?;
        let before = data::holding(&router, KEYSPACE).await?.executed;
        let delete = delete_all_rows(cluster).await?;
        eventually_ok("the alarm is off", async || {
            cluster.vtctl(&["backup", "status"]).await
        })
        .await?;
        for (side, flag, gtids) in [
            ("upto", "--to", before.to_string()),
            ("short", "--before", delete),
        ] {
            let line = format!("restore keyspace {KEYSPACE} --as {side} {flag} {gtids}");
            ask(cluster, &line, &[]).await?;
            ensure!(
                writer::found(&router, side).await? == rows,
                "{side} has other rows"
            );
            ensure!(writer::missing(&router, side, &ledger).await?.is_empty());
        }
        Ok(())
    })
    .await
}

/// Deletes all rows and returns the DELETE's GTID. `gtid_executed` cannot tell it: the agent writes heartbeats too.
async fn delete_all_rows(cluster: &LocalCluster) -> anyhow::Result<String> {
    let (alias, _) = primary(&cluster.overview().await?);
    let mut session = mysql_async::Conn::new(cluster.admin(&alias, KEYSPACE)?).await?;
    session.query_drop("DELETE FROM acknowledged_write").await?;
    let own = "SELECT gtid FROM performance_schema.events_transactions_history \
        WHERE thread_id = PS_CURRENT_THREAD_ID() AND gtid LIKE '%:%'";
    session
        .query_first(own)
        .await?
        .context("the GTID of the DELETE")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=restore"]
async fn a_keyspace_on_two_replica_sets_is_restored_completely() -> anyhow::Result<()> {
    let cluster = &LocalCluster::up(Shape::TwoSets).await?;
    let played = async {
        let create = format!(
            "keyspace create {KEYSPACE} --sharded --shards 4 --replica-set {REPLICA_SET} --replica-set {SECOND_SET}"
        );
        ask(cluster, &create, &[]).await?;
        add_store(cluster).await?;
        let routers = cluster.routers().await?;
        let writing = Writers::start(&routers[..1], KEYSPACE, 2).await?;
        for set in [REPLICA_SET, SECOND_SET] {
            ask(cluster, "backup create", &[set]).await?;
        }
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        let time = chrono::DateTime::<chrono::Utc>::from(std::time::SystemTime::now()).to_rfc3339();
        let rows = writer::found(&routers[0], KEYSPACE).await?;
        ensure!(ledger.acknowledged.iter().all(|id| rows.contains_key(id)));
        sql(cluster, KEYSPACE, DROP).await?;
        for (side, flag, moment) in [("found", "--find", DROP), ("timed", "--to", &time)] {
            let line = format!("restore keyspace {KEYSPACE} --as {side} {flag}");
            let restored = ask(cluster, &line, &[moment]).await?;
            ensure!(
                restored["restores"].as_array().map(Vec::len) == Some(2),
                "{restored}"
            );
            ensure!(
                writer::found(&routers[0], side).await? == rows,
                "{side} has other rows"
            );
        }
        export_and_import(cluster, "found", "whole", &["--replica-set", REPLICA_SET]).await?;
        ensure!(
            writer::found(&routers[0], "whole").await? == rows,
            "the export has other rows"
        );
        an_export_keeps_values_and_programs(cluster).await
    };
    let result = played.await;
    if let Err(error) = &result {
        cluster.show_failure(error).await;
    }
    result
}

async fn export_and_import(
    cluster: &LocalCluster,
    from: &str,
    to: &str,
    place: &[&str],
) -> anyhow::Result<()> {
    let file = cluster.dir().join(from).display().to_string();
    let export = format!("backup export {from} {file}");
    ask(cluster, &export, &[]).await?;
    refused(cluster, &export, "exists").await?;
    ask(cluster, &format!("keyspace create {to}"), place).await?;
    ask(cluster, &format!("keyspace import {to} {file}"), &[])
        .await
        .map(drop)
}

async fn an_export_keeps_values_and_programs(cluster: &LocalCluster) -> anyhow::Result<()> {
    let router = cluster.routers().await?.remove(0);
    let mut session = router.connect(Some("whole")).await?;
    session
        .query_drop("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+05:00'")
        .await?;
    for text in [
        "CREATE TABLE `ord``ers` (id INT AUTO_INCREMENT PRIMARY KEY, f FLOAT, n DECIMAL(40, 10), b BIT(64), e ENUM('2', '1'), y YEAR, \
         t TIMESTAMP(6) NULL DEFAULT NOW(6), latin VARCHAR(9) CHARSET latin1, words TEXT, raw BLOB, j JSON, p POINT SRID 4326, twice INT AS (y * 2), \
         hidden INT INVISIBLE DEFAULT (RAND() * 1000))",
        r#"INSERT INTO `ord``ers` VALUES (0, 1.2345678, 123456789012345678901234567890.5, X'FF00000000000001', '1', 0, NOW(6), 'é',
           'it''s \\ ;\n\0 😀', X'00FF275C', '{"a": ["é\\n", 1.5]}', ST_GeomFromText('POINT(1 2)', 4326), DEFAULT)"#,
        "INSERT INTO `ord``ers` (id, raw) VALUES (7, '')",
        "CREATE FUNCTION plus(n INT) RETURNS INT DETERMINISTIC BEGIN SET n = n + 1; RETURN n; END",
        "CREATE VIEW z AS SELECT plus(id) AS n FROM `ord``ers`",
        "CREATE VIEW a AS SELECT SUM(n) FROM z",
        "CREATE TRIGGER mark BEFORE INSERT ON `ord``ers` FOR EACH ROW SET NEW.words = 'marked'",
        "CREATE EVENT tidy ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01 03:00:00' DO DELETE FROM `ord``ers`",
    ] {
        session.query_drop(text).await?;
    }
    export_and_import(cluster, "whole", "again", &["--replica-set", SECOND_SET]).await?;
    let mut seen = Vec::new();
    for keyspace in ["whole", "again"] {
        let mut session = router.connect(Some(keyspace)).await?;
        let mut rows: Vec<Row> = session
            .query("SELECT *, hidden, f + 0e0, (SELECT * FROM a) FROM `ord``ers`")
            .await?;
        session
            .query_drop("INSERT INTO `ord``ers` (id) VALUES (9)")
            .await?;
        rows.extend(
            session
                .query::<Row, _>("SELECT words FROM `ord``ers` WHERE id = 9")
                .await?,
        );
        let events = "SELECT event_name, time_zone, starts, status FROM information_schema.events WHERE event_schema = DATABASE()";
        rows.extend(session.query::<Row, _>(events).await?);
        seen.push(Vec::from_iter(rows.into_iter().map(Row::unwrap)));
    }
    ensure!(seen[0].len() == 4 && seen[0] == seen[1], "{seen:?}");
    Ok(())
}
