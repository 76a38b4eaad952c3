//! Dumps are imported completely on every tablet, and each row exactly once, whichever process crashes during the
//! import.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use vt_kit::eventually;
use vt_kit::faults::kill_now;
use vt_kit::root;
use vt_tests::cluster::{
    local::LocalCluster,
    view::{Overview, Tablet},
};

use super::{KEYSPACE, databases, on_a_cluster, primary};

/// The rows of the dumped table. It has no key, so a row that is loaded twice would show up as a duplicate.
const ROWS: u64 = 24_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=clusters"]
async fn dumps_are_imported_completely_despite_interruptions_and_the_console_works()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        whole(cluster).await.context("an unsharded keyspace")?;
        sharded(cluster).await.context("a sharded keyspace")?;
        in_order(cluster).await.context("a dump in order")?;
        myisam(cluster).await.context("MyISAM at a router")?;
        interrupted(cluster)
            .await
            .context("an interrupted import")?;
        // Test the web console here, because this cluster now has shards and a failover for it to show.
        super::on_call::sees_and_acts(cluster).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=migration"]
async fn imports_pause_for_lagging_replicas_and_support_scheduled_events_and_create_database()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        paused(cluster).await.context("a late replica")?;
        databases::import_events(cluster).await.context("events")?;
        interrupted(cluster).await.context("a failover")?;
        let moved = databases::events_run_on_the_primary_alone(cluster).await;
        moved.context("events after a failover")?;
        let sharded = [
            "keyspace",
            "create",
            "Far-Apart",
            "--sharded",
            "--shards",
            "2",
        ];
        cluster.vtctl(&sharded).await?;
        databases::are_made_and_dropped_by_sql(cluster).await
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
            &example("shop/vschema-with-sequences.json"),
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
    ensure!(told.contains("skipped  procedure count_orders"), "{told}");
    ask(
        cluster,
        "Far-Apart",
        "INSERT INTO customer (name) VALUES ('next')",
    )
    .await?;
    let ids = ask(cluster, "Far-Apart", "SELECT id FROM customer ORDER BY id").await?;
    ensure!(ids == "1 2 7 8", "{ids}");
    empty_tables(cluster).await
}

/// Checks that importing even an empty table requires a vschema entry, and sets its sequence's starting value.
async fn empty_tables(cluster: &LocalCluster) -> anyhow::Result<()> {
    let file = cluster.dir().join("empty.sql").display().to_string();
    fs::write(
        &file,
        "CREATE TABLE link (id BIGINT AUTO_INCREMENT PRIMARY KEY, n INT) AUTO_INCREMENT = 40;",
    )?;
    let import = ["keyspace", "import", "Far-Apart", &file];
    ensure!(cluster.vtctl(&import).await.is_err(), "not in the vschema");
    let sequence = "CREATE TABLE link_seq (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT) COMMENT 'vitess_sequence'";
    ask(cluster, KEYSPACE, sequence).await?;
    for sql in [
        "ALTER VSCHEMA ON link ADD VINDEX xxhash(id) USING xxhash".to_owned(),
        format!("ALTER VSCHEMA ON link ADD AUTO_INCREMENT id USING {KEYSPACE}.link_seq"),
    ] {
        ask(cluster, "Far-Apart", &sql).await?;
    }
    cluster.vtctl(&import).await?;
    let next = ask(cluster, KEYSPACE, "SELECT next_id FROM link_seq").await?;
    ensure!(next == "40", "{next}");
    Ok(())
}

/// A script whose resulting rows change if any statement is reordered.
const SCRIPT: &str = "CREATE DATABASE old COLLATE utf8mb4_bin; USE old;
    CREATE TABLE recipe (id INT AUTO_INCREMENT PRIMARY KEY, title VARCHAR(3));
    CREATE TABLE search (id INT, words TEXT, FOREIGN KEY (id) REFERENCES recipe (id) ON DELETE CASCADE);
    INSERT INTO recipe VALUES (1, 'old'); DELETE FROM recipe;
    ALTER TABLE old.recipe MODIFY title VARCHAR(30);
    CREATE TRIGGER fill AFTER INSERT ON recipe FOR EACH ROW INSERT INTO search VALUES (NEW.id, NEW.title);
    SET @title = 'Soup'; INSERT INTO recipe VALUES (5, @title), (6, 'bread');
    DELETE FROM recipe WHERE id = 6; REPLACE INTO recipe VALUES (6, 'Bread');
    INSERT INTO recipe VALUES (0, 'soup'); INSERT INTO search VALUES (LAST_INSERT_ID(), 'more');
    BEGIN; INSERT INTO recipe VALUES (9, 'never'); ROLLBACK;";

