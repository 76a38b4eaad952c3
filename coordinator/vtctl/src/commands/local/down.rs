//! `vtctl local down`: stops the coordinators, agents and mysqlds of a local cluster.

use std::{fs, time::Duration};

use anyhow::Context as _;
use tokio::task::JoinSet;

use super::existing;
use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{
        cluster::{Cluster, Member},
        guard, lock,
        process::ProcessId,
    },
    output,
    progress::Progress,
};

/// How long to wait for a coordinator or agent to exit, which takes seconds.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for mysqld to stop: a little over the minute after which its guard process kills it.
const GUARD_TIMEOUT: Duration = Duration::from_secs(75);

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Remove the directory too: all data is lost
    #[arg(long)]
    purge: bool,
}

pub async fn run(arguments: &Arguments, global: &Global) -> anyhow::Result<()> {
    let dir = global.local_dir()?;
    if !dir.exists() {
        output::note(&format!("there is no local cluster in {}", dir.display()));
        return Ok(());
    }
    let cluster = existing(&dir)?;
    let lock = lock::take(&cluster)?;
    let mut progress = Progress::start("stopping the coordinators");
    // The coordinators stop first, so that they do not take the other stops for failures and fail over.
    end_daemons(&cluster, cluster.coordinators()).await?;
    progress.step("stopping the agents");
    end_daemons(&cluster, cluster.agents()).await?;
    progress.step("stopping the mysqlds");
    end_mysqlds(&cluster).await?;
    if arguments.purge {
        progress.step("removing the data");
        fs::remove_dir_all(&cluster.dir)
            .with_context(|| format!("cannot remove {}", cluster.dir.display()))?;
    }
    drop(lock);
    let gone = if arguments.purge {
        "is stopped, and its data is removed"
    } else {
        "is stopped; `vtctl local up` starts it again"
    };
    progress.finish(&format!("the cluster in {} {gone}", cluster.dir.display()));
    Ok(())
}

async fn end_daemons(
    cluster: &Cluster,
    members: impl Iterator<Item = Member>,
) -> anyhow::Result<()> {
    let mut ending = JoinSet::new();
    for member in members {
        let pid_file = cluster.pid_file(&member);
        if let Some(mark) = ProcessId::load_alive(&pid_file)? {
            ending.spawn(async move {
                let killed = mark.end(DAEMON_TIMEOUT).await?;
                anyhow::Ok((member.name, killed))
            });
        }
    }
    report(ending).await
}

async fn end_mysqlds(cluster: &Cluster) -> anyhow::Result<()> {
    let mut ending = JoinSet::new();
    for member in cluster.agents() {
        let data_dir = cluster.member_data_dir(&member);
        ending.spawn(async move {
            let killed = guard::end(&data_dir, GUARD_TIMEOUT).await?;
            anyhow::Ok((format!("mysqld of {}", member.name), killed))
        });
    }
    report(ending).await
}

/// Waits for all processes to stop, names those that had to be killed, and returns the first error.
async fn report(mut ending: JoinSet<anyhow::Result<(String, bool)>>) -> anyhow::Result<()> {
    let mut failure = None;
    while let Some(ended) = ending.join_next().await {
        match ended.context("cannot stop a process")? {
            Ok((name, true)) => output::note(&format!("{name} had to be killed")),
            Ok((_, false)) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match failure {
        None => Ok(()),
        Some(error) => Err(error.context(
            Failure::new(Kind::Failed, "a process of the cluster is still running")
                .next("`vtctl local status` shows which"),
        )),
    }
}
