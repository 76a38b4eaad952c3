//! Faults of hosts and their disks.

use std::{env::consts::ARCH, fs, path::Path, time::Duration};

use anyhow::Context as _;
use mysql_async::prelude::Queryable as _;
use tokio::process::Command;
use vt_kit::faults::{kill_now, signal};
use vt_tests::{cluster::local::bin_dir, testbed::shell::run_with};

use super::{Done, Stage};

fn switch_off(stage: &Stage, alias: &str) -> Done {
    let host = stage.agent(alias);
    [host.pid, host.guard_pid, host.mysqld_pid]
        .into_iter()
        .try_for_each(kill_now)
}

/// Kills only the primary's agent. Its mysqld keeps serving, so no paging alert may fire.
pub async fn agent_of_the_primary_gone(stage: &mut Stage) -> Done {
    kill_now(stage.agent(&stage.primary()).pid)?;
    stage.is_told().await
}

pub async fn replica_gone(stage: &mut Stage) -> Done {
    switch_off(stage, &stage.replica())?;
    stage.is_told().await
}

pub async fn primary_gone_during_a_hold(stage: &mut Stage) -> Done {
    stage.vtctl("hold main --for 1h --reason switches").await?;
    let mut client = stage.client(&stage.replica()).await?;
    switch_off(stage, &stage.primary())?;
    let writing = tokio::spawn(async move {
        loop {
            drop(client.query_drop("INSERT INTO t VALUES ()").await);
            tokio::time::sleep(crate::ASK_AGAIN / 20).await;
        }
    });
    let told = stage.is_told().await;
    writing.abort();
    stage.vtctl("hold main --end").await?;
    told
}

/// The failover has to wait for a replica whose agent is paused for a while.
pub async fn slow_failover(stage: &mut Stage) -> Done {
    let agent = stage.agent(&stage.replica()).pid;
    signal(agent, "STOP")?;
    switch_off(stage, &stage.primary())?;
    tokio::time::sleep(Duration::from_secs(20)).await;
    signal(agent, "CONT")?;
    stage.is_told().await
}

pub async fn disk_nearly_full(stage: &mut Stage) -> Done {
    let file = stage
        .cluster
        .dir()
        .join("data")
        .join(stage.replica())
        .join("large");
    run_with("fallocate", ["--length=2G".as_ref(), file.as_os_str()])?;
    let told = stage.is_told().await;
    fs::remove_file(file)?;
    told
}

pub async fn disk_full(stage: &mut Stage) -> Done {
    let replica = stage.replica();
    stage.cluster.disk(&replica)?.fill()?;
    stage.is_told().await
}

pub async fn disk_frozen(stage: &mut Stage) -> Done {
    let replica = stage.replica();
    stage.cluster.disk(&replica)?.freeze()?;
    stage.is_told().await
}

/// Restarts a replica's agent in its own mount namespace, after running `script`. `$0` is the script's scratch file.
async fn with_agent_after(
    stage: &mut Stage,
    script: &str,
    then: impl FnOnce(&Path) -> Done,
) -> Done {
    let (replica, file) = (stage.replica(), stage.cluster.dir().join("scratch"));
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &format!("{script}\nexec \"$@\"")]);
    command.arg(&file).arg(bin_dir()?.join("vt-agent"));
    kill_now(stage.agent(&replica).pid)?;
    stage
        .cluster
        .start_by(command, &stage.agent(&replica).name)?;
    let agent = stage.cluster.heal().await?.agent(&replica).pid;
    then(&file)?;
    let told = stage.is_told().await;
    kill_now(agent)?;
    told
}

pub async fn clock_ahead(stage: &mut Stage) -> Done {
    let library = format!("/usr/lib/{ARCH}-linux-gnu/faketime/libfaketimeMT.so.1");
    let script = format!("export LD_PRELOAD={library} FAKETIME=+8 FAKETIME_DONT_FAKE_MONOTONIC=1");
    with_agent_after(stage, &script, |_| Ok(())).await
}

/// Fakes low memory and swap in /proc, as a container would. The real memory is not affected.
pub async fn little_memory_and_swap(stage: &mut Stage) -> Done {
    let script = r#"printf 'MemTotal: 8000000 kB\nMemAvailable: 90000 kB\nSwapTotal: 1000000 kB\n' >"$0"
        echo 60 >"$0.swappiness"
        mount --bind "$0" /proc/meminfo
        mount --bind "$0.swappiness" /proc/sys/vm/swappiness"#;
    with_agent_after(stage, script, |_| Ok(())).await
}

pub async fn program_replaced(stage: &mut Stage) -> Done {
    let script = r#"install "$1" "$0"; shift; set -- "$0" "$@""#;
    with_agent_after(stage, script, |copy| Ok(fs::remove_file(copy)?)).await
}

pub async fn few_files(stage: &mut Stage) -> Done {
    let pid = stage
        .agent(&stage.replica())
        .mysqld_pid
        .context("a mysqld")?;
    let open = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let limit = |files: usize| {
        run_with(
            "prlimit",
            [format!("--pid={pid}"), format!("--nofile={files}:")],
        )
    };
    limit(open + open / 8)?;
    let told = stage.is_told().await;
    limit(1_024)?;
    told
}
