//! Faults of coordinators and of certificates.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};
use vt_kit::eventually_ok;
use vt_kit::faults::{kill_now, signal};
use vt_tests::cluster::view::Process;

use super::{Done, Stage};

const LAST: &str = "coordinator-3";
const SLOW_WRITES: usize = 12;
const STALL: Duration = Duration::from_secs(3);

/// Transfers leadership to coordinator 1, and returns the last coordinator, which is then a follower.
async fn follower(stage: &Stage) -> anyhow::Result<Process> {
    stage.vtctl("coordinator transfer --to 1").await?;
    Ok(stage.before.processes[2].clone())
}

pub async fn one_gone(stage: &mut Stage) -> Done {
    kill_now(follower(stage).await?.pid)?;
    stage.is_told().await
}

pub async fn majority_gone(stage: &mut Stage) -> Done {
    stage
        .before
        .coordinators()
        .skip(1)
        .try_for_each(|it| kill_now(it.pid))?;
    stage.is_told().await
}

pub async fn starved(stage: &mut Stage) -> Done {
    let pid = follower(stage).await?.pid;
    signal(pid, "STOP")?;
    sleep(STALL).await;
    signal(pid, "CONT")?;
    stage.is_told().await
}

/// Makes the last coordinator a follower, and gives it a filesystem of its own.
async fn on_own_disk(stage: &mut Stage) -> Done {
    let pid = follower(stage).await?.pid;
    if stage.cluster.disk(LAST).is_err() {
        kill_now(pid)?;
        stage.cluster.move_to_disk(LAST, 400 << 20)?;
        stage.cluster.heal().await?;
        // A disk that freezes while the coordinator starts is another fault: it then serves no metrics at all.
        eventually_ok("the coordinator has started", async || {
            let status = stage.vtctl("coordinator status -o json").await?;
            let status: Value = serde_json::from_str(&status)?;
            let members = status["members"].as_array().context("no members")?;
            let answers = |it: &Value| it["id"] == 3 && it["unreachable"].is_null();
            ensure!(members.iter().any(answers), "{status}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

pub async fn disk_stalled(stage: &mut Stage) -> Done {
    on_own_disk(stage).await?;
    stage.cluster.disk(LAST)?.freeze()?;
    stage.is_told().await
}

/// Makes several consecutive writes of a coordinator wait for its disk.
pub async fn disk_slow(stage: &mut Stage) -> Done {
    on_own_disk(stage).await?;
    for _ in 0..SLOW_WRITES {
        stage.cluster.disk(LAST)?.freeze()?;
        stage.vtctl("hold main --for 1s --reason write").await?;
        sleep(STALL / 4).await;
        stage.cluster.disk(LAST)?.thaw()?;
    }
    stage.is_told().await
}

/// Simulates a monitoring client that keeps sending plain HTTP to the TLS port.
pub async fn client_without_tls(stage: &mut Stage) -> Done {
    let address = follower(stage).await?.serves;
    let asking = async {
        loop {
            let mut stream = TcpStream::connect(&address).await?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
            drop(stream.read_to_end(&mut Vec::new()).await);
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        failed = asking => failed,
        told = stage.is_told() => told,
    }
}

async fn issue_anew(stage: &Stage, days: u32) -> Done {
    let replica = stage.replica();
    let folder = format!("pki/issued/agent-{replica}");
    fs::remove_dir_all(stage.cluster.dir().join(folder))?;
    let issue = format!("pki issue agent {replica} --host 127.0.0.1 --days {days}");
    stage.vtctl(&issue).await.map(drop)
}

pub async fn short_certificate(stage: &mut Stage) -> Done {
    issue_anew(stage, 5).await?;
    let told = stage.is_told().await;
    issue_anew(stage, 365).await?;
    told
}

/// Truncates certificate files. The programs keep their last usable ones, so the agent still finds a new leader.
pub async fn broken_certificate(stage: &mut Stage) -> Done {
    let issued = stage.cluster.dir().join("pki/issued");
    let mut wholes = Vec::new();
    for name in [LAST.to_owned(), format!("agent-{}", stage.replica())] {
        let file = issued.join(name).join("certificate.pem");
        let whole = fs::read(&file)?;
        fs::write(&file, &whole[..whole.len() / 2])?;
        wholes.push((file, whole));
    }
    let told = async {
        stage.is_told().await?;
        stage.vtctl("coordinator transfer").await?;
        stage.settle().await
    };
    let told = told.await;
    for (file, whole) in wholes {
        fs::write(file, whole)?;
    }
    told
}
