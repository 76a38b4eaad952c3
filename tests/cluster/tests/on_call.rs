//! Tests what an on-call operator relies on: a dead agent is detected and named, stopping a second host is refused, and
//! the console works in a real browser. `faults.rs` covers every finding.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use serde_json::Value;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use vt_kit::eventually_ok;
use vt_kit::faults::kill_now;
use vt_kit::root;
use vt_tests::cluster::{
    local::{LocalCluster, PATIENCE, bin_dir},
    login::Login,
};

use super::{ASK_AGAIN, CLIENTS_TIMEOUT, KEYSPACE, primary};

/// Waits until `vtctl doctor` prints `words`. An empty `about` selects all findings.
pub async fn until_doctor_says(
    cluster: &LocalCluster,
    about: &str,
    words: &str,
) -> anyhow::Result<()> {
    eventually_ok(words, async || {
        let said = cluster.vtctl(&["doctor", about]).await?;
        ensure!(said.contains(words), "doctor says {said}");
        Ok(())
    })
    .await
}

pub async fn sees_and_acts(cluster: &LocalCluster) -> anyhow::Result<()> {
    let overview = cluster.wait("a whole cluster", |it| it.is_whole()).await?;
    let (primary, _) = primary(&overview);
    let aliases = || overview.agents().filter_map(|it| it.tablet.as_deref());
    let replica = aliases().find(|it| *it != primary).context("a replica")?;
    kill_now(overview.agent(replica).pid)?;
    until_doctor_says(cluster, replica, "tablet-silent").await?;
    until_doctor_says(cluster, "main", "one-loss-stops-writes").await?;
    ensure!(
        cluster.vtctl(&["status"]).await.is_err(),
        "somebody is needed"
    );
    for alias in aliases().filter(|it| *it != replica) {
        let answer = cluster.vtctl(&["host", "may-stop", alias]).await;
        ensure!(
            answer.is_err_and(|it| it.to_string().contains("must not stop")),
            "{alias}"
        );
    }
    let listed = cluster.vtctl(&["replica-set", "list"]).await?;
    ensure!(listed.contains("tablet-silent"), "{listed}");
    let made = cluster.vtctl(&["user", "create", "app"]).await;
    ensure!(made.is_err_and(|it| it.to_string().contains("would lock it out")));

    let port = overview
        .agent(&primary)
        .serves
        .rsplit(':')
        .next()
        .context("a port")?;
    let router = cluster.routers().await?[0].at_port(port.parse()?);
    let mut forgotten = router.connect(Some(KEYSPACE)).await?;
    blockers_are_named(cluster, &router).await?;
    forgotten.query_drop("BEGIN").await?;
    // The browser test looks for this statement's text, and kills this session.
    let waiting = tokio::spawn(async move {
        // An interrupted SLEEP returns no error, so the next statement shows whether the session was killed.
        let sleep = "SELECT 'a literal', SLEEP(600)";
        forgotten.query_drop(sleep).await?;
        forgotten.query_drop("DO 1").await
    });
    let mut browser = Command::new(root().join("tests/cluster/console/run"));
    browser
        .env("VT_LOCAL_DIR", cluster.dir())
        .env("VT_SLEEPER", "1")
        .env("VT_BIN_DIR", bin_dir()?)
        .kill_on_drop(true);
    ensure!(
        timeout(CLIENTS_TIMEOUT, browser.status()).await??.success(),
        "the console"
    );
    ensure!(
        timeout(PATIENCE, waiting).await??.is_err(),
        "the session has ended"
    );
    // Retry, because the leader caches `vtctl top` results for a second and the browser has just requested them.
    eventually_ok("top has the statement that has ended", async || {
        let top = cluster.vtctl(&["top"]).await?;
        ensure!(
            top.contains("SLEEP(?)") && !top.contains("a literal"),
            "{top}"
        );
        Ok(())
    })
    .await?;
    bundle_has_no_secret(cluster).await?;
    a_replaced_coordinator_comes_up(cluster).await
}

/// One session holds a row, a second waits for the row, and a third for the table. `session kill` frees both.
async fn blockers_are_named(cluster: &LocalCluster, router: &Login) -> anyhow::Result<()> {
    let mut holder = router.connect(Some(KEYSPACE)).await?;
    holder
        .query_drop("CREATE TABLE wanted (id INT PRIMARY KEY)")
        .await?;
    holder.query_drop("BEGIN").await?;
    holder.query_drop("INSERT INTO wanted VALUES (1)").await?;
    let mut waiters = Vec::new();
    for statement in ["INSERT INTO wanted VALUES (1)", "DROP TABLE wanted"] {
        let mut waiter = router.connect(Some(KEYSPACE)).await?;
        waiters.push(tokio::spawn(
            async move { waiter.query_drop(statement).await },
        ));
        let began = Instant::now();
        loop {
            let top: Value = serde_json::from_str(&cluster.vtctl(&["top", "-o", "json"]).await?)?;
            let first = &top["sessions"][0];
            if first["blocks"] == waiters.len() && first["id"] == holder.id() {
                break;
            }
            ensure!(
                began.elapsed() < PATIENCE,
                "nobody blocks {statement}: {top}"
            );
            sleep(ASK_AGAIN).await;
        }
    }
    let listed = cluster.vtctl(&["session", "list", "--holding"]).await?;
    let shown = Vec::from_iter(
        listed
            .lines()
            .skip(1)
            .flat_map(str::split_whitespace)
            .take(2),
    );
    cluster
        .vtctl(&[&["session", "kill"], &shown[..]].concat())
        .await?;
    for waiter in waiters {
        timeout(PATIENCE, waiter).await???;
    }
    Ok(())
}

async fn a_replaced_coordinator_comes_up(cluster: &LocalCluster) -> anyhow::Result<()> {
    let lost = cluster.overview().await?.processes.remove(2);
    kill_now(lost.pid)?;
    cluster
        .vtctl(&["coordinator", "replace", "3", &lost.serves, "--no-wait"])
        .await?;
    let after = cluster.heal().await?;
    let names = Vec::from_iter(after.coordinators().map(|it| &it.name));
    ensure!(
        names == ["coordinator-1", "coordinator-2", "coordinator-4"],
        "{names:?}"
    );
    Ok(())
}

async fn bundle_has_no_secret(cluster: &LocalCluster) -> anyhow::Result<()> {
    let file = cluster.dir().join("bundle.tar.gz").display().to_string();
    cluster.vtctl(&["support-bundle", &file]).await?;
    let text = String::from_utf8(
        Command::new("tar")
            .args(["-xzOf", &file])
            .output()
            .await?
            .stdout,
    )?;
    for wanted in [
        "tablet-silent",
        "failover.revoke",
        "vitrail-topology",
        "the agent is up",
        "ready for connections",
        "vt_router_queries_total",
        "vt_coordinator_leader",
    ] {
        ensure!(text.contains(wanted), "the bundle lacks {wanted}");
    }
    let mut secrets = vec![
        "PRIVATE KEY".to_owned(),
        cluster.routers().await?.remove(0).password,
    ];
    for name in ["credentials.toml", "users.toml"] {
        let file = std::fs::read_to_string(cluster.dir().join("config").join(name))?;
        secrets.extend(
            file.split('"')
                .skip(1)
                .step_by(2)
                .filter(|it| it.len() > 12)
                .map(str::to_owned),
        );
    }
    ensure!(
        secrets.len() > 4 && !secrets.iter().any(|it| text.contains(it)),
        "the bundle has a secret"
    );
    Ok(())
}
