//! `vtctl cluster`: shows the cluster's identity and its coordinators, and spreads primaries over cells.

use clap::Subcommand;
use vt_proto::wire::GetClusterRequest;

use crate::{client::AdminClient, global::Global, output, views};

mod balance;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the coordinators, their leader, and how far each has replicated the Raft log
    Show,
    /// Move each primary to its preferred cell, and spread the others evenly, by one switchover at a time
    ///
    /// Each switchover ends the open transactions of its replica set. If one fails, the others are still tried.
    Balance {
        /// Only list the switchovers
        #[arg(long)]
        dry_run: bool,
    },
}

pub async fn run(command: &Command, global: &Global) -> anyhow::Result<()> {
    if let Command::Balance { dry_run } = command {
        return balance::run(global, *dry_run).await;
    }
    let request = GetClusterRequest { stale: false };
    let view = global
        .client()?
        .call(request, AdminClient::get_cluster)
        .await?;
    output::print(global.output, &view, views::cluster::text)
}
