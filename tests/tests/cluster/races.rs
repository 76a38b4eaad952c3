//! Another session commits between two steps of a statement, which meanwhile waits for a row.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use tokio::time::{sleep, timeout};
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};

use super::sharding::create;

/// The ids 1 and 3 are in the two shards of one replica set, and 4 is in the other.
const TABLES: &str = "CREATE TABLE team (id INT PRIMARY KEY, n INT); \
    CREATE TABLE board (id INT PRIMARY KEY, team INT, n INT, FOREIGN KEY (team) REFERENCES team (id)); \
    CREATE TABLE card (id INT PRIMARY KEY, board INT, FOREIGN KEY (board) REFERENCES board (id) ON DELETE CASCADE); \
    CREATE TABLE purse (id INT PRIMARY KEY, n INT); \
    CREATE VIEW total AS SELECT SUM(n) AS n FROM purse; \
    INSERT INTO team VALUES (1, 0), (3, 0); INSERT INTO purse VALUES (1, 100), (3, 100)";
const TRANSFER: &str = "UPDATE purse SET n = n + IF(id = 1, -10, 10) WHERE id IN (1, 3)";
const SUM: &str = "SELECT SUM(n) FROM team";

/// The statement that waits for team 3, what is committed meanwhile, and a query with its answer afterwards.
const RACES: [(&str, &str, &str, i64); 3] = [
    (
        "UPDATE team SET n = (SELECT n FROM purse WHERE purse.id = team.id) WHERE id IN (1, 3)",
        TRANSFER,
        SUM,
        200,
    ),
    (
        "INSERT INTO team SELECT id, n FROM purse WHERE id IN (1, 3) ON DUPLICATE KEY UPDATE n = VALUES(n)",
        TRANSFER,
        SUM,
        200,
    ),
    (
        "REPLACE INTO board VALUES (1, 3, 0)",
        "INSERT INTO board VALUES (1, 1, 0); INSERT INTO card VALUES (1, 1), (3, 1), (4, 1)",
        "SELECT COUNT(*) FROM card",
        0,
    ),
];

pub async fn end_as_on_one_server(cluster: &LocalCluster) -> anyhow::Result<()> {
    let entry =
        |name| format!(r#""{name}": {{"column_vindexes": [{{"column": "id", "name": "hash"}}]}}"#);
    let tables = ["team", "board", "card", "purse"].map(entry).join(", ");
    let vschema = format!(
        r#"{{"sharded": true, "vindexes": {{"hash": {{"type": "hash"}}}}, "tables": {{{tables}}}}}"#
    );
    create(cluster, "raced", &[REPLICA_SET, SECOND_SET], &vschema).await?;
    let router = cluster.routers().await?.remove(0);
    let connect = async || router.connect(Some("raced")).await;
    let (mut holder, mut waiter, mut other) =
        (connect().await?, connect().await?, connect().await?);
    for sql in TABLES.split("; ") {
        other.query_drop(sql).await.context(sql)?;
    }
    waiter
        .query_drop("SET transaction_isolation = 'READ-COMMITTED'")
        .await?;
    for (statement, meanwhile, query, expected) in RACES {
        holder.query_drop("BEGIN").await?;
        holder
            .query_drop("SELECT 1 FROM team WHERE id = 3 FOR UPDATE")
            .await?;
        let overtaking = async {
            // If the statement has not got as far by then, it just comes later.
            sleep(Duration::from_millis(500)).await;
            for sql in meanwhile.split("; ") {
                timeout(Duration::from_secs(20), other.query_drop(sql)).await??;
            }
            anyhow::Ok(holder.query_drop("COMMIT").await?)
        };
        let (waited, overtaken) = tokio::join!(waiter.query_drop(statement), overtaking);
        overtaken
            .and(waited.map_err(Into::into))
            .context(statement)?;
        let found: Option<i64> = other.query_first(query).await?;
        ensure!(found == Some(expected), "{statement}: {query}: {found:?}");
    }

    // The lock of a duplicate lasts, although the transaction began with that error.
    waiter.query_drop("SET autocommit = 0").await?;
    ensure!(
        waiter
            .query_drop("INSERT INTO purse VALUES (1, 0)")
            .await
            .is_err()
    );
    waiter.query_drop("SELECT n FROM purse").await?;
    let locking = other.query_drop("SELECT n FROM purse WHERE id = 1 FOR UPDATE NOWAIT");
    ensure!(
        locking
            .await
            .is_err_and(|it| it.to_string().contains("NOWAIT"))
    );
    waiter.query_drop("ROLLBACK").await?;

    // MySQL cannot merge this view into the query, and so reads it from the snapshot.
    holder
        .query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await?;
    other.query_drop("UPDATE purse SET n = n + 1").await?;
    let found: Option<i64> = holder.query_first("SELECT n FROM total FOR UPDATE").await?;
    ensure!(found == Some(200), "{found:?}");
    Ok(holder.query_drop("COMMIT").await?)
}
