//! `vtctl status`: prints a summary of the cluster's findings, once or repeatedly.

use std::{io::IsTerminal as _, time::Duration};

use vt_proto::{
    audit::Severity,
    wire::{Finding, GetStatusRequest},
};

use super::backup;
use crate::{
    client::{Client, OnCallClient},
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    output::{self, Format},
    views::{
        self,
        replica_set::ReplicaSet,
        status::{Status, is_in},
    },
};

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Only this replica set, with its tablets
    replica_set: Option<String>,
    /// Refresh every two seconds
    #[arg(long)]
    watch: bool,
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let clears =
        arguments.watch && global.output == Format::Table && std::io::stdout().is_terminal();
    loop {
        let mut status = fetch(&mut client, arguments.replica_set.clone()).await?;
        if let Some(name) = &arguments.replica_set {
            status.replica_set = Some(fetch_set(&mut client, name).await?);
        }
        let backups = backup::fetch(&mut client, arguments.replica_set.clone()).await?;
        for set in backups.sets.iter().filter(|it| it.policy.is_some()) {
            status.backups.insert(
                set.replica_set.clone(),
                views::backup::status::line(set, backups.now_ms),
            );
        }
        output::print(global.output, &status, |it| {
            format!("{}{}", if clears { CLEAR_SCREEN } else { "" }, it.text())
        })?;
        match status.count(Severity::Severe) + status.count(Severity::Warning) {
            _ if arguments.watch => tokio::time::sleep(WATCH_INTERVAL).await,
            0 => return Ok(()),
            _ => return Err(Failure::new(Kind::Failed, "the cluster needs attention").into()),
        }
    }
}

/// Fetches the findings (detected problems) about a replica set, a tablet or a host, or about the whole cluster.
pub async fn fetch(client: &mut Client, about: Option<String>) -> Result<Status, Failure> {
    ask(client, about, false).await
}

/// Fetches the findings that other commands add to their output. `None` if the call fails.
pub async fn beside(client: &mut Client, about: Option<String>) -> Option<Vec<Finding>> {
    Some(fetch(client, about).await.ok()?.findings)
}

/// Fetches the findings (detected problems), and attaches to each replica set those that concern it.
pub async fn add_findings(client: &mut Client, sets: &mut [ReplicaSet]) {
    let all = beside(client, None).await;
    for set in sets {
        let own = |all: &Vec<Finding>| {
            all.iter()
                .filter(|it| is_in(it, &set.name))
                .cloned()
                .collect()
        };
        set.findings = all.as_ref().map(own);
    }
}

/// Fetches the cluster's status. With `ask_hosts`, the leader first refreshes its host facts from all agents.
pub async fn ask(
    client: &mut Client,
    about: Option<String>,
    ask_hosts: bool,
) -> Result<Status, Failure> {
    let request = GetStatusRequest {
        about: about.unwrap_or_default(),
        ask_hosts,
        stale: false,
    };
    let answer = client.call(request, OnCallClient::get_status);
    answer.await.map(Status::from)
}
