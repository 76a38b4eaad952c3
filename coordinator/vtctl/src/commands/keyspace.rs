//! `vtctl keyspace`: lists, creates and deletes keyspaces.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use clap::Subcommand;
use vt_proto::{
    query_rule::{Action, QueryRule},
    wire::{CreateKeyspaceRequest, ListKeyspacesRequest},
};

use super::{Written, queries::rules};
use crate::{
    client::{AdminClient, Client, WorkflowsClient, request_id},
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    keyspace_argument::KeyspaceArgument,
    login, output,
    progress::Progress,
    views::{
        keyspace::{Keyspace, summary},
        replica_set::ReplicaSet,
    },
    when,
};

mod delete;
pub(super) mod import;
mod shard;

/// How long the schema may take to appear: a primary may have to be found first.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the keyspaces and the replica set of each shard
    List,
    /// Create a keyspace, unsharded or sharded
    ///
    /// Waits until the primaries have created its schemas, so that routers can serve it.
    #[command(after_help = "\
Examples:
  vtctl keyspace create commerce
  vtctl keyspace create customer --sharded --shards 16 --replica-set main")]
    Create {
        #[command(flatten)]
        keyspace: KeyspaceArgument,
        /// The replica set to create it on; optional if there is only one. Repeat it to spread shards evenly over
        /// several
        #[arg(long)]
        replica_set: Vec<String>,
        /// Split the keyspace into shards; its vschema decides the shard of each row
        #[arg(long)]
        sharded: bool,
        /// The number of shards
        #[arg(long, value_name = "N", default_value_t = 16, requires = "sharded")]
        shards: u32,
        /// The default collation of its tables, such as utf8mb4_bin; it also sets the character set
        #[arg(long, value_name = "NAME", conflicts_with = "no_wait")]
        collation: Option<String>,
        /// Keep the tables that a deleted keyspace of this name has left on the servers
        #[arg(long)]
        take_over_tables: bool,
        /// Return once the keyspace is recorded, without waiting until it is served
        #[arg(long)]
        no_wait: bool,
    },
    /// Load a dump from mysqldump, mydumper, MySQL Shell or pscale; creates the keyspace if it does not exist
    ///
    /// Reads and checks the whole dump first, and never replaces existing rows. After an interruption, run the same
    /// command again.
    Import(import::Arguments),
    /// Divide a keyspace into new shards while applications use it
    ///
    /// Checks the tables, copies their rows into the shards and compares them. Applications use the shards after
    /// `vtctl workflow switch`. A sharded keyspace gets other sharding keys, lookups or another number of shards this way.
    Shard(shard::Arguments),
    /// Change a setting of a keyspace
    #[command(group(clap::ArgGroup::new("setting").required(true).multiple(true)))]
    Set {
        #[command(flatten)]
        keyspace: KeyspaceArgument,
        /// How an ALTER TABLE runs that a client sends to a router
        #[arg(long, group = "setting", value_parser = ["online", "direct"], conflicts_with_all = ["transaction_mode", "statement_timeout", "idle_transaction_timeout", "flow_control"])]
        ddl_strategy: Option<String>,
        /// How a transaction commits that has written to several replica sets: twopc is atomic, multi commits one after
        /// the other, and default is twopc where all of them run MySQL 8.4 or newer
        #[arg(long, group = "setting", value_parser = ["twopc", "multi", "default"], conflicts_with_all = ["statement_timeout", "idle_transaction_timeout", "flow_control"])]
        transaction_mode: Option<String>,
        /// Stop statements after this time, as in 30s, except DDL and commits. 0 removes the timeout
        #[arg(long, group = "setting", value_name = "TIME", value_parser = when::timeout)]
        statement_timeout: Option<u64>,
        /// Roll back a transaction whose client sends nothing for this time. 0 removes the timeout
        #[arg(long, group = "setting", value_name = "TIME", value_parser = when::timeout)]
        idle_transaction_timeout: Option<u64>,
        /// Make writes and transactions wait before they begin while a replica lags by 500 ms or more. --flow-control=false ends that
        #[arg(long, group = "setting", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        flow_control: Option<bool>,
    },
    /// Remove a keyspace from the topology; its tables are dropped only with --purge
    Delete(delete::Arguments),
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List => {
            let keyspaces = fetch(&mut client).await?;
            output::print(global.output, &keyspaces, |keyspaces| summary(keyspaces))
        }
        Command::Create {
            keyspace,
            replica_set,
            sharded,
            shards,
            collation,
            take_over_tables,
            no_wait,
        } => {
            let name = keyspace.name()?;
            let mut request = request(name.clone(), replica_set, sharded.then_some(shards))?;
            request.takes_over_tables = take_over_tables;
            let (written, text) = create(&mut client, global, request, no_wait).await?;
            if let Some(collation) = collation {
                super::schema::set_collation(&mut client, &name, &collation).await?;
            }
            output::print(global.output, &written, |_| text)
        }
        Command::Shard(arguments) => shard::run(arguments, &mut client, global).await,
        Command::Set {
            keyspace,
            ddl_strategy,
            transaction_mode,
            statement_timeout,
            idle_transaction_timeout,
            flow_control,
        } => match (ddl_strategy, transaction_mode) {
            (Some(strategy), _) => {
                set_ddl_strategy(&mut client, global, keyspace.name()?, &strategy).await
            }
            (None, Some(mode)) => {
                set_transaction_mode(&mut client, global, keyspace.name()?, &mode).await
            }
            (None, None) => {
                let conditions = QueryRule {
                    keyspace: Some(keyspace.name()?.parse()?),
                    ..QueryRule::new(Action::Timeout, 0)
                };
                let limits = [
                    (Action::Timeout, statement_timeout),
                    (Action::IdleTransactionTimeout, idle_transaction_timeout),
                    (Action::Background, flow_control.map(u64::from)),
                ];
                rules::set(global, (conditions, &limits), 0).await
            }
        },
        Command::Import(arguments) => import::run(arguments, &mut client, global).await,
        Command::Delete(arguments) => delete::run(arguments, &mut client, global).await,
    }
}

