//! `vtctl archive`: shows the state of the binary log archive.

use clap::Subcommand;

use super::backup::fetch;
use crate::{global::Global, output, views::backup::status::Archive};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show which tablet archives the binary log, and how far behind the archive is
    Status {
        /// Only this replica set [default: all]
        replica_set: Option<String>,
    },
}

pub async fn run(Command::Status { replica_set }: Command, global: &Global) -> anyhow::Result<()> {
    let answer = fetch(&mut global.client()?, replica_set).await?;
    let all: Vec<Archive> = answer
        .sets
        .into_iter()
        .map(|set| Archive::of(set, answer.now_ms))
        .collect();
    output::print(global.output, &all, |all| {
        output::paragraphs(all, Archive::text)
    })
}
