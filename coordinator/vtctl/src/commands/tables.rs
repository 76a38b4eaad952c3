//! `vtctl tables move`: starts the workflow that moves tables to another keyspace.

use clap::Subcommand;
use vt_proto::wire::{MoveShards, StartWorkflowRequest, start_workflow_request::Kind};

use super::workflow::{self, Start};
use crate::global::Global;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move tables to an unsharded keyspace on another replica set while they are in use
    ///
    /// Until `vtctl workflow complete`, applications can use the tables under the names of both keyspaces.
    #[command(after_help = "\
Example:
  vtctl tables move customer corder --from commerce --to customer
  vtctl workflow complete commerce")]
    Move {
        /// The tables
        #[arg(required_unless_present = "all")]
        tables: Vec<String>,
        /// Move all tables but the named ones
        #[arg(long)]
        all: bool,
        /// The keyspace that has them
        #[arg(long, value_name = "KEYSPACE")]
        from: String,
        /// The keyspace that gets them
        #[arg(long, value_name = "KEYSPACE")]
        to: String,
        #[command(flatten)]
        start: Start,
    },
}

pub async fn run(
    Command::Move {
        tables,
        all,
        from,
        to,
        start,
    }: Command,
    global: &Global,
) -> anyhow::Result<()> {
    let mut moved = MoveShards {
        to_keyspace: to,
        ..MoveShards::default()
    };
    if all {
        let request = StartWorkflowRequest {
            keyspace: from.clone(),
            kind: Some(Kind::MoveShards(moved.clone())),
            dry_run: true,
            ..StartWorkflowRequest::default()
        };
        moved.tables = workflow::start(global, request)
            .await?
            .check
            .unwrap_or_default()
            .tables;
        moved.tables.retain(|it| !tables.contains(it));
    } else {
        moved.tables = tables;
    }
    start.run(from, Kind::MoveShards(moved), global).await
}