async fn set_transaction_mode(
    client: &mut Client,
    global: &Global,
    keyspace: String,
    mode: &str,
) -> anyhow::Result<()> {
    let request = vt_proto::wire::SetTransactionModeRequest {
        keyspace: keyspace.clone(),
        transaction_mode: if mode == "default" { "" } else { mode }.to_owned(),
        request_id: request_id(),
    };
    let call = client.call(request, AdminClient::set_transaction_mode);
    let written = Written {
        revision: call.await?.revision,
    };
    output::print(global.output, &written, |_| {
        format!("the transaction mode of {keyspace} is now {mode}")
    })
}

async fn set_ddl_strategy(
    client: &mut Client,
    global: &Global,
    keyspace: String,
    ddl_strategy: &str,
) -> anyhow::Result<()> {
    let request = vt_proto::wire::SetOnlineDdlRequest {
        keyspace: keyspace.clone(),
        online: ddl_strategy == "online",
        request_id: request_id(),
    };
    let call = client.call(request, WorkflowsClient::set_online_ddl);
    let written = super::Written {
        revision: call.await?.revision,
    };
    output::print(global.output, &written, |_| {
        format!("the DDL strategy of {keyspace} is now {ddl_strategy}")
    })
}

fn request(
    name: String,
    mut replica_sets: Vec<String>,
    shards: Option<u32>,
) -> Result<CreateKeyspaceRequest, Failure> {
    let request_id = request_id();
    if let Some(shards) = shards {
        return Ok(CreateKeyspaceRequest {
            name,
            request_id,
            shards,
            replica_sets,
            ..CreateKeyspaceRequest::default()
        });
    }
    if replica_sets.len() > 1 {
        let message = "an unsharded keyspace needs exactly one replica set";
        return Err(Failure::new(Kind::Usage, message)
            .next("give one --replica-set, or add --sharded to spread the keyspace over several"));
    }
    Ok(CreateKeyspaceRequest {
        name,
        request_id,
        replica_set: replica_sets.pop().unwrap_or_default(),
        ..CreateKeyspaceRequest::default()
    })
}

