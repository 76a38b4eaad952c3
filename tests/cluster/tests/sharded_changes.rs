//! Tests a sharded keyspace during schema changes and primary failures, and the findings for tables that earlier
//! versions did not check.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use vt_judge::schema;
use vt_kit::faults::kill_now;
use vt_tests::cluster::{
    local::{LocalCluster, PATIENCE, REPLICA_SET, SECOND_SET},
    login::Login,
};

use super::{ASK_AGAIN, on_call::until_doctor_says, primary, sharding::create};

const OLD: &str = "old_tables";
const VSCHEMA: &str = r#"{"sharded": true,
    "vindexes": {"hash": {"type": "hash"},
        "by_name": {"type": "lookup_unique", "owner": "member", "params": {"table": "names", "from": "name", "to": "place"}}},
    "tables": {
        "lands": {"type": "reference"},
        "visit": {"column_vindexes": [{"column": "tenant", "name": "hash"}]},
        "healthy": {"column_vindexes": [{"column": "tenant", "name": "hash"}]},
        "misplaced": {"column_vindexes": [{"column": "tenant", "name": "hash"}]},
        "triggered": {"column_vindexes": [{"column": "tenant", "name": "hash"}]},
        "member": {"column_vindexes": [{"column": "tenant", "name": "hash"}, {"column": "name", "name": "by_name"}]}}}"#;
const COLUMNS: &str = "(id BIGINT AUTO_INCREMENT PRIMARY KEY, tenant INT, name VARCHAR(20))";

pub async fn stays_right(cluster: &LocalCluster) -> anyhow::Result<()> {
    // Put the last shard, which holds the sequence counters, on the replica set whose primary will be killed.
    create(cluster, OLD, &[SECOND_SET, REPLICA_SET], VSCHEMA).await?;
    let routers = cluster.routers().await?;
    old_tables_are_findings(cluster, routers.first().context("a router")?).await?;
    no_id_is_given_twice(cluster, &routers).await
}

pub async fn generated_changes(cluster: &LocalCluster) -> anyhow::Result<()> {
    create(
        cluster,
        schema::KEYSPACE,
        &[REPLICA_SET, SECOND_SET],
        r#"{"sharded": true}"#,
    )
    .await?;
    let routers = cluster.routers().await?;
    let router = routers.first().context("a router")?;
    // `make long SUITE=judge-router` runs more steps.
    let steps = std::env::var("VT_JUDGE_STEPS").map_or(Ok(30), |it| it.parse())?;
    let seed = std::env::var("VT_JUDGE_SEED").map_or(Ok(1), |it| it.parse())?;
    let report = schema::compare(&router.options(None), seed, steps).await?;
    println!("{report}");
    ensure!(
        report.wrong == 0 && report.refused() < report.changes / 4,
        "{report}"
    );
    Ok(())
}

/// Checks that invalid tables, which earlier releases allowed, are reported. The test creates them by sending DDL to a
/// single shard, which bypasses validation.
async fn old_tables_are_findings(cluster: &LocalCluster, router: &Login) -> anyhow::Result<()> {
    let mut session = router.connect(Some(OLD)).await?;
    session
        .query_drop("CREATE TABLE names (name VARCHAR(20) PRIMARY KEY, place VARBINARY(8))")
        .await?;
    for table in ["visit", "healthy", "misplaced", "triggered", "member"] {
        session
            .query_drop(format!("CREATE TABLE {table} {COLUMNS}"))
            .await?;
    }
    for table in ["healthy", "member"] {
        session
            .query_drop(format!(
                "INSERT INTO {table} (tenant, name) VALUES (1, 'ann'), (4, 'bob')"
            ))
            .await?;
    }
    let said = cluster.vtctl(&["doctor"]).await?;
    ensure!(!said.contains(OLD), "{said}");
    for sql in [
        "DELETE FROM names WHERE name = 'bob'",
        "USE `old_tables:-40`",
        "SET vitrail_targeted_writes = 1",
        "INSERT INTO visit (tenant) VALUES (1)",
        "INSERT INTO misplaced (tenant) VALUES (4)",
        "CREATE TRIGGER moves BEFORE INSERT ON triggered FOR EACH ROW SET NEW.tenant = 7",
        "ALTER TABLE triggered ADD UNIQUE KEY short_name (name(3))",
        "USE `old_tables:c0-`",
        "INSERT INTO visit (tenant) VALUES (4)",
        "ALTER TABLE member MODIFY name VARCHAR(33)",
    ] {
        session.query_drop(sql).await.context(sql)?;
    }
    until_doctor_says(cluster, "", "old_tables.visit has duplicate ids").await?;
    let said = cluster.vtctl(&["doctor"]).await?;
    for words in [
        "ids-doubled",
        "rows-hidden",
        "key-unenforced",
        "short_name",
        "shards-differ",
        "its indexes differ",
        "its columns differ",
        "old_tables.misplaced",
        "old_tables.triggered",
        "old_tables.member",
    ] {
        ensure!(said.contains(words), "no {words} in {said}");
    }
    ensure!(!said.contains("healthy"), "{said}");
    columns_keep_their_values_while_shards_differ(cluster, router).await
}

