//! Tests CREATE DATABASE, DROP DATABASE and MySQL's scheduled events, which tools and dumps send to a router.

use std::fs;

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use vt_kit::eventually_ok;
use vt_kit::faults::kill_now;
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET},
    login::Login,
};

use super::{KEYSPACE, primary};

/// Runs `sql` and returns its MySQL error code, or 0 if it succeeds.
async fn code(session: &mut Conn, sql: &str) -> anyhow::Result<u16> {
    match session.query_drop(sql).await {
        Ok(()) => Ok(0),
        Err(mysql_async::Error::Server(error)) => Ok(error.code),
        Err(error) => Err(error.into()),
    }
}

pub async fn are_made_and_dropped_by_sql(cluster: &LocalCluster) -> anyhow::Result<()> {
    let (overview, routers) = (cluster.overview().await?, cluster.routers().await?);
    let first = primary(&overview).0;
    let replica = overview
        .agents()
        .enumerate()
        .find(|(_, it)| it.tablet.as_ref() != Some(&first));
    let (number, agent) = replica.context("a replica")?;
    let mut session = routers[number].connect(None).await?;
    for sql in ["CREATE DATABASE test_shop", "DROP DATABASE commerce"] {
        ensure!(
            code(&mut session, sql).await? == 1235,
            "nobody has allowed {sql}"
        );
    }
    let config = cluster.dir().join(format!("config/{}.toml", agent.name));
    let allowed = format!("[router]\nkeyspaces_by_sql = \"{REPLICA_SET}\"\n");
    fs::write(
        &config,
        fs::read_to_string(&config)?.replace("[router]\n", &allowed),
    )?;
    kill_now(agent.pid)?;
    cluster
        .wait("the agent's end", |it| {
            it.agents().any(|it| it.pid.is_none())
        })
        .await?;
    cluster.heal().await?;
    let mut session = routers[number].connect(None).await?;
    eventually_ok("the router knows its leader", async || {
        ensure!(code(&mut session, "CREATE DATABASE test_shop CHARSET latin1").await? == 0);
        Ok(())
    })
    .await?;
    session.query_drop("USE test_shop").await?;
    let charset: Option<String> = session
        .query_first("SELECT @@character_set_database")
        .await?;
    ensure!(charset.as_deref() == Some("latin1"), "{charset:?}");
    for (sql, expected) in [
        ("CREATE TABLE t (n INT)", 0),
        ("CREATE DATABASE test_shop", 1007),
        ("DROP DATABASE test_shop now", 1235),
        ("DROP DATABASE test_shop;", 0),
        ("SELECT * FROM t", 1046),
        ("DROP DATABASE test_shop", 1008),
        ("DROP DATABASE IF EXISTS test_shop", 0),
        ("CREATE DATABASE test_shop CHARSET nothing", 1115),
        ("USE test_shop", 1049),
        (
            "CREATE DATABASE /*!32312 IF NOT EXISTS*/ `test_shop` /*!40100 DEFAULT CHARACTER SET utf8mb4 */",
            0,
        ),
        ("SELECT * FROM test_shop.t", 1146),
        ("DROP DATABASE `Far-Apart`", 1105),
        ("DROP DATABASE mysql", 1008),
    ] {
        let found = code(&mut session, sql).await?;
        ensure!(found == expected, "{sql}: {found}");
    }
    need_ddl_everywhere(cluster, &routers[number]).await
}

async fn need_ddl_everywhere(cluster: &LocalCluster, router: &Login) -> anyhow::Result<()> {
    let secret = cluster.dir().join("secret").display().to_string();
    fs::write(&secret, "Hunter-two-2")?;
    let create = [
        "user",
        "create",
        "tester",
        "--grant",
        "read,write,ddl:test_shop",
        "--password-file",
        &secret,
    ];
    cluster.vtctl(&create).await?;
    let mut tester = router.clone();
    (tester.user, tester.password) = ("tester".to_owned(), "Hunter-two-2".to_owned());
    let is_refused = async || {
        ensure!(code(&mut tester.connect(None).await?, "DROP DATABASE test_shop").await? == 1044);
        Ok(())
    };
    eventually_ok("ddl on one keyspace is too little", is_refused).await
}

pub async fn import_events(cluster: &LocalCluster) -> anyhow::Result<()> {
    let file = cluster.dir().join("events.sql").display().to_string();
    let event = |name: &str, state: &str| {
        format!(
            "/*!50106 CREATE*/ /*!50117 DEFINER=`root`@`localhost`*/ /*!50106 EVENT `{name}` ON SCHEDULE EVERY 1 SECOND {state} \
             DO INSERT INTO ran VALUES ('{name}' || '!', @@server_uuid) */;\n"
        )
    };
    let head = "SET sql_mode = 'PIPES_AS_CONCAT'; CREATE TABLE ran (name TEXT, server TEXT);\n";
    fs::write(
        &file,
        [head, &event("on", "ENABLE"), &event("off", "DISABLE")].concat(),
    )?;
    cluster
        .vtctl(&["keyspace", "import", KEYSPACE, &file])
        .await?;
    events_run_on_the_primary_alone(cluster).await
}

pub async fn events_run_on_the_primary_alone(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut session = cluster.routers().await?[0].connect(Some(KEYSPACE)).await?;
    let here = "SELECT name FROM ran WHERE server = @@server_uuid";
    eventually_ok("the event runs", async || {
        ensure!(session.query::<String, _>(here).await?.len() >= 2);
        Ok(())
    })
    .await?;
    let names: Vec<String> = session.query("SELECT DISTINCT name FROM ran").await?;
    ensure!(names == ["on!"], "{names:?}");
    let overview = cluster.heal().await?;
    for alias in overview.agents().filter_map(|it| it.tablet.as_ref()) {
        let mut server = Conn::new(cluster.admin(alias, KEYSPACE)?).await?;
        let runs = server
            .query_first("SELECT @@event_scheduler = 'ON'")
            .await?;
        ensure!(
            runs == Some(*alias == primary(&overview).0),
            "{alias}: {runs:?}"
        );
    }
    Ok(())
}
