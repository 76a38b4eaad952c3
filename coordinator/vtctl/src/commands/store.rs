//! `vtctl store`: adds, lists, checks, cleans up and removes backup stores.

use std::{
    path::{self, PathBuf},
    time::Duration,
};

use clap::{Args, Subcommand};
use indicatif::BinaryBytes;
use vt_proto::wire::{AddStoreRequest, RemoveStoreRequest, TendStoreRequest};

use super::{
    Written,
    backup::{WAIT, fetch},
};
use crate::{
    client::{BackupsClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    output::{self, table},
    progress::Progress,
};

/// The timeout for adding a store: a little longer than the leader itself waits for the store.
const ADD_TIMEOUT: Duration = Duration::from_secs(70);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a directory or bucket as a backup store, or change the credentials or key of an existing store
    ///
    /// Every agent and coordinator must be able to reach the store, and must have the named files at the same paths.
    #[command(
        after_help = "Examples:\n  vtctl store add nfs /mnt/backups --key-file /etc/vitrail/backup.key --confirm 5f3a9c01\n  vtctl store add s3 's3://bucket/prod?region=eu-west-1' --credentials-file /etc/vitrail/store.credentials --no-encryption"
    )]
    Add(Add),
    /// List the stores
    List,
    /// Check a store for missing or damaged objects, and for gaps in the binary log archive
    Check {
        /// The store [default: the only store]
        name: Option<String>,
        /// Read every byte, and not only names and sizes
        #[arg(long)]
        read_all: bool,
    },
    /// Delete objects that no backup has needed for a day; the coordinators also do this automatically
    Collect {
        /// The store [default: the only store]
        name: Option<String>,
        /// Only count the objects; delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a store from the topology; its contents are not deleted
    Remove {
        /// The store
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct Add {
    /// A name for the store
    name: String,
    /// /path/of/a/folder, or s3://bucket/prefix?region=REGION&endpoint=URL
    url: String,
    /// For S3: a file with aws_access_key_id and aws_secret_access_key
    #[arg(long, value_name = "FILE")]
    credentials_file: Option<PathBuf>,
    /// The encryption key, created by `vtctl backup key new`
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "no_encryption",
        requires = "confirm"
    )]
    key_file: Option<PathBuf>,
    /// The last 8 digits of the key, read from the copy that you keep outside the cluster
    #[arg(
        long,
        value_name = "DIGITS",
        env = "VT_KEY_CONFIRM",
        hide_env_values = true
    )]
    confirm: Option<String>,
    /// Do not encrypt: anyone who can read the store can read all rows and password hashes
    #[arg(long, conflicts_with = "key_file")]
    no_encryption: bool,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Add(arguments) => add(arguments, global).await,
        Command::List => {
            let stores = fetch(&mut global.client()?, None).await?.stores;
            output::print(global.output, &stores, |all| {
                let rows = all.iter().cloned().map(|it| {
                    [
                        it.name,
                        it.url,
                        it.key_id.unwrap_or("not encrypted".to_owned()),
                    ]
                });
                table(["NAME", "URL", "KEY"], rows)
            })
        }
        Command::Check { name, read_all } => {
            tend(
                TendStoreRequest {
                    name: name.unwrap_or_default(),
                    read_all,
                    ..Default::default()
                },
                global,
            )
            .await
        }
        Command::Collect { name, dry_run } => {
            tend(
                TendStoreRequest {
                    name: name.unwrap_or_default(),
                    collect: true,
                    dry_run,
                    read_all: false,
                },
                global,
            )
            .await
        }
        Command::Remove { name } => {
            let request = RemoveStoreRequest {
                request_id: request_id(),
                name: name.clone(),
            };
            let revision = global
                .client()?
                .call(request, BackupsClient::remove_store)
                .await?
                .revision;
            output::print(global.output, &Written { revision }, |_| {
                format!("store {name} was removed from the topology; its objects were not deleted")
            })
        }
    }
}

async fn add(add: Add, global: &Global) -> anyhow::Result<()> {
    let absolute = |file: Option<PathBuf>| {
        file.map(|it| path::absolute(it).map(|it| it.display().to_string()))
            .transpose()
    };
    let request = AddStoreRequest {
        request_id: request_id(),
        name: add.name.clone(),
        url: add.url,
        credentials_file: absolute(add.credentials_file)?,
        key_file: absolute(add.key_file)?,
        key_confirmation: add.confirm.unwrap_or_default(),
    };
    let mut client = global.client()?.patient(global.timeout_or(ADD_TIMEOUT));
    let adding = client.call(request, BackupsClient::add_store);
    let revision = Progress::during("preparing the store", adding)
        .await?
        .revision;
    output::print(global.output, &Written { revision }, |_| {
        format!(
            "store {} is ready for `vtctl backup schedule` and `vtctl backup create`",
            add.name
        )
    })
}

async fn tend(request: TendStoreRequest, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?.patient(global.timeout_or(WAIT));
    let tending = client.call(request.clone(), BackupsClient::tend_store);
    let tended = Progress::during("scanning the store", tending).await?;
    output::print(global.output, &tended, |it| {
        let objects = format!("{} objects ({})", it.objects, BinaryBytes(it.bytes));
        let verb = if request.dry_run { "would be" } else { "were" };
        match request.collect {
            true => format!(
                "{objects} {verb} deleted; {} more are unused and will be deleted after a day",
                it.marked
            ),
            false if it.problems.is_empty() => format!("checked {objects}: no problems found"),
            false => it.problems.join("\n"),
        }
    })?;
    if !tended.problems.is_empty() {
        let failure = Failure::new(Kind::Failed, "the store is damaged");
        return Err(failure
            .next("make a new backup with `vtctl backup create`, then delete the damaged ones")
            .into());
    }
    Ok(())
}
