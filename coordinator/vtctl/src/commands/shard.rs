//! `vtctl shard`: lists shards, and starts the workflows that move, split and merge them.

mod advice;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use vt_proto::wire::{
    ListShardsRequest, MoveMethod, MoveShards, ShardKeyspace, start_workflow_request::Kind as Asked,
};

use self::advice::{Advice, advise};
use crate::{
    client::WorkflowsClient,
    commands::workflow::Start,
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument, output,
    views::shard::{Shard, table},
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List shards with their replica set, size and load
    List {
        /// Only those of this keyspace
        keyspace: Option<String>,
        /// The keyspace, instead of the positional argument
        #[arg(long = "keyspace", value_name = "KEYSPACE")]
        flag: Option<String>,
        /// Also name the smallest move that evens the load of the replica sets
        #[arg(long)]
        advise: bool,
    },
    /// Move shards, or an unsharded keyspace, to another replica set while they are in use
    Move(Move),
    /// Divide shards on their replica set while they are in use
    Split {
        /// KEYSPACE/RANGE for the shards in that range, or KEYSPACE for all of its shards
        #[arg(required = true, value_name = "SHARDS")]
        shards: Vec<String>,
        /// Into so many equal parts each
        #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(2..=256))]
        parts: u32,
        /// Into these ranges instead, such as -40,40-80
        #[arg(
            long,
            value_name = "RANGES",
            value_delimiter = ',',
            allow_hyphen_values = true,
            conflicts_with = "parts"
        )]
        into: Vec<String>,
        #[command(flatten)]
        start: Start,
    },
    /// Join neighbouring shards of one replica set while they are in use
    Merge {
        /// KEYSPACE/RANGE for the shards in that range
        #[arg(required = true, value_name = "SHARDS")]
        shards: Vec<String>,
        #[command(flatten)]
        start: Start,
    },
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
    #[command(flatten)]
    start: Start,
}

#[derive(Serialize)]
struct Listed {
    shards: Vec<Shard>,
    advice: Option<Advice>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::List {
            keyspace,
            flag,
            advise,
        } => {
            let chosen = (keyspace.is_some() || flag.is_some())
                .then(|| keyspace_argument::one(keyspace, flag));
            list(chosen.transpose()?, advise, global).await
        }
        Command::Move(arguments) => start_move(arguments, global).await,
        Command::Split {
            shards,
            parts,
            into,
            start,
        } => split(&shards, (parts, into), &start, global).await,
        Command::Merge { shards, start } => split(&shards, (1, Vec::new()), &start, global).await,
    }
}

async fn list(keyspace: Option<String>, advises: bool, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let mut fetch = async |keyspace| {
        let request = ListShardsRequest { keyspace };
        client.call(request, WorkflowsClient::list_shards).await
    };
    let shards = fetch(keyspace.clone().unwrap_or_default()).await?.shards;
    let shards = Vec::from_iter(shards.into_iter().map(Shard::from));
    if !advises {
        return output::print(global.output, &shards, |it| table(it));
    }
    // Fetch the shards of all keyspaces, because they all put load on the replica sets.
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

/// Parses `KEYSPACE/RANGE` arguments into the keyspace and its ranges. All must name the same keyspace.
fn ranges(words: &[String]) -> Result<(String, Vec<String>), Failure> {
    let parts = words
        .iter()
        .map(|it| it.split_once(['/', ':']).unwrap_or((it, "-")));
    let (keyspaces, ranges): (Vec<_>, Vec<_>) = parts.unzip();
    if keyspaces.iter().any(|it| *it != keyspaces[0]) {
        let failure = Failure::new(Kind::Usage, "one move takes the shards of one keyspace");
        return Err(failure.next("run one `vtctl shard move` for each keyspace"));
    }
    // Vitess names the single shard of an unsharded keyspace `0`, which here is the range `-`.
    let ranges = ranges
        .into_iter()
        .map(|it| if it == "0" { "-" } else { it }.to_owned());
    Ok((keyspaces[0].to_owned(), ranges.collect()))
}

async fn start_move(arguments: Move, global: &Global) -> anyhow::Result<()> {
    let (keyspace, ranges) = ranges(&arguments.shards)?;
    let mut moved = MoveShards {
        ranges,
        to: arguments.to,
        ..MoveShards::default()
    };
    moved.set_method(match arguments.method {
        None => MoveMethod::Automatic,
        Some(Method::Clone) => MoveMethod::Clone,
        Some(Method::Copy) => MoveMethod::Copy,
    });
    arguments
        .start
        .run(keyspace, Asked::MoveShards(moved), global)
        .await
}

async fn split(
    words: &[String],
    (shards, into): (u32, Vec<String>),
    start: &Start,
    global: &Global,
) -> anyhow::Result<()> {
    let (keyspace, shards_before) = ranges(words)?;
    let split = ShardKeyspace {
        is_split: true,
        shards_before,
        shards,
        ranges: into,
        ..ShardKeyspace::default()
    };
    start
        .run(keyspace, Asked::ShardKeyspace(split), global)
        .await
}
