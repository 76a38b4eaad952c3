//! `vtctl local write`: clients that write through every router, and what they saw.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use clap::value_parser;
use serde::Serialize;

use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{cluster::MemberKind, login::Login},
    login::{CONNECT_TIMEOUT, connect, read_client_file},
    output,
    progress::Progress,
    writer::{self, Ledger, Writers},
};

/// Where, for how long, by how many.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Writes rows of its own into the table acknowledged_write, which it makes and leaves there. Exit code 1: an acknowledged write is lost.

Example, in two terminals:
  vtctl local write --keyspace commerce --seconds 20
  vtctl replica-set switchover main")]
pub struct Arguments {
    /// Where to write
    #[arg(long, value_name = "NAME")]
    keyspace: String,
    /// For how long; Ctrl-C ends it earlier, and what was written is looked for all the same
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Clients at each router
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=100))]
    writers: u16,
}

/// What all writers saw together.
#[derive(Debug, Serialize)]
struct Outcome {
    acknowledged: usize,
    unknown: usize,
    refused: u64,
    longest_pause_ms: u128,
    lost: usize,
    /// The first of them.
    errors: Vec<String>,
}

impl Outcome {
    fn new(ledger: Ledger, lost: usize) -> Self {
        Self {
            acknowledged: ledger.acknowledged.len(),
            unknown: ledger.unknown.len(),
            refused: ledger.refused,
            longest_pause_ms: ledger.longest_gap.as_millis(),
            lost,
            errors: ledger.errors,
        }
    }

    fn text(&self) -> String {
        let mut seen = BTreeMap::new();
        for error in &self.errors {
            *seen.entry(error).or_insert(0) += 1;
        }
        let errors = seen.into_iter().map(|(error, times)| match times {
            1 => format!("  a client saw: {error}\n"),
            _ => format!("  clients saw {times} times: {error}\n"),
        });
        let items = output::list(&[
            ("acknowledged writes", self.acknowledged.to_string()),
            ("writes with unknown outcome", self.unknown.to_string()),
            ("writes refused", self.refused.to_string()),
            (
                "longest pause between writes",
                format!("{} ms", self.longest_pause_ms),
            ),
            ("acknowledged writes lost", self.lost.to_string()),
        ]);
        errors.chain([items]).collect()
    }
}

pub async fn run(arguments: &Arguments, global: &Global) -> anyhow::Result<()> {
    let cluster = super::existing(&global.local_dir()?)?;
    let login = read_client_file(&cluster.client_file())?;
    let routers = cluster.agents().filter_map(|agent| match agent.kind {
        MemberKind::Agent { router, .. } => Some(login.at_port(router)),
        MemberKind::Coordinator { .. } => None,
    });
    let routers: Vec<Login> = routers.collect();
    let (keyspace, seconds) = (&arguments.keyspace, arguments.seconds);
    // For its sentence, where the keyspace is not there.
    connect(&login, keyspace, CONNECT_TIMEOUT).await?;
    let writers = Writers::start(&routers, keyspace, arguments.writers.into()).await?;
    let progress = Progress::start(&format!(
        "writing through {} routers for {seconds} s",
        routers.len()
    ));
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(seconds)) => {}
        stop = tokio::signal::ctrl_c() => stop.context("wait for Ctrl-C")?,
    }
    let ledger = writers.finish().await;
    drop(progress);
    let missing = writer::missing(&login, keyspace, &ledger).await;
    let lost = missing.context("look for what was acknowledged")?.len();
    let outcome = Outcome::new(ledger, lost);
    output::print(global.output, &outcome, Outcome::text)?;
    if lost > 0 {
        let message = format!("{lost} acknowledged writes are not there");
        return Err(Failure::new(Kind::Failed, message)
            .next("`vtctl why` and `vtctl lost list` say what became of them")
            .into());
    }
    Ok(())
}
