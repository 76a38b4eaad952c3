//! Generates tables and statements from one seed.

mod change;
mod comparison;
pub mod dice;
mod differences;
mod expression;
mod prepared;
mod query;
mod source;
mod spelling;
mod tables;
mod values;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mysql_async::Opts;

use crate::report::Report;
use crate::server::Server;
use comparison::SeedComparison;
use dice::Dice;
use expression::Writer;
pub use tables::vschema;

/// A many-row transaction runs once per this many statements. Odd, so that it runs with each replica set count.
const STATEMENTS_PER_TRANSACTION: usize = 199;
/// One in this many seeds runs with `lower_case_table_names`.
const SEEDS_PER_IGNORED_CASE: u64 = 8;

pub struct Wish {
    pub seed: u64,
    pub statements: usize,
    /// The number of statements after which new tables and rows are generated.
    pub block: usize,
    pub shards: Vec<usize>,
    pub sets: Vec<usize>,
    /// A real router to test instead of the interpreter on one server. Its cluster decides the shards and replica sets.
    pub router: Option<Opts>,
    /// Whether the statements of `known.sql` run first.
    pub has_known: bool,
    /// No new statement is started after this time.
    pub time_max: Duration,
}

/// Generates statements, compares their results, and prints each mismatch as it is found.
pub async fn generate(wish: &Wish) -> Result<Report> {
    let mut server = Server::start().await?;
    let has_vectors = server.connect("").await?.server_version().0 >= 9;
    let mut report = Report::default();
    let mut ignores_case = false;
    let started = Instant::now();
    if wish.has_known {
        SeedComparison::run_known(&server, wish, &mut report).await?;
    }
    for number in 0.. {
        let done = report.compared + report.refused();
        if done >= wish.statements || started.elapsed() > wish.time_max {
            break;
        }
        let (seed, shards) = (
            wish.seed + number as u64,
            wish.shards[number % wish.shards.len()],
        );
        eprintln!(
            "{done} of {} statements in {} s, {} wrong; now seed {seed}",
            wish.statements,
            started.elapsed().as_secs(),
            report.wrong
        );
        // A router's servers have their own setting.
        let drawn = wish.router.is_none() && seed.is_multiple_of(SEEDS_PER_IGNORED_CASE);
        if std::mem::replace(&mut ignores_case, drawn) != drawn {
            server = start(ignores_case).await?;
        }
        let mut dice = Dice::new(seed);
        let tables = tables::tables(&mut dice, has_vectors);
        let mut comparison =
            SeedComparison::open(&server, &tables, shards, wish.router.clone()).await?;
        let mut writer = Writer {
            dice,
            tables: &tables,
            aliases: 0,
        };
        comparison.fill(&mut writer).await?;
        let mut transactions = Dice::new(seed);
        for index in (0..wish.block.max(1).min(wish.statements - done))
            .take_while(|_| started.elapsed() < wish.time_max)
        {
            let sets = wish.sets[index % wish.sets.len()];
            comparison.spread(
                sets,
                format!("--seed {seed} --shards {shards}, statement {index}, {sets} sets"),
            );
            if index % STATEMENTS_PER_TRANSACTION == 0 {
                comparison
                    .transaction(&mut transactions, &mut report)
                    .await?;
            }
            let Err(error) = comparison.next(&mut writer, &mut report).await else {
                continue;
            };
            if !server.has_died().await {
                return Err(error).with_context(|| server.log());
            }
            comparison.died(&error, &mut report);
            server = start(ignores_case).await?;
            break;
        }
    }
    Ok(report)
}

async fn start(ignores_case: bool) -> Result<Server> {
    if ignores_case {
        Server::start_ignoring_case().await
    } else {
        Server::start().await
    }
}

/// A refusal's message with table and column names removed, for grouping refusals by kind.
pub fn reason(text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let bare = word.trim_matches(|it: char| !it.is_alphanumeric() && it != '_');
        if tables::is_name(bare) {
            word.replace(bare, "..")
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}
