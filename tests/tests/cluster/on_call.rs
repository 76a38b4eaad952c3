//! Whoever is on call: a dead agent is found and named, no second host may stop, and the console works in a real browser.

use std::time::Instant;

use anyhow::{Context as _, ensure};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};
use vt_tests::{
    cluster::local::{LocalCluster, PATIENCE, bin_dir, kill_now},
    tidy::root,
};

use super::{ASK_AGAIN, CLIENTS_TIMEOUT, primary};

async fn until_doctor_says(cluster: &LocalCluster, about: &str, words: &str) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let said = cluster.vtctl(&["doctor", about]).await;
        if said.as_ref().is_ok_and(|it| it.contains(words)) {
            return Ok(());
        }
        ensure!(began.elapsed() < PATIENCE, "no {words} in {said:?}");
        sleep(ASK_AGAIN).await;
    }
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
    let mut browser = Command::new(root().join("tests/console/run"));
    browser
        .env("VT_LOCAL_DIR", cluster.dir())
        .env("VT_BIN_DIR", bin_dir()?)
        .kill_on_drop(true);
    ensure!(
        timeout(CLIENTS_TIMEOUT, browser.status()).await??.success(),
        "the console"
    );
    bundle_has_no_secret(cluster).await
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
    for wanted in ["tablet-silent", "failover.revoke", "vitrail-topology"] {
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
