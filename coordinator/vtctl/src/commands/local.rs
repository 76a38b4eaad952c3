//! `vtctl local`: runs a complete cluster on this machine.

use std::path::Path;

use clap::Subcommand;

use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::cluster::{Cluster, PORTS_HELP},
};

mod coordinators;
mod create;
mod demo;
mod down;
mod mysql;
mod overview;
mod restart;
mod status;
mod up;
mod write;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster in the background: coordinators, agents and their mysqld servers
    ///
    /// Creates the cluster's directory, or starts the stopped processes of the cluster that is already there.
    /// Needs MySQL 8.0.26 or newer, and vt-coordinator and vt-agent next to this program or in VT_BIN_DIR.
    #[command(after_help = PORTS_HELP)]
    Up(create::Arguments),
    /// Start a demo cluster, kill its primary under load, shard a keyspace, restore a dropped table, and move shards
    Demo(demo::Arguments),
    /// Show the processes and the replica sets; exit code 1 if a process is not running
    Status,
    /// Stop every process of the cluster, and keep its data
    Down(down::Arguments),
    /// Restart coordinators and agents one at a time with the installed programs; mysqld keeps running
    Restart,
    /// Write through every router for a while, and report acknowledged writes, pauses and lost writes
    Write(write::Arguments),
}

/// Runs a subcommand of `vtctl local`.
pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Up(arguments) => up::run(arguments, global).await,
        Command::Demo(arguments) => Box::pin(demo::run(arguments, global)).await,
        Command::Status => status::run(global).await,
        Command::Down(arguments) => down::run(&arguments, global).await,
        Command::Restart => restart::run(global).await,
        Command::Write(arguments) => write::run(&arguments, global).await,
    }
}

fn existing(dir: &Path) -> anyhow::Result<Cluster> {
    let none = || {
        Failure::new(
            Kind::NotFound,
            format!("there is no local cluster in {}", dir.display()),
        )
        .next("create one with `vtctl local up`, or name another directory with --dir")
    };
    Ok(Cluster::load(dir)?.ok_or_else(none)?)
}