async fn in_order(cluster: &LocalCluster) -> anyhow::Result<()> {
    let file = cluster.dir().join("script.sql").display().to_string();
    let import = ["keyspace", "import", "My-Shop", &file];
    let dry_run = [&import[..], &["--dry-run"]].concat();
    for refused in [
        "CREATE TABLE history (n INT) WITH SYSTEM VERSIONING;",
        "CREATE TABLE note (n INT); DELETE FROM visit WHERE page = '/';",
    ] {
        fs::write(&file, refused)?;
        ensure!(cluster.vtctl(&dry_run).await.is_err(), "{refused}");
    }
    fs::write(&file, SCRIPT)?;
    let told = cluster.vtctl(&import).await?;
    ensure!(
        told.contains(": 7 rows") && told.contains("in order"),
        "{told}"
    );
    let sql = "SELECT CONCAT(id, words) FROM search ORDER BY words";
    let found = ask(cluster, "My-Shop", sql).await?;
    ensure!(found == "6Bread 5Soup 7more 7soup", "{found}");
    Ok(())
}

async fn myisam(cluster: &LocalCluster) -> anyhow::Result<()> {
    for keyspace in ["My-Shop", "Far-Apart"] {
        let mut session = cluster.routers().await?[0].connect(Some(keyspace)).await?;
        for sql in [
            "CREATE TABLE finder (body TEXT) ENGINE = MyISAM ROW_FORMAT = FIXED",
            "ALTER TABLE finder ENGINE = MyISAM",
        ] {
            session.query_drop(sql).await?;
            ensure!(keyspace == "Far-Apart" || session.get_warnings() > 0);
            let shown: Vec<(String, u16, String)> = session.query("SHOW WARNINGS").await?;
            ensure!(shown.iter().any(|it| it.1 == 1266), "{sql}: {shown:?}");
        }
        let shown: Vec<(String, String)> = session.query("SHOW CREATE TABLE finder").await?;
        ensure!(shown[0].1.contains("ENGINE=InnoDB"), "{shown:?}");
        session.query_drop("DROP TABLE finder").await?;
    }
    let mut session = cluster.routers().await?[0].connect(Some("My-Shop")).await?;
    let prepared = "CREATE TABLE finder (body TEXT) ENGINE = MyISAM";
    session.exec_drop(prepared, ()).await?;
    let shown: Vec<(String, u16, String)> = session.query("SHOW WARNINGS").await?;
    ensure!(shown.iter().any(|it| it.1 == 1266), "{shown:?}");
    let sql = "ALTER TABLE finder ENGINE = MyISAM";
    let apply = ["schema", "apply", "--keyspace", "My-Shop", "--sql", sql];
    cluster.vtctl(&apply).await?;
    let shown: Vec<(String, String)> = session.query("SHOW CREATE TABLE finder").await?;
    ensure!(shown[0].1.contains("ENGINE=InnoDB"), "{shown:?}");
    session.query_drop("DROP TABLE finder").await?;
    Ok(())
}

/// A replica whose applier is blocked pauses the import, and gets all rows afterwards.
async fn paused(cluster: &LocalCluster) -> anyhow::Result<()> {
    let overview = cluster.overview().await?;
    let first = primary(&overview).0;
    let late = overview
        .agents()
        .filter_map(|it| it.tablet.clone())
        .find(|it| *it != first);
    let late = late.context("a replica")?;
    let mut locker = mysql_async::Conn::new(cluster.admin(&late, KEYSPACE)?).await?;
    ask(cluster, KEYSPACE, "CREATE TABLE held (n INT)").await?;
    eventually("the table is locked", async || {
        locker.query_drop("LOCK TABLES held READ").await.is_ok()
    })
    .await?;
    ask(cluster, KEYSPACE, "INSERT INTO held VALUES (1)").await?;
    let is_late = |it: &Tablet| {
        it.report
            .as_ref()
            .and_then(|it| it.replication.as_ref()?.lag_ms)
            > Some(1_000)
    };
    let lags = |it: &Overview| {
        it.replica_set
            .iter()
            .flat_map(|it| &it.tablets)
            .any(is_late)
    };
    cluster.wait("lag", lags).await?;
    let file = cluster.dir().join("paused.sql").display().to_string();
    fs::write(
        &file,
        "CREATE TABLE paused (n INT); INSERT INTO paused VALUES (1), (2);",
    )?;
    let count = async || ask(cluster, KEYSPACE, "SELECT COUNT(*) FROM paused").await;
    let release = async {
        eventually("the table is made", async || count().await.is_ok()).await?;
        // Wait, so that an import that wrongly ignores the lag has time to load rows. A correct one passes anyway.
        tokio::time::sleep(Duration::from_secs(2)).await;
        ensure!(
            count().await? == "0",
            "rows are loaded beside a late replica"
        );
        Ok(locker.query_drop("UNLOCK TABLES").await?)
    };
    let import = ["keyspace", "import", KEYSPACE, &file, "--max-lag", "1"];
    tokio::try_join!(cluster.vtctl(&import), release)?;
    let rows: Vec<u8> = locker.query("SELECT n FROM paused").await?;
    ensure!(rows == [1, 2], "{late} has {rows:?}");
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
    // Interrupt the import once it has loaded a row: dropping the future kills vtctl.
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