async fn columns_keep_their_values_while_shards_differ(
    cluster: &LocalCluster,
    router: &Login,
) -> anyhow::Result<()> {
    let mut session = router.connect(Some(OLD)).await?;
    for sql in [
        "ALTER VSCHEMA ON pairs ADD VINDEX hash (id)",
        "ALTER VSCHEMA ON copies ADD VINDEX hash (id)",
        "CREATE TABLE pairs (id INT PRIMARY KEY, a INT, b INT)",
        "CREATE TABLE copies LIKE pairs",
        "CREATE TABLE lands (id INT PRIMARY KEY)",
        "INSERT INTO lands VALUES (1), (2)",
        "INSERT INTO pairs VALUES (3, 1, 2), (4, 1, 2)",
        "USE `old_tables:c0-`",
        "SET vitrail_targeted_writes = 1",
        "DELETE FROM lands WHERE id = 2",
        "ALTER TABLE pairs MODIFY a INT AFTER b",
        "USE `old_tables:40-80`",
        "ALTER TABLE copies MODIFY a INT AFTER b",
        "USE old_tables",
        "INSERT INTO copies SELECT * FROM pairs",
    ] {
        session.query_drop(sql).await.context(sql)?;
    }
    for sql in [
        "SELECT DISTINCT * FROM pairs ORDER BY id",
        "SELECT * FROM pairs GROUP BY id ORDER BY id",
        "SELECT * FROM pairs WHERE id = 3 UNION ALL SELECT * FROM pairs WHERE id = 4 ORDER BY id",
        "SELECT id, a, b FROM copies ORDER BY id",
    ] {
        let rows: Vec<(u32, u32, u32)> = session.query(sql).await.context(sql)?;
        ensure!(rows == [(3, 1, 2), (4, 1, 2)], "{sql}: {rows:?}");
    }
    until_doctor_says(cluster, "", "other rows in shard c0-").await?;
    for sql in ["USE `old_tables:c0-`", "DROP TABLE lands"] {
        session.query_drop(sql).await.context(sql)?;
    }
    until_doctor_says(cluster, "", "shard -40 has it").await
}

/// Sessions take sequence ids through all routers while the primary that holds the counter is killed.
async fn no_id_is_given_twice(cluster: &LocalCluster, routers: &[Login]) -> anyhow::Result<()> {
    let (count, is_over) = (
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let mut tasks = JoinSet::new();
    for (tenant, router) in routers.iter().cycle().take(8).enumerate() {
        let (mut session, count, is_over) = (
            router.connect(Some(OLD)).await?,
            Arc::clone(&count),
            Arc::clone(&is_over),
        );
        tasks.spawn(async move {
            let mut ids = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                match session
                    .query_drop(format!("INSERT INTO healthy (tenant) VALUES ({tenant})"))
                    .await
                {
                    Ok(()) => ids.push(session.last_insert_id().context("an id")?),
                    Err(mysql_async::Error::Server(error)) if error.code >= 9000 => continue,
                    Err(error) => return Err(error.into()),
                }
                count.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(ids)
        });
    }
    let more_rows = async || {
        let goal = count.load(Ordering::Relaxed) + 1_000;
        let grown = async {
            while count.load(Ordering::Relaxed) < goal {
                sleep(ASK_AGAIN).await;
            }
        };
        timeout(PATIENCE, grown)
            .await
            .context("inserts do not go on")
    };
    more_rows().await?;
    let overview = cluster.overview().await?;
    let (alias, epoch) = primary(&overview);
    kill_now(overview.agent(&alias).mysqld_pid)?;
    super::failed_over(cluster, epoch).await?;
    more_rows().await?;
    is_over.store(true, Ordering::Relaxed);
    let mut given = BTreeSet::new();
    while let Some(ids) = tasks.join_next().await {
        for id in ids?? {
            ensure!(given.insert(id), "id {id} was given twice");
        }
    }
    let stored: Vec<u64> = routers[0]
        .connect(Some(OLD))
        .await?
        .query("SELECT id FROM healthy")
        .await?;
    let distinct = BTreeSet::from_iter(stored.iter().copied());
    ensure!(
        distinct.len() == stored.len() && distinct.is_superset(&given),
        "ids are doubled or missing"
    );
    Ok(())
}
