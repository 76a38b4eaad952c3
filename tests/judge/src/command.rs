//! The command line.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use crate::cases::cases;
use crate::generate::{Wish, generate, vschema};
use crate::server::Server;
use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Statements made from a seed, run on one schema and over shards. Ends with 1 if an answer is wrong or more than a tenth is refused.
    Generate {
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[arg(long, default_value_t = 2000)]
        statements: usize,
        /// After so many statements come the tables and rows of the next seed.
        #[arg(long, default_value_t = 500)]
        block: usize,
        /// In how many shards the rows lie; several are tried in turn.
        #[arg(long, value_delimiter = ',', default_value = "2,4,16")]
        shards: Vec<usize>,
        /// On how many replica sets the shards are said to lie.
        #[arg(long, value_delimiter = ',', default_value = "1,2")]
        sets: Vec<usize>,
        /// Ends after so long, with what it has compared by then.
        #[arg(long, default_value_t = 3600)]
        seconds: u64,
        /// Asks the router at VT_JUDGE_ROUTER (mysql://USER:PASSWORD@HOST:PORT). It needs the keyspaces `judge`, with the vschema that
        /// `judge vschema` prints, and `office`, unsharded. Tables in both are dropped and made anew.
        #[arg(long)]
        router: bool,
    },
    /// Generated DDL, vschema changes, triggers, views and writes of two sessions, through the router at VT_JUDGE_ROUTER
    /// (mysql://USER:PASSWORD@HOST:PORT). It needs a sharded keyspace `changing`, whose tables are dropped. Ends with 1 if an answer is wrong.
    Schema {
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[arg(long, default_value_t = 600)]
        steps: usize,
    },
    /// Prints the vschema of the generated tables.
    Vschema,
    /// Statements that Vitess is tested with: whose plan is the same, whose answer is right all the same, and which are refused.
    Cases {
        /// With `plans`, `vschemas` and `schemas`.
        folder: PathBuf,
        /// Shows those of one column of the table: refused, wrong ..
        #[arg(long)]
        list: Vec<String>,
        /// On how many replica sets the shards are said to lie.
        #[arg(long, default_value_t = 2)]
        sets: usize,
    },
}

/// Does what the arguments say. Ends with 1 if an answer is wrong.
#[tokio::main(flavor = "current_thread")]
pub async fn run() -> ExitCode {
    // However the command ends, the server is stopped and its folder is deleted.
    let judged = tokio::select! {
        judged = judge(Arguments::parse().command) => judged,
        ended = ended() => ended,
    };
    match judged {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("judge: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Waits for a signal that means to stop.
async fn ended() -> Result<bool> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    bail!("ended by a signal")
}

/// Whether every answer is right.
async fn judge(command: Command) -> Result<bool> {
    let is_right = match command {
        Command::Generate {
            seed,
            statements,
            block,
            shards,
            sets,
            seconds,
            router,
        } => {
            let url = router
                .then(|| std::env::var("VT_JUDGE_ROUTER"))
                .transpose()
                .context("VT_JUDGE_ROUTER")?;
            let wish = Wish {
                router: url
                    .as_deref()
                    .map(mysql_async::Opts::from_url)
                    .transpose()?,
                seed,
                statements,
                block,
                shards,
                sets,
                time_max: Duration::from_secs(seconds),
            };
            let report = generate(&wish).await?;
            print!("{report}");
            report.wrong == 0 && report.refused() * 10 <= report.compared + report.refused()
        }
        Command::Schema { seed, steps } => {
            let url = std::env::var("VT_JUDGE_ROUTER").context("VT_JUDGE_ROUTER")?;
            let report =
                crate::schema::compare(&mysql_async::Opts::from_url(&url)?, seed, steps).await?;
            print!("{report}");
            report.wrong == 0
        }
        Command::Vschema => {
            println!("{}", vschema());
            true
        }
        Command::Cases { folder, list, sets } => {
            let server = Server::start().await?;
            let done = cases(&server, &folder, &list, sets).await;
            done.with_context(|| server.log())?
        }
    };
    Ok(is_right)
}
