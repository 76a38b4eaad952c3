//! `vtctl cluster`: shows the cluster's identity and its coordinators.

use clap::Subcommand;
use vt_proto::wire::GetClusterRequest;

use crate::{client::AdminClient, global::Global, output, views};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the coordinators, their leader, and how far each has replicated the Raft log
    Show,
}

pub async fn run(command: &Command, global: &Global) -> anyhow::Result<()> {
    let Command::Show = command;
    let request = GetClusterRequest { stale: false };
    let view = global
        .client()?
        .call(request, AdminClient::get_cluster)
        .await?;
    output::print(global.output, &view, views::cluster::text)
}
