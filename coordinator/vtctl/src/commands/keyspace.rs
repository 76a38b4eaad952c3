//! `vtctl keyspace`.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use clap::Subcommand;
use vt_proto::wire::{CreateKeyspaceRequest, DeleteKeyspaceRequest, ListKeyspacesRequest};

use super::Written;
use crate::{
    client::{Client, request_id},
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    login, output,
    progress::Progress,
    views::{
        keyspace::{Keyspace, summary},
        replica_set::ReplicaSet,
    },
};

pub(super) mod import;

/// How long the schema may take to appear: a primary may have to be found first.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the keyspaces and where their shards live
    List,
    /// Make a keyspace: an unsharded one on one replica set, or one of several shards
    ///
    /// Waits until the primaries have its schemas, so that routers serve it.
    #[command(after_help = "\
Examples:
  vtctl keyspace create commerce
  vtctl keyspace create customer --sharded --shards 16 --replica-set main")]
    Create {
        name: String,
        /// Where it lives; may be left out while there is only one. A sharded one lies evenly on all that are named
        #[arg(long)]
        replica_set: Vec<String>,
        /// Its rows lie in several shards, as its vschema says
        #[arg(long)]
        sharded: bool,
        /// How many shards a sharded keyspace has. Their number and their replica sets cannot be changed later
        #[arg(long, value_name = "N", default_value_t = 16, requires = "sharded")]
        shards: u32,
        /// Return once the coordinators know it
        #[arg(long)]
        no_wait: bool,
    },
    /// Load a dump of mysqldump, mydumper, MySQL Shell or pscale; makes the keyspace if it is not there
    ///
    /// Reads and checks the whole dump first, and never replaces rows that are there. After an interruption, run the same command again.
    Import(import::Arguments),
    /// Forget a keyspace; its tables stay where they are
    Delete {
        name: String,
        /// Also when its vschema has tables
        #[arg(long)]
        force: bool,
        /// Only if it is at this revision
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        revision: u64,
    },
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List => {
            let keyspaces = fetch(&mut client).await?;
            output::print(global.output, &keyspaces, |keyspaces| summary(keyspaces))
        }
        Command::Create {
            name,
            replica_set,
            sharded,
            shards,
            no_wait,
        } => {
            let request = request(name, replica_set, sharded.then_some(shards))?;
            let (written, text) = create(&mut client, global, request, no_wait).await?;
            output::print(global.output, &written, |_| text)
        }
        Command::Import(arguments) => import::run(arguments, &mut client, global).await,
        Command::Delete {
            name,
            force,
            revision,
        } => {
            let request = DeleteKeyspaceRequest {
                name: name.clone(),
                force,
                expected_revision: revision,
                request_id: request_id(),
            };
            let answer = client
                .call(request, |mut admin, request| async move {
                    admin.delete_keyspace(request).await
                })
                .await?;
            let written = Written {
                revision: answer.revision,
            };
            output::print(global.output, &written, |_| {
                format!("keyspace {name} is forgotten; its tables stay where they are")
            })
        }
    }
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
        let message = "an unsharded keyspace lives on one replica set";
        return Err(
            Failure::new(Kind::Usage, message).next("--sharded makes one that lies on several")
        );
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
    let (name, shards) = (request.name.clone(), request.shards.max(1));
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.create_keyspace(request).await
        })
        .await?;
    let made = fetch(client).await?.into_iter().find(|it| it.name == name);
    let made = made.ok_or_else(|| {
        let message = format!("keyspace {name} was made and is gone again");
        Failure::new(Kind::Refused, message).next("`vtctl events` says who deleted it")
    })?;
    if made.shards.len() != shards as usize {
        let message = format!(
            "the coordinators made {name} with {} shards",
            made.shards.len()
        );
        return Err(Failure::new(Kind::Failed, message)
            .next("upgrade them all: an older one knows no sharded keyspaces")
            .into());
    }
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
        1 => format!("keyspace {name} is there, on replica set {home}"),
        shards => format!("keyspace {name} is there: {shards} shards on replica set {home}"),
    };
    Ok((written, text))
}

/// The replica sets on which a keyspace lies.
fn homes(keyspace: &Keyspace) -> Vec<String> {
    let homes: BTreeSet<&String> = keyspace.shards.iter().map(|it| &it.replica_set).collect();
    homes.into_iter().cloned().collect()
}

async fn fetch(client: &mut Client) -> Result<Vec<Keyspace>, Failure> {
    let request = ListKeyspacesRequest { stale: false };
    let answer = client
        .call(request, |mut admin, request| async move {
            admin.list_keyspaces(request).await
        })
        .await?;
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
            let message = format!("keyspace {keyspace} is known and not served yet: {missing}");
            return Err(Failure::new(Kind::Failed, message)
                .next(format!(
                    "`vtctl replica-set show {}` says what holds it up",
                    set.name
                ))
                .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The primary has heard of the schema; the router shows that it is there.
async fn wait_for_router(global: &Global, keyspace: &str, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    let mut progress = Progress::quietly();
    while !login::local_router_serves(global, keyspace).await? {
        progress.step("waiting for the router to serve it");
        if Instant::now() >= deadline {
            let message = format!("keyspace {keyspace} is there and the router does not serve it");
            return Err(Failure::new(Kind::Failed, message)
                .next("`vtctl local status` and the log of the first agent say why")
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
            .unwrap_or("it is being chosen or opened");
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
            "the schema is not yet desired of {}",
            primary.alias
        ));
    };
    let report = primary.report.as_ref();
    if report.is_none_or(|report| report.generation < desired.generation) {
        return Some(format!("{} has not heard of the schema yet", primary.alias));
    }
    primary
        .trouble()
        .map(|why| format!("{}: {why}", primary.alias))
}
