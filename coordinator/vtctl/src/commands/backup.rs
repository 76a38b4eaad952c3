//! `vtctl backup`: creates, lists, verifies and deletes backups, and waits for those in progress.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use vt_proto::wire::{
    self, BackupState, ChangeBackupRequest, CreateBackupRequest, GetBackupsRequest,
    GetBackupsResponse, change_backup_request::Change,
};

use super::Written;
use crate::{
    client::{BackupsClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
    views::backup::{
        Backup,
        status::{Status, job_text},
    },
};

mod export;
mod key;
mod schedule;

/// How long to wait for a backup or restore. Those of large servers take hours.
pub(super) const WAIT: Duration = Duration::from_secs(86_400);
pub(super) const POLL: Duration = Duration::from_millis(300);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the times to which each replica set can be restored; exit code 1 while a backup alarm is active
    Status(Sets),
    /// Back up a running replica set, and verify the backup with a test restore
    ///
    /// The first backup of a replica set also starts archiving its binary log.
    #[command(after_help = "Example:\n  vtctl backup create main")]
    Create(Create),
    /// List the backups
    List(Sets),
    /// Show one backup
    Show {
        /// The backup's id, as `vtctl backup list` shows it
        id: String,
    },
    /// Verify a backup with a test restore
    Verify {
        /// The backup's id, as `vtctl backup list` shows it
        id: String,
        /// Do not wait for the test restore to finish
        #[arg(long)]
        no_wait: bool,
    },
    /// Keep a backup beyond its retention period
    Pin {
        /// The backup's id, as `vtctl backup list` shows it
        id: String,
    },
    /// Let a pinned backup expire
    Unpin {
        /// The backup's id, as `vtctl backup list` shows it
        id: String,
    },
    /// Delete a backup, or cancel one that is in progress
    Delete(Delete),
    /// Set the backup schedule and retention; options that you omit keep their values
    #[command(
        after_help = "Example:\n  vtctl backup schedule --at 03:00 --keep 7d --keep-monthly 12"
    )]
    Schedule(schedule::Arguments),
    /// Stop scheduled backups and binary log archiving for a replica set; existing backups are kept
    Stop {
        /// The replica set
        replica_set: String,
    },
    /// Dump a keyspace as SQL that MySQL or `vtctl keyspace import` can load
    Export(export::Arguments),
    /// Create or identify the key that encrypts a store
    #[command(subcommand)]
    Key(key::Command),
}

#[derive(Debug, Args)]
pub struct Sets {
    /// A replica set, or KEYSPACE/SHARD [default: all]
    replica_set: Option<String>,
}

#[derive(Debug, Args)]
pub struct Create {
    /// A replica set, a tablet, or KEYSPACE/SHARD [default: the only replica set]
    target: Option<String>,
    /// Back up this tablet [default: an rdonly tablet, else a replica]
    #[arg(long, value_name = "ALIAS")]
    tablet: Option<String>,
    /// Back up the primary if no other tablet is eligible
    #[arg(long)]
    allow_primary: bool,
    /// Do not wait for the backup to finish
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct Delete {
    /// Vitess names the shard first; the id is enough here
    #[arg(hide = true, value_parser = shard)]
    shard: Option<String>,
    /// The backup's id, as `vtctl backup list` shows it
    id: String,
    /// Delete it even if it is the only verified backup
    #[arg(long)]
    force: bool,
}

fn shard(text: &str) -> Result<String, &'static str> {
    text.contains('/')
        .then(|| text.to_owned())
        .ok_or("give only one backup id")
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Status(sets) => status(sets, global).await,
        Command::Create(arguments) => create(arguments, global).await,
        Command::List(sets) => {
            let sets = fetch(&mut global.client()?, sets.replica_set).await?.sets;
            let waiting = String::from_iter(sets.iter().filter_map(|it| {
                let (set, why) = (&it.replica_set, it.waits_for.as_ref()?);
                Some(format!("\na backup of {set} is waiting: {why}"))
            }));
            let all: Vec<Backup> = sets
                .into_iter()
                .flat_map(|it| it.backups)
                .map(Into::into)
                .collect();
            output::print(global.output, &all, |all| Backup::table(all) + &waiting)
        }
        Command::Show { id } => show(&id, false, global).await,
        Command::Verify { id, no_wait } => {
            change(&id, Change::Verify, false, global).await?;
            show(&id, !no_wait, global).await
        }
        Command::Pin { id } => output::print(
            global.output,
            &change(&id, Change::Pin, false, global).await?,
            |_| format!("backup {id} is pinned"),
        ),
        Command::Unpin { id } => output::print(
            global.output,
            &change(&id, Change::Unpin, false, global).await?,
            |_| format!("backup {id} is no longer pinned"),
        ),
        Command::Delete(Delete { id, force, .. }) => {
            let written = change(&id, Change::Delete, force, global).await?;
            output::print(global.output, &written, |_| {
                format!("backup {id} is deleted; its space is freed within two days")
            })
        }
        Command::Schedule(arguments) => schedule::run(arguments, global).await,
        Command::Stop { replica_set } => schedule::stop(replica_set, global).await,
        Command::Export(arguments) => Box::pin(export::run(arguments, global)).await,
        Command::Key(command) => key::run(&command, global),
    }
}