async fn create(
    client: &mut Client,
    global: &Global,
    request: CreateKeyspaceRequest,
    no_wait: bool,
) -> anyhow::Result<(Written, String)> {
    let name = request.name.clone();
    let answer = client.call(request, AdminClient::create_keyspace).await?;
    for warning in &answer.warnings {
        output::note(&format!("warning: {warning}"));
    }
    let made = fetch(client).await?.into_iter().find(|it| it.name == name);
    let made = made.ok_or_else(|| {
        let message = format!("keyspace {name} was deleted right after it was created");
        Failure::new(Kind::Refused, message).next("`vtctl events` shows who deleted it")
    })?;
    let homes = homes(&made);
    if !no_wait {
        let limit = global.timeout_or(CREATE_TIMEOUT);
        for home in &homes {
            wait_for_schema(client, &name, home, limit).await?;
        }
        wait_for_router(global, &name, limit).await?;
    }
    let written = Written {
        revision: answer.revision,
    };
    let home = homes.join(", ");
    let text = match made.shards.len() {
        1 => format!("created keyspace {name} on replica set {home}"),
        shards => format!("created keyspace {name} with {shards} shards on replica set {home}"),
    };
    Ok((written, text))
}

/// The replica sets that hold a keyspace's shards.
fn homes(keyspace: &Keyspace) -> Vec<String> {
    let homes: BTreeSet<&String> = keyspace.shards.iter().map(|it| &it.replica_set).collect();
    homes.into_iter().cloned().collect()
}

pub async fn fetch(client: &mut Client) -> Result<Vec<Keyspace>, Failure> {
    let request = ListKeyspacesRequest { stale: false };
    let answer = client.call(request, AdminClient::list_keyspaces).await?;
    Ok(answer.keyspaces.into_iter().map(Keyspace::from).collect())
}

async fn wait_for_schema(
    client: &mut Client,
    keyspace: &str,
    set: &str,
    limit: Duration,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    let mut progress = Progress::quietly();
    loop {
        let set = fetch_set(client, set).await?;
        let Some(missing) = schema_missing(&set, keyspace) else {
            return Ok(());
        };
        progress.step(&missing);
        if Instant::now() >= deadline {
            let message =
                format!("keyspace {keyspace} was created but is not served yet: {missing}");
            return Err(Failure::new(Kind::Failed, message)
                .next(format!(
                    "`vtctl replica-set show {}` shows the cause",
                    set.name
                ))
                .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the local router serves the keyspace, which shows that the primary has really created the schema.
async fn wait_for_router(global: &Global, keyspace: &str, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    let mut progress = Progress::quietly();
    while !login::local_router_serves(global, keyspace).await? {
        progress.step("waiting for the router to serve the keyspace");
        if Instant::now() >= deadline {
            let message =
                format!("keyspace {keyspace} was created but the router does not serve it");
            return Err(Failure::new(Kind::Failed, message)
                .next("check `vtctl local status` and the log of the first agent")
                .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// What is missing until the primary has acted on a desired state that names the keyspace's schema.
fn schema_missing(set: &ReplicaSet, keyspace: &str) -> Option<String> {
    let primary = set.primary.as_ref().filter(|_| set.serving);
    let Some(primary) =
        primary.and_then(|alias| set.tablets.iter().find(|tablet| tablet.alias == *alias))
    else {
        let why = set
            .blocked
            .as_deref()
            .unwrap_or("a primary is being chosen or opened");
        return Some(format!(
            "replica set {} has no open primary: {why}",
            set.name
        ));
    };
    let named = |schema: &String| schema == keyspace || schema.starts_with(&format!("{keyspace}$"));
    let desired = primary
        .desired
        .as_ref()
        .filter(|desired| desired.schemas.iter().any(named));
    let Some(desired) = desired else {
        return Some(format!(
            "the coordinators have not yet asked {} to create the schema",
            primary.alias
        ));
    };
    let report = primary.report.as_ref();
    if report.is_none_or(|report| report.generation < desired.generation) {
        return Some(format!(
            "{} has not yet received the request to create the schema",
            primary.alias
        ));
    }
    let is_busy = report.is_some_and(|it| it.lacks_schemas);
    primary
        .trouble()
        .or_else(|| is_busy.then(|| "it is creating the schemas".to_owned()))
        .map(|why| format!("{}: {why}", primary.alias))
}
