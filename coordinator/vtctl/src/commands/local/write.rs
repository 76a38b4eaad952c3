//! `vtctl local write`: writes through every router, and reports pauses and lost writes.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use clap::value_parser;
use serde::Serialize;

use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{
        cluster::{Cluster, MemberKind},
        login::Login,
    },
    login::{CONNECT_TIMEOUT, connect, of_local_cluster},
    output,
    progress::Progress,
    writer::{self, Ledger, Writers},
};

/// The options of `vtctl local write`: the keyspace, the duration and the number of clients.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Creates the table acknowledged_write, inserts rows into it, and leaves it there. Exit code 1: an acknowledged write was lost.

Example, in two terminals:
  vtctl local write --keyspace commerce --seconds 20
  vtctl replica-set switchover main")]
pub struct Arguments {
    /// The keyspace to write to
    #[arg(long, value_name = "NAME")]
    keyspace: String,
    /// How long to write; Ctrl-C stops earlier, and the rows are still checked
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Clients at each router
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=100))]
    writers: u16,
}

/// What all writers saw together.
#[derive(Debug, Serialize)]
struct WriteSummary {
    acknowledged: usize,
    unknown: usize,
    refused: u64,
    longest_pause_ms: u128,
    lost: usize,
    /// The first error messages that the writers got.
    errors: Vec<String>,
}

impl WriteSummary {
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

/// The cluster's login at each of its routers.
pub fn routers(cluster: &Cluster) -> anyhow::Result<Vec<Login>> {
    let login = of_local_cluster(cluster)?;
    let routers = cluster.agents().filter_map(|agent| match agent.kind {
        MemberKind::Agent { router, .. } => Some(login.at_port(router)),
        MemberKind::Coordinator { .. } => None,
    });
    Ok(routers.collect())
}

pub async fn run(arguments: &Arguments, global: &Global) -> anyhow::Result<()> {
    let cluster = super::existing(&global.local_dir()?)?;
    let login = of_local_cluster(&cluster)?;
    let routers = routers(&cluster)?;
    let (keyspace, seconds) = (&arguments.keyspace, arguments.seconds);
    // Connects once first, to get a clear error if the keyspace does not exist.
    connect(&login, keyspace, CONNECT_TIMEOUT).await?;
    let writers = Writers::start(&routers, keyspace, arguments.writers.into()).await?;
    let progress = Progress::start(&format!(
        "writing through {} routers for {seconds} s",
        routers.len()
    ));
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(seconds)) => {}
        stop = tokio::signal::ctrl_c() => stop.context("cannot wait for Ctrl-C")?,
    }
    let ledger = writers.finish().await;
    drop(progress);
    let missing = writer::missing(&login, keyspace, &ledger).await;
    let lost = missing.context("cannot read the acknowledged rows")?.len();
    let outcome = WriteSummary::new(ledger, lost);
    output::print(global.output, &outcome, WriteSummary::text)?;
    if lost > 0 {
        let message = format!("{lost} acknowledged writes were lost");
        return Err(Failure::new(Kind::Failed, message)
            .next("run `vtctl why` and `vtctl lost list` to see what happened to them")
            .into());
    }
    Ok(())
}
