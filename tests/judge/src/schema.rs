//! Generated changes of tables, vschema, triggers and views, between the writes of two sessions. They go through a real
//! router and to one server. After each step, both sessions must find every row by each of its columns, as on that
//! server.

mod definitions;
mod sessions;
mod writes;

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts, OptsBuilder};

use self::sessions::{Pair, Run};
use crate::generate::dice::Dice;
use crate::report::Report;
use crate::server::Server;

/// The keyspace for this test. It must already exist at the router, and be sharded.
pub const KEYSPACE: &str = "changing";
/// The number of steps after which the test starts over with the next seed's tables.
const STEPS_PER_SEED: usize = 60;

/// Runs the comparison, and prints each difference with the statements that led to it.
pub async fn compare(router: &Opts, first_seed: u64, steps: usize) -> Result<Report> {
    let server = Server::start().await?;
    let mut admin = server.connect("").await?;
    admin
        .query_drop(format!("CREATE DATABASE {KEYSPACE}"))
        .await?;
    let mut report = Report::default();
    for (seed, done) in (first_seed..).zip((0..steps).step_by(STEPS_PER_SEED)) {
        eprintln!(
            "{done} of {steps} steps, {} wrong; now seed {seed}",
            report.wrong
        );
        let pairs = [
            connect(&server, router).await?,
            connect(&server, router).await?,
        ];
        let mut run = Run::new(Dice::new(seed), seed, pairs, &mut report);
        run.clear().await?;
        for _ in 0..STEPS_PER_SEED.min(steps - done) {
            run.step().await.with_context(|| run.history())?;
            // Stop after a mismatch, because the sharded and unsharded tables may now have different rows.
            if run.has_failed {
                break;
            }
        }
        run.clear().await?;
    }
    Ok(report)
}

async fn connect(server: &Server, router: &Opts) -> Result<Pair> {
    // Otherwise the client library would reconnect to the Unix socket of the server behind the router.
    let router = OptsBuilder::from_opts(router.clone())
        .prefer_socket(false)
        .db_name(Some(KEYSPACE));
    Ok(Pair {
        whole: server.connect(KEYSPACE).await?,
        sharded: Conn::new(router).await.context("connect to the router")?,
        is_in_transaction: false,
    })
}

impl Run<'_> {
    async fn step(&mut self) -> Result<()> {
        let table = self.any_table();
        if self.dice.chance(35) || self.columns(&table).await?.is_empty() {
            // End both sessions' transactions first, because DDL would wait for them.
            self.end_transactions().await?;
            return self.define(&table).await;
        }
        match self.dice.below(10) {
            0 | 1 => self.toggle_snapshot().await,
            2 => self.toggle_transaction().await,
            3 => self.write_at_once(&table).await,
            _ => self.write(&table).await,
        }
    }
}
