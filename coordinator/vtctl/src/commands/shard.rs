//! `vtctl shard`: lists shards, and starts the workflow that moves them.

mod advice;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use vt_proto::{
    text::bytes_text,
    wire::{
        ListShardsRequest, MoveMethod, MoveShards, StartWorkflowRequest, start_workflow_request,
    },
};

use self::advice::{Advice, advise};
use crate::{
    client::request_id,
    commands::workflow,
    failure::{Failure, Kind},
    global::Global,
    output,
    views::{
        shard::{Shard, table},
        workflow::Workflow,
    },
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List shards with their replica set, size and load
    List {
        /// Only those of this keyspace
        keyspace: Option<String>,
        /// Also name the smallest move that evens the load of the replica sets
        #[arg(long)]
        advise: bool,
    },
    /// Move shards, or an unsharded keyspace, to another replica set while they are in use
    Move(Move),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Method {
    /// Replace the data of an empty replica set by a clone of the old one, and drop what does not move
    Clone,
    /// Insert the rows on the new primary
    Copy,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  vtctl shard move shop/80- --to second
  vtctl workflow complete shop")]
pub struct Move {
    /// KEYSPACE/RANGE for the shards in that range, or KEYSPACE for all of its shards
    #[arg(required = true, value_name = "SHARDS")]
    shards: Vec<String>,
    /// The replica set that gets them
    #[arg(long, value_name = "SET")]
    to: String,
    /// [default: clone if that is possible, otherwise copy]
    #[arg(long)]
    method: Option<Method>,
    /// Only check the move, and say how it would run
    #[arg(long)]
    dry_run: bool,
    /// Do not switch until `vtctl workflow switch`
    #[arg(long)]
    postpone: bool,
    /// Return once the workflow has started
    #[arg(long)]
    no_wait: bool,
}

#[derive(Serialize)]
struct Listed {
    shards: Vec<Shard>,
    advice: Option<Advice>,
}

#[derive(Serialize)]
struct Checked {
    method: &'static str,
    rows: u64,
    bytes: u64,
    /// What each new tablet receives.
    transferred_bytes: u64,
    warnings: Vec<String>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::List { keyspace, advise } => list(keyspace, advise, global).await,
        Command::Move(arguments) => start(arguments, global).await,
    }
}

async fn list(keyspace: Option<String>, advises: bool, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let mut fetch = async |keyspace| {
        let request = ListShardsRequest { keyspace };
        client
            .call_workflows(
                request,
                |mut api, it| async move { api.list_shards(it).await },
            )
            .await
    };
    let shards = fetch(keyspace.clone().unwrap_or_default()).await?.shards;
    let shards = Vec::from_iter(shards.into_iter().map(Shard::from));
    if !advises {
        return output::print(global.output, &shards, |it| table(it));
    }
    // Other keyspaces load the replica sets too.
    let all = fetch(String::new()).await?;
    let neighbours = Vec::from_iter(all.shards.into_iter().map(Shard::from));
    let advice = advise(&neighbours, &all.replica_sets, keyspace.as_deref());
    output::print(global.output, &Listed { shards, advice }, |it| {
        let none = "no move would make the replica sets noticeably more even; to grow, add a replica set first";
        format!(
            "{}\n\n{}",
            table(&it.shards),
            it.advice.as_ref().map_or(none.to_owned(), Advice::text)
        )
    })
}

/// The keyspace and its ranges.
fn ranges(words: &[String]) -> Result<(String, Vec<String>), Failure> {
    let parts = words
        .iter()
        .map(|it| it.split_once(['/', ':']).unwrap_or((it, "-")));
    let (keyspaces, ranges): (Vec<_>, Vec<_>) = parts.unzip();
    if keyspaces.iter().any(|it| *it != keyspaces[0]) {
        let failure = Failure::new(Kind::Usage, "one move takes the shards of one keyspace");
        return Err(failure.next("run one `vtctl shard move` for each keyspace"));
    }
    // Vitess calls the only shard 0.
    let ranges = ranges
        .into_iter()
        .map(|it| if it == "0" { "-" } else { it }.to_owned());
    Ok((keyspaces[0].to_owned(), ranges.collect()))
}

async fn start(arguments: Move, global: &Global) -> anyhow::Result<()> {
    let (keyspace, ranges) = ranges(&arguments.shards)?;
    let mut moved = MoveShards {
        ranges,
        to: arguments.to.clone(),
        ..MoveShards::default()
    };
    moved.set_method(match arguments.method {
        None => MoveMethod::Automatic,
        Some(Method::Clone) => MoveMethod::Clone,
        Some(Method::Copy) => MoveMethod::Copy,
    });
    let request = StartWorkflowRequest {
        keyspace,
        kind: Some(start_workflow_request::Kind::MoveShards(moved)),
        switch_wanted: !arguments.postpone,
        dry_run: arguments.dry_run,
        request_id: request_id(),
    };
    let answer = workflow::start(global, request).await?;
    if arguments.dry_run {
        let check = answer.check.unwrap_or_default();
        let (method, transferred_bytes) = match check.move_method() {
            MoveMethod::Clone => ("clone", check.server_bytes),
            _ => ("copy", check.bytes),
        };
        let checked = Checked {
            method,
            rows: check.rows,
            bytes: check.bytes,
            transferred_bytes,
            warnings: check.warnings,
        };
        return output::print(global.output, &checked, |it| {
            format!(
                "no problem was found; about {} rows and {} would move to {}, by a {method} of {}",
                it.rows,
                bytes_text(it.bytes),
                arguments.to,
                bytes_text(transferred_bytes)
            )
        });
    }
    let is_done = |it: &Workflow| {
        arguments.no_wait || it.record.switched || arguments.postpone && it.state == "ready"
    };
    let workflow = workflow::wait(
        &mut global.client()?,
        &answer.id.to_string(),
        global.timeout,
        is_done,
    )
    .await?;
    workflow::print(global, &workflow)
}
