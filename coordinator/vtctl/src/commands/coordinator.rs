//! `vtctl coordinator`: manages the coordinators' Raft group and backups of the topology.

use std::path::PathBuf;

use clap::Subcommand;
use serde::Serialize;
use vt_proto::wire::ListCoordinatorsRequest;

use crate::{
    client::AdminClient, client::Client, failure::Failure, global::Global, output,
    views::coordinator::Group,
};

pub(super) mod backup;
pub(super) mod change;
mod status;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the coordinators, and what a pending membership change is waiting for
    List {
        /// Accept a possibly stale answer from any coordinator; use it when there is no leader
        #[arg(long)]
        stale: bool,
    },
    /// Ask each coordinator directly for its status, and check that all hold the same state
    Status,
    /// Add a coordinator: it starts with an empty data directory, catches up, then becomes a voter
    #[command(after_help = "Example:\n  vtctl coordinator add db4.example:15100")]
    Add {
        /// The new coordinator's gRPC address, as host:port
        address: String,
        /// It only keeps a copy of the topology, and never votes or leads; for a standby region
        #[arg(long)]
        no_vote: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove a coordinator; a leader hands over first. Its process exits, and its data directory cannot be reused
    Remove {
        /// The coordinator's id, as `vtctl coordinator list` shows it
        id: u64,
        #[command(flatten)]
        wait: Wait,
    },
    /// Replace a coordinator, running or failed, with a new one in one step
    #[command(after_help = "Example:\n  vtctl coordinator replace 2 db4.example:15100")]
    Replace {
        /// The coordinator's id, as `vtctl coordinator list` shows it
        id: u64,
        /// The new coordinator's gRPC address, as host:port; it may be the old one's address
        address: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Record the new address of a coordinator that has moved with its data directory
    SetAddress {
        /// The coordinator's id, as `vtctl coordinator list` shows it
        id: u64,
        /// Its new gRPC address, as host:port
        address: String,
    },
    /// Make another coordinator the leader, for example before restarting the current one
    Transfer {
        /// The new leader [default: the best candidate]
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
    },
    /// Back up the topology to a file
    #[command(after_help = "Example:\n  vtctl coordinator backup topology-$(date +%F).vtb")]
    Backup {
        /// The backup file
        file: PathBuf,
        /// Check an existing backup file for damage instead of writing one
        #[arg(long)]
        verify: bool,
    },
    /// Start a new coordinator group from a topology backup, on a coordinator with an empty data directory
    ///
    /// Use this when all coordinators are lost. First stop every coordinator of the old group permanently.
    #[command(
        after_help = "Example:\n  vtctl coordinator restore topology.vtb --to db1.example:15100"
    )]
    Restore {
        /// The backup file
        file: PathBuf,
        /// The first coordinator of the new group, as host:port
        #[arg(long, value_name = "ADDRESS")]
        to: String,
    },
}

/// Whether to wait for the outcome.
#[derive(Debug, clap::Args)]
pub struct Wait {
    /// Return once the change is recorded, without waiting for it to finish
    #[arg(long)]
    no_wait: bool,
}

/// The output of `vtctl coordinator transfer`: the id of the new leader.
#[derive(Serialize)]
struct Leads {
    leader_id: u64,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::List { stale } => {
            let group = group(&mut global.client()?, stale).await?;
            output::print(global.output, &group, Group::text)
        }
        Command::Status => status::run(global).await,
        Command::Add {
            address,
            no_vote,
            wait,
        } => change::add(global, address, no_vote, &wait).await,
        Command::Remove { id, wait } => change::remove(global, id, &wait).await,
        Command::Replace { id, address, wait } => change::replace(global, id, address, &wait).await,
        Command::SetAddress { id, address } => change::set_address(global, id, address).await,
        Command::Transfer { to } => {
            let leader_id = change::transfer(global, to).await?;
            output::print(global.output, &Leads { leader_id }, |it| {
                format!("coordinator {} is the leader", it.leader_id)
            })
        }
        Command::Backup { file, verify: true } => backup::verify(global, &file),
        Command::Backup {
            file,
            verify: false,
        } => backup::backup(global, &file).await,
        Command::Restore { file, to } => backup::restore(global, &file, &to).await,
    }
}

pub async fn group(client: &mut Client, stale: bool) -> Result<Group, Failure> {
    let answer = client
        .call(
            ListCoordinatorsRequest { stale },
            AdminClient::list_coordinators,
        )
        .await?;
    Ok(Group::from(answer))
}