/// The stores, and the backups of one replica set or of all.
pub async fn fetch(
    client: &mut Client,
    replica_set: Option<String>,
) -> Result<GetBackupsResponse, Failure> {
    let request = GetBackupsRequest {
        replica_set: replica_set.unwrap_or_default(),
    };
    client.call(request, BackupsClient::get_backups).await
}

/// Shows the progress of the backup or restore `id` until `is_under_way` holds for no replica set.
pub(super) async fn follow(
    id: &str,
    global: &Global,
    is_under_way: impl Fn(&wire::SetBackups) -> bool,
) -> anyhow::Result<Vec<wire::SetBackups>> {
    let (mut client, mut progress) = (global.client()?, Progress::quietly());
    let deadline = Instant::now() + global.timeout_or(WAIT);
    let mut watched = None;
    while Instant::now() < deadline {
        let sets = fetch(&mut client, watched.clone()).await?.sets;
        let Some(set) = sets.iter().find(|it| is_under_way(it)) else {
            match watched.take() {
                Some(_) => continue,
                None => return Ok(sets),
            }
        };
        watched = Some(set.replica_set.clone());
        let mut jobs = set
            .jobs
            .iter()
            .filter(|job| job.id.as_ref().is_some_and(|it| it.name == id));
        let waits_for = set
            .waits_for
            .as_ref()
            .filter(|_| set.backups.iter().any(|it| it.id == id));
        if let Some(text) = jobs
            .find_map(job_text)
            .or(waits_for.map(|why| format!("{id} is waiting: {why}")))
        {
            progress.count(&text);
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Failure::new(
        Kind::Failed,
        format!("timed out waiting for {id}; it is still running"),
    )
    .next("watch it with `vtctl backup status`")
    .into())
}

async fn status(sets: Sets, global: &Global) -> anyhow::Result<()> {
    let answer = fetch(&mut global.client()?, sets.replica_set).await?;
    let all: Vec<Status> = answer
        .sets
        .into_iter()
        .map(|set| Status::of(set, answer.now_ms))
        .collect();
    output::print(global.output, &all, |all| {
        output::paragraphs(all, Status::text)
    })?;
    anyhow::ensure!(
        all.iter().all(|it| it.alarms.is_empty()),
        "a backup alarm is active"
    );
    Ok(())
}

async fn create(create: Create, global: &Global) -> anyhow::Result<()> {
    let request = CreateBackupRequest {
        request_id: request_id(),
        target: create.target.unwrap_or_default(),
        tablet: create.tablet.unwrap_or_default(),
        allow_primary: create.allow_primary,
    };
    let begun = global
        .client()?
        .call(request, BackupsClient::create_backup)
        .await?;
    show(&begun.id, !create.no_wait, global).await
}

/// Prints a backup. With `waits`, first waits for the backup to finish, and fails unless it was verified.
async fn show(id: &str, waits: bool, global: &Global) -> anyhow::Result<()> {
    let is_awaited = |it: &wire::Backup| {
        waits && it.id == id && matches!(it.state(), BackupState::Copying | BackupState::Verifying)
    };
    let sets = follow(id, global, |set| set.backups.iter().any(is_awaited)).await?;
    let found = sets
        .into_iter()
        .flat_map(|it| it.backups)
        .find(|it| it.id == id);
    let backup = found.ok_or_else(|| {
        Failure::new(Kind::NotFound, format!("there is no backup {id}"))
            .next("see `vtctl backup list`")
    })?;
    let is_proven = backup.state() == BackupState::Verified && backup.error.is_none();
    output::print(global.output, &Backup::from(backup), Backup::text)?;
    anyhow::ensure!(
        is_proven || !waits,
        "backup {id} was not verified successfully"
    );
    Ok(())
}

async fn change(id: &str, change: Change, force: bool, global: &Global) -> anyhow::Result<Written> {
    let request = ChangeBackupRequest {
        request_id: request_id(),
        id: id.to_owned(),
        change: change.into(),
        force,
    };
    let written = global
        .client()?
        .call(request, BackupsClient::change_backup)
        .await?;
    Ok(Written {
        revision: written.revision,
    })
}
