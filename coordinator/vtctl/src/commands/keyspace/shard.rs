//! `vtctl keyspace shard`: starts the workflow that gives a running keyspace new shards.

use serde::Serialize;
use vt_proto::{
    text::bytes_text,
    wire::{ShardKeyspace, StartWorkflowRequest, VschemaPart, start_workflow_request::Kind},
};

use crate::{
    client::{Client, request_id},
    commands::{vschema, workflow},
    global::Global,
    keyspace_argument::KeyspaceArgument,
    output,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  vtctl keyspace shard shop --vschema vschema.json --shards 16
  vtctl workflow switch shop
  vtctl workflow complete shop")]
pub struct Arguments {
    #[command(flatten)]
    keyspace: KeyspaceArgument,
    /// A JSON file that says how each table is sharded, or - for standard input [default: a sharded keyspace's own]
    #[arg(long, value_name = "FILE")]
    vschema: Option<String>,
    /// The number of shards [default: as many as a sharded keyspace has, otherwise 16]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    shards: Option<u32>,
    /// Only check the vschema against the tables
    #[arg(long)]
    dry_run: bool,
    /// Switch to the shards as soon as the copy is ready
    #[arg(long)]
    switch: bool,
    /// Return once the workflow has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Serialize)]
struct Checked {
    rows: u64,
    bytes: u64,
    warnings: Vec<String>,
}

pub async fn run(arguments: Arguments, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let parts = arguments.vschema.as_deref().map(vschema::read);
    let mut parts = Vec::from_iter(parts.transpose()?.unwrap_or_default());
    parts.sort();
    let parts = parts
        .into_iter()
        .map(|(table, spec_json)| VschemaPart { table, spec_json });
    let request = StartWorkflowRequest {
        label: String::new(),
        keyspace: arguments.keyspace.name()?,
        kind: Some(Kind::ShardKeyspace(ShardKeyspace {
            shards: arguments.shards.unwrap_or(0),
            vschema: parts.collect(),
            ..ShardKeyspace::default()
        })),
        switch_wanted: arguments.switch,
        dry_run: arguments.dry_run,
        request_id: request_id(),
    };
    let answer = workflow::start(global, request).await?;
    if arguments.dry_run {
        let check = answer.check.unwrap_or_default();
        let checked = Checked {
            rows: check.rows,
            bytes: check.bytes,
            warnings: check.warnings,
        };
        return output::print(global.output, &checked, |it| {
            format!(
                "no problem was found; about {} rows and {} would be copied",
                it.rows,
                bytes_text(it.bytes)
            )
        });
    }
    let id = answer.id.to_string();
    let is_done = |it: &crate::views::workflow::Workflow| {
        arguments.no_wait || it.record.switched || !arguments.switch && it.is_ready()
    };
    let workflow = workflow::wait_settled(client, global, &id, is_done).await?;
    workflow::print(global, &workflow)
}
