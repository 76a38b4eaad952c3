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
    /// Runs statements generated from a seed on unsharded and on sharded tables, and compares the results. Exits with 1
    /// if a result is wrong or more than a tenth of the statements are refused.
    Generate {
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[arg(long, default_value_t = 2000)]
        statements: usize,
        /// The number of statements after which new tables and rows are generated from the next seed.
        #[arg(long, default_value_t = 500)]
        block: usize,
        /// The number of shards. Several numbers are used in turn.
        #[arg(long, value_delimiter = ',', default_value = "2,4,16")]
        shards: Vec<usize>,
        /// The number of simulated replica sets that the shards are spread over. Several numbers are used in turn.
        #[arg(long, value_delimiter = ',', default_value = "1,2")]
        sets: Vec<usize>,
        /// Stops after this many seconds, and reports the results so far.
        #[arg(long, default_value_t = 3600)]
        seconds: u64,
        /// Tests the router at VT_JUDGE_ROUTER (mysql://USER:PASSWORD@HOST:PORT). It needs the keyspaces `judge`, with
        /// the vschema that `judge vschema` prints, and `office`, unsharded. Tables in both are dropped and recreated.
        #[arg(long)]
        router: bool,
        /// First runs the statements that once gave a wrong result, which are in `known.sql`.
        #[arg(long)]
        known: bool,
    },
    /// Runs generated DDL, vschema changes, triggers, views and writes of two sessions through the router at
    /// VT_JUDGE_ROUTER (mysql://USER:PASSWORD@HOST:PORT). It needs a sharded keyspace `changing`, whose tables are
    /// dropped. Exits with 1 if a result is wrong.
    Schema {
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[arg(long, default_value_t = 600)]
        steps: usize,
    },
    /// Prints the vschema of the generated tables.
    Vschema,
    /// Runs Vitess' planner test cases, and counts those that get the same plan, those that get another plan with a
    /// correct result, and those that are refused.
    Cases {
        /// The folder of test cases, which contains `plans`, `vschemas` and `schemas`.
        folder: PathBuf,
        /// Lists the cases with this verdict (a column of the summary table), such as `refused` or `wrong`.
        #[arg(long)]
        list: Vec<String>,
        /// The number of simulated replica sets that the shards are spread over.
        #[arg(long, default_value_t = 2)]
        sets: usize,
    },
}

/// Runs the command that the arguments select. Exits with 1 if a statement's result is wrong.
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

/// Waits for SIGTERM or SIGINT, and then returns an error.
async fn ended() -> Result<bool> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    bail!("ended by a signal")
}

/// Runs a subcommand, and returns whether its comparisons passed.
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
            known,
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
                has_known: known,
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
