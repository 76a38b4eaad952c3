//! Dumps are imported: whole, on every tablet, and each row once whatever dies on the way.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use vt_tests::{
    cluster::local::{LocalCluster, kill_now},
    tidy::root,
};

use super::{KEYSPACE, on_a_cluster, primary};

/// Without a key, so that a row that is loaded twice would stay.
const ROWS: u64 = 24_000;

#[tokio::test(flavor = "multi_thread")]
async fn dumps_come_whole_through_interruptions_and_the_console_shows_it() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        whole(cluster).await.context("an unsharded keyspace")?;
        sharded(cluster).await.context("a sharded keyspace")?;
        interrupted(cluster)
            .await
            .context("an interrupted import")?;
        // By now the cluster has shards and a failover to show.
        super::on_call::sees_and_acts(cluster).await
    })
    .await
}

fn example(name: &str) -> String {
    root()
        .join("docs/examples")
        .join(name)
        .display()
        .to_string()
}

async fn ask(cluster: &LocalCluster, keyspace: &str, sql: &str) -> anyhow::Result<String> {
    let mut session = cluster.routers().await?[0].connect(Some(keyspace)).await?;
    Ok(session.query::<String, _>(sql).await?.join(" "))
}

async fn whole(cluster: &LocalCluster) -> anyhow::Result<()> {
    let import = ["keyspace", "import", "My-Shop", &example("old-shop.sql")];
    let told = cluster
        .vtctl(&[&import[..], &["--dry-run"]].concat())
        .await?;
    ensure!(told.contains("visit becomes InnoDB"), "{told}");
    ensure!(
        !cluster
            .vtctl(&["keyspace", "list"])
            .await?
            .contains("My-Shop")
    );
    cluster.vtctl(&import).await?;
    for agent in cluster.overview().await?.agents() {
        let mut server = mysql_async::Conn::new(
            cluster.admin(agent.tablet.as_ref().context("a tablet")?, "My-Shop")?,
        )
        .await?;
        let name: Option<String> = server
            .query_first("SELECT name FROM customer WHERE id = 1")
            .await?;
        ensure!(
            name.as_deref() == Some("Café 🦀"),
            "{}: {name:?}",
            agent.name
        );
    }
    let again = cluster.vtctl(&import).await;
    ensure!(again.is_err(), "rows that are there are never replaced");
    for (sql, expected) in [
        ("SHOW TABLES", "best customer orders spent visit"),
        ("SELECT total FROM best", "150.00"),
        ("CALL count_orders()", "3"),
        (
            "INSERT INTO orders (customer_id, item) VALUES (1, 'new')",
            "",
        ),
        ("SELECT item FROM orders ORDER BY id", "Lamp Chair Desk NEW"),
    ] {
        let found = ask(cluster, "My-Shop", sql).await?;
        ensure!(found == expected, "{sql}: {found}");
    }
    Ok(())
}

async fn sharded(cluster: &LocalCluster) -> anyhow::Result<()> {
    cluster
        .vtctl(&[
            "schema",
            "apply",
            "--keyspace",
            KEYSPACE,
            &example("shop/sequences.sql"),
        ])
        .await?;
    cluster
        .vtctl(&[
            "keyspace",
            "create",
            "Far-Apart",
            "--sharded",
            "--shards",
            "4",
        ])
        .await?;
    cluster
        .vtctl(&[
            "vschema",
            "apply",
            "--keyspace",
            "Far-Apart",
            &example("shop/vschema.json"),
        ])
        .await?;
    let import = [
        "keyspace",
        "import",
        "Far-Apart",
        &example("old-shop.sql"),
        "--skip-unsupported",
    ];
    ensure!(
        cluster.vtctl(&import).await.is_err(),
        "the vschema lacks a table"
    );
    ask(
        cluster,
        "Far-Apart",
        "ALTER VSCHEMA ON visit ADD VINDEX xxhash(page) USING xxhash",
    )
    .await?;
    let told = cluster.vtctl(&import).await?;
    ensure!(
        told.contains("cannot come  procedure count_orders"),
        "{told}"
    );
    ask(
        cluster,
        "Far-Apart",
        "INSERT INTO customer (name) VALUES ('next')",
    )
    .await?;
    let ids = ask(cluster, "Far-Apart", "SELECT id FROM customer ORDER BY id").await?;
    ensure!(ids == "1 2 7 8", "{ids}");
    Ok(())
}

async fn interrupted(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut dump = "CREATE TABLE many (n INT, pad TEXT); CREATE TABLE few (n INT);\n".to_owned();
    dump.extend((0..ROWS).map(|n| format!("INSERT INTO many VALUES ({n}, '{:1000}');\n", "")));
    dump += "INSERT INTO few VALUES (1), (1);\n";
    let file = cluster.dir().join("many.sql").display().to_string();
    fs::write(&file, dump)?;
    let overview = cluster.overview().await?;
    let mut session = cluster.routers().await?[0].connect(Some(KEYSPACE)).await?;
    let mut loaded = async |rows: u64| {
        while session
            .query_first("SELECT COUNT(*) FROM many")
            .await
            .ok()
            .flatten()
            < Some(rows)
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let import = ["keyspace", "import", KEYSPACE, &file];
    // Dropping the command kills it.
    tokio::select! {
        ended = cluster.vtctl(&import) => anyhow::bail!("it ended before its first row: {ended:?}"),
        () = loaded(1) => {}
    }
    let kill = async {
        loaded(ROWS / 3).await;
        kill_now(overview.agent(&primary(&overview).0).mysqld_pid)
    };
    tokio::try_join!(cluster.vtctl(&import), kill)?;
    let counts =
        "SELECT CONCAT_WS(' ', COUNT(*), COUNT(DISTINCT n), (SELECT COUNT(*) FROM few)) FROM many";
    let found = ask(cluster, KEYSPACE, counts).await?;
    ensure!(found == format!("{ROWS} {ROWS} 2"), "{found}");
    Ok(())
}
