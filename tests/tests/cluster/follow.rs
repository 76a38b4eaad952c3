//! Tests migration from an external MySQL server that is taking writes: a replica set replicates from it, loses a
//! mysqld meanwhile, and has the same rows when it starts to accept writes.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, prelude::Queryable as _};
use tokio::sync::oneshot;
use vt_kit::{Mysqld, eventually_ok};
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, Shape, kill_now},
    view::Overview,
};
use vt_tidy::root;

use super::primary;

const PASSWORD: &str = "it's a \\ Secret-1";
const WITH_GTIDS: [&str; 2] = ["--gtid-mode=ON", "--enforce-gtid-consistency=ON"];
const SHOP: &str = "oldshop";
/// Summarises the migrated data. The table `tick` has no key, so a row applied twice would show as a duplicate.
const CONTENTS: &str = "SELECT CONCAT_WS(' ', (SELECT COUNT(*) FROM oldshop.tick), (SELECT SUM(n) FROM oldshop.tick), \
    (SELECT GROUP_CONCAT(name ORDER BY id) FROM oldshop.customer), (SELECT COUNT(*) FROM oldshop.later), (SELECT COUNT(*) FROM oldshop.beat))";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=follow"]
async fn a_replica_set_replicates_from_an_external_server_after_a_clone() -> anyhow::Result<()> {
    moves_in(&WITH_GTIDS, false).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=follow"]
async fn a_replica_set_replicates_from_an_external_server_after_a_dump() -> anyhow::Result<()> {
    moves_in(&WITH_GTIDS, true).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=follow"]
async fn a_replica_set_replicates_from_an_external_server_without_gtids() -> anyhow::Result<()> {
    moves_in(&["--gtid-mode=OFF"], true).await
}

async fn moves_in(options: &[&str], by_dump: bool) -> anyhow::Result<()> {
    // Enable performance_schema, as on a server with default settings.
    let options = [options, &["--performance-schema=ON"]].concat();
    let (cluster, old) = (
        LocalCluster::up(Shape::OneSet).await?,
        Mysqld::start(&options).await?,
    );
    let played = async {
        let mut writer = furnish(&old).await?;
        let (stop, mut stopped) = oneshot::channel::<()>();
        let writing = tokio::spawn(async move {
            for n in
                (1..).take_while(|_| stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty))
            {
                writer
                    .query_drop(format!(
                        "INSERT INTO oldshop.tick VALUES ({n}); INSERT INTO other.t VALUES ({n})"
                    ))
                    .await?;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            anyhow::Ok(())
        });
        begin(&cluster, &old, by_dump).await?;
        meanwhile(&cluster, &old).await?;
        drop(stop);
        writing.await??;
        open(&cluster, &old).await
    };
    let result = played.await;
    if let Err(error) = &result {
        cluster.show_failure(error).await;
    }
    result
}

async fn furnish(old: &Mysqld) -> anyhow::Result<Conn> {
    let mut session = old.root().await?;
    session.query_drop("CREATE DATABASE oldshop").await?;
    let dump = fs::read_to_string(root().join("docs/examples/old-shop.sql"))?;
    let lines = dump.lines().filter(|it| !it.contains("GTID_PURGED"));
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, Vec::from_iter(lines).join("\n"))?;
    ensure!(
        old.client("mysql")?
            .arg(SHOP)
            .stdin(file.reopen()?)
            .status()?
            .success()
    );
    let password = PASSWORD.replace('\\', "\\\\").replace('\'', "''");
    for statement in [
        "INSTALL PLUGIN clone SONAME 'mysql_clone.so'",
        "ALTER TABLE oldshop.visit ENGINE = InnoDB, ROW_FORMAT = DYNAMIC",
        "CREATE TABLE oldshop.tick (n INT)",
        "CREATE TABLE oldshop.beat (n INT)",
        "CREATE EVENT oldshop.beats ON SCHEDULE EVERY 1 SECOND DO INSERT INTO oldshop.beat VALUES (1)",
        "CREATE DATABASE other",
        "CREATE TABLE other.t (n INT)",
        &format!("CREATE USER mover IDENTIFIED BY '{password}'"),
        "GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT, BACKUP_ADMIN ON *.* TO mover",
    ] {
        session.query_drop(statement).await?;
    }
    Ok(session)
}

async fn begin(cluster: &LocalCluster, old: &Mysqld, by_dump: bool) -> anyhow::Result<()> {
    let file = |name: &str| cluster.dir().join(name).display().to_string();
    let (secret, dump, address) = (
        file("secret"),
        file("shop.sql"),
        format!("127.0.0.1:{}", old.port),
    );
    let mut create = vec![
        "replica-set",
        "create",
        REPLICA_SET,
        "--follow",
        &address,
        "--database",
        SHOP,
    ];
    create.extend(["--source-user", "mover", "--source-password-file", &secret]);
    if by_dump {
        let options = [
            "--single-transaction",
            "--source-data=2",
            "--routines",
            "--events",
            "--result-file",
            &dump,
            SHOP,
        ];
        ensure!(old.client("mysqldump")?.args(options).status()?.success());
        create.extend(["--dump", &dump]);
    }
    fs::write(&secret, "wrong")?;
    let refusal = cluster
        .vtctl(&create)
        .await
        .err()
        .context("a wrong password is taken")?;
    ensure!(refusal.to_string().contains("Access denied"), "{refusal}");
    fs::write(&secret, format!("{PASSWORD}\r\n"))?;
    let pem = |name: &str| file(&format!("pki/issued/agent-zone1-100/{name}.pem"));
    let (certificate, key, ca) = (pem("certificate"), pem("key"), pem("ca"));
    create.extend(["--source-ca", &ca]);
    let refusal = cluster.vtctl(&create).await.err();
    let refusal = refusal.context("a certificate of another CA is taken")?;
    ensure!(refusal.to_string().contains("certificate"), "{refusal}");
    let shows = format!(
        "SET GLOBAL ssl_cert = '{certificate}', GLOBAL ssl_key = '{key}', GLOBAL ssl_ca = '{ca}'; ALTER INSTANCE RELOAD TLS"
    );
    old.root().await?.query_drop(shows).await?;
    cluster.vtctl(&create).await?;
    let mut tablet = Conn::new(cluster.admin("zone1-100", "mysql")?).await?;
    let verifies = "SELECT ssl_verify_server_certificate FROM performance_schema.replication_connection_configuration";
    ensure!(tablet.query_first(verifies).await? == Some("YES".to_owned()));
    cluster
        .vtctl(&create)
        .await
        .context("the same command again")
        .map(drop)
}

async fn meanwhile(cluster: &LocalCluster, old: &Mysqld) -> anyhow::Result<()> {
    let changes = "CREATE TABLE oldshop.later (n INT); INSERT INTO oldshop.later VALUES (1); CREATE USER stranger; FLUSH BINARY LOGS";
    old.root().await?.query_drop(changes).await?;
    kill_now(cluster.overview().await?.agent("zone1-101").mysqld_pid)?;
    let mut client = cluster.routers().await?[0].connect(Some(SHOP)).await?;
    ensure!(
        client
            .query_drop("INSERT INTO tick VALUES (-1)")
            .await
            .is_err(),
        "a client has written"
    );
    let early = cluster
        .vtctl(&["replica-set", "open", REPLICA_SET, "--timeout", "5"])
        .await;
    let refusal = early
        .err()
        .context("it opens beside a server that writes")?;
    ensure!(
        refusal.to_string().contains("still accepts writes"),
        "{refusal}"
    );
    let mut told = cluster
        .vtctl(&["replica-set", "show", REPLICA_SET, "-o", "json"])
        .await?;
    told += &cluster.vtctl(&["topology", "export"]).await?;
    for process in cluster.overview().await?.processes {
        told += &fs::read_to_string(process.log)?;
    }
    told += &String::from_utf8_lossy(&fs::read(cluster.dir().join("data/zone1-100/last-order"))?);
    let backup = cluster.dir().join("topology-of-follow");
    let path = backup.to_str().context("a path of ASCII")?;
    cluster.vtctl(&["coordinator", "backup", path]).await?;
    told += &String::from_utf8_lossy(&fs::read(&backup)?);
    ensure!(!told.contains("Secret-1"), "the password is told");
    Ok(())
}

async fn open(cluster: &LocalCluster, old: &Mysqld) -> anyhow::Result<()> {
    let mut session = old.root().await?;
    session
        .query_drop("SET GLOBAL super_read_only = ON")
        .await?;
    let level = async || {
        let shown = cluster.vtctl(&["replica-set", "show", REPLICA_SET]).await?;
        ensure!(shown.contains("nothing to wait for"), "{shown}");
        Ok(())
    };
    eventually_ok("nothing is in the way", level).await?;
    let expected: Option<String> = session.query_first(CONTENTS).await?;
    let aliases = Vec::from_iter(
        cluster
            .overview()
            .await?
            .agents()
            .filter_map(|it| it.tablet.clone()),
    );
    for alias in &aliases {
        let found: Option<String> = Conn::new(cluster.admin(alias, SHOP)?)
            .await?
            .query_first(CONTENTS)
            .await?;
        ensure!(found == expected, "{alias} has {found:?} for {expected:?}");
    }
    cluster.vtctl(&["replica-set", "open", REPLICA_SET]).await?;
    let mut client = cluster.routers().await?[0].connect(Some(SHOP)).await?;
    client
        .query_drop("INSERT INTO orders (customer_id, item) VALUES (1, 'new')")
        .await?;
    let whole = cluster.wait("two replicas", Overview::is_whole).await?;
    let (first, epoch) = primary(&whole);
    kill_now(whole.agent(&first).mysqld_pid)?;
    cluster
        .wait("a failover", |it| it.epoch() > epoch && it.is_whole())
        .await?;
    let item: Option<String> = client
        .query_first("SELECT item FROM orders ORDER BY id DESC")
        .await?;
    ensure!(item.as_deref() == Some("NEW"), "{item:?}");
    let beats: Option<u64> = client.query_first("SELECT COUNT(*) FROM beat").await?;
    eventually_ok("the event runs", async || {
        ensure!(client.query_first("SELECT COUNT(*) FROM beat").await? > beats);
        Ok(())
    })
    .await?;
    let mut stranger = cluster.mysqld(&first).await?;
    (stranger.user, stranger.password) = ("mover".to_owned(), PASSWORD.to_owned());
    ensure!(
        stranger.connect_once(None).await.is_err(),
        "an account of the old server logs in"
    );
    Ok(())
}
