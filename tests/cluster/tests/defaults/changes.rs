//! Changes of definitions and layouts that could bring in, hide or double rows.

use anyhow::{Context as _, Result, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};

use super::expect;
use crate::isolation::primary_of;

async fn is_refused(cluster: &LocalCluster, command: &[&str], words: &str) -> Result<()> {
    let outcome = cluster.vtctl(command).await;
    let error = outcome.err().with_context(|| command.join(" "))?;
    ensure!(format!("{error:#}").contains(words), "{error:#}");
    Ok(())
}

/// The statements that make a table whose two rows are in different shards, and break its waived keys.
const BROKEN_KEYS: [&str; 5] = [
    "CREATE TABLE visit (id INT PRIMARY KEY, token INT, book INT, n INT, UNIQUE one_token (token), CONSTRAINT of_book FOREIGN KEY (book) REFERENCES book (id))",
    "ALTER VSCHEMA ON visit ADD UNENFORCED KEY one_token",
    "ALTER VSCHEMA ON visit ADD UNENFORCED KEY of_book",
    "INSERT INTO book (id) VALUES (100)",
    "INSERT INTO visit VALUES (1, 5, 100, 1), (4, 5, 999, 1)",
];

pub async fn are_checked(cluster: &LocalCluster, whole: &mut Conn, split: &mut Conn) -> Result<()> {
    for sql in BROKEN_KEYS {
        expect(split, sql, None).await?;
    }
    for (key, repair) in [("one_token", "token = 6"), ("of_book", "book = 100")] {
        let drop = format!("ALTER VSCHEMA ON visit DROP UNENFORCED KEY {key}");
        let error = split.query_drop(&drop).await.err().context(key)?;
        ensure!(error.to_string().contains("stays unenforced"), "{error}");
        split
            .query_drop(format!("UPDATE visit SET {repair} WHERE id = 4; {drop}"))
            .await?;
    }
    let apply = ["schema", "apply", "--keyspace", "split", "--sql"];
    let unknown = "ALTER TABLE visit ADD code INT NOT NULL DEFAULT 5, ADD UNIQUE (code)";
    is_refused(cluster, &[&apply[..], &[unknown]].concat(), "unique key").await?;
    let zoned = [
        "ALTER TABLE town ADD h INT AS (HOUR(seen)) STORED",
        "--strategy=online",
    ];
    is_refused(cluster, &[&apply[..], &zoned].concat(), "time zone").await?;
    let both = "CREATE PROCEDURE tidy() DELETE b, l FROM box b JOIN lid l ON l.box = b.id";
    let in_whole = ["schema", "apply", "--keyspace", "whole", "--sql", both];
    is_refused(cluster, &in_whole, "stop the replicas").await?;

    // The record of the new status must exist when the statement returns.
    let event = "CREATE EVENT purge_old ON SCHEDULE EVERY 1 DAY DO DELETE FROM tag";
    expect(whole, event, None).await?;
    let primary = primary_of(cluster, SECOND_SET).await?;
    let mut server = Conn::new(cluster.admin(&primary, "mysql")?).await?;
    for (status, disabled) in [("DISABLE", 1), ("ENABLE", 0), ("DISABLE", 1)] {
        expect(whole, &format!("ALTER EVENT purge_old {status}"), None).await?;
        let recorded =
            "SELECT COUNT(*) FROM vitrail.events WHERE name = 'purge_old' AND NOT is_enabled";
        ensure!(server.query_first(recorded).await? == Some(disabled));
    }
    expect(whole, "DROP EVENT purge_old", None).await?;

    layouts_are_checked(cluster).await
}

async fn layouts_are_checked(cluster: &LocalCluster) -> Result<()> {
    let create = ["keyspace", "create", "tenant", "--replica-set", REPLICA_SET];
    cluster.vtctl(&create).await?;
    let table = [
        "schema",
        "apply",
        "--keyspace",
        "tenant",
        "--sql",
        "CREATE TABLE card (id INT PRIMARY KEY)",
    ];
    cluster.vtctl(&table).await?;
    cluster.vtctl(&["keyspace", "delete", "tenant"]).await?;
    is_refused(cluster, &create, "--take-over-tables").await?;
    cluster
        .vtctl(&[&create[..], &["--take-over-tables"]].concat())
        .await?;

    let shards = [
        "keyspace",
        "create",
        "small",
        "--sharded",
        "--shards",
        "2",
        "--replica-set",
        REPLICA_SET,
    ];
    cluster.vtctl(&shards).await?;
    let differing = "CREATE TABLE t (id INT PRIMARY KEY, n INT); ALTER VSCHEMA ON t ADD VINDEX hash(id) USING hash";
    cluster
        .vtctl(&["sql", "--keyspace", "small", "-e", differing])
        .await?;
    let main = primary_of(cluster, REPLICA_SET).await?;
    let mut server = Conn::new(cluster.admin(&main, "small$80_")?).await?;
    server.query_drop("CREATE INDEX own ON t (n)").await?;
    is_refused(
        cluster,
        &["keyspace", "shard", "small", "--shards", "4", "--dry-run"],
        "indexes differ",
    )
    .await?;
    cluster
        .vtctl(&["keyspace", "delete", "small", "--force", "--purge"])
        .await
        .map(drop)
}
