//! `vtctl queries`: adds up the statement statistics of the routers, or records their transactions.

use clap::{Subcommand, ValueEnum};
use serde::Serialize;

use crate::{
    global::Global,
    output,
    routers::{Missing, RoutersArguments, ask_all},
    views::query::{self, Query},
};

mod record;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the most expensive statements, summed over all routers since each started
    ///
    /// Statements that differ only in their literals count as one. An administrator sees all users' statements; other
    /// users see their own.
    #[command(after_help = "\
The password comes from a client file (--defaults-file, mode 0600) or from VT_PASSWORD, never from the command line.
Without either, and on the machine of a local cluster, that cluster's own file is read.

Examples:
  vtctl queries top
  vtctl queries top --by p99 --limit 5 --user dba
  vtctl queries top --router db1:15306 --router db2:15306 -o json")]
    Top(Top),
    /// Record the transactions of a keyspace, without their values, for `vtctl vschema suggest` and `check`
    ///
    /// An administrator records all users' transactions; other users record their own. Ctrl-C ends the recording early,
    /// and writes the file.
    Record(record::Arguments),
}

#[derive(Debug, clap::Args)]
pub struct Top {
    /// The figure to sort by
    #[arg(long, value_enum, default_value_t)]
    by: By,
    /// Show at most this many statements
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    limit: usize,
    #[command(flatten)]
    routers: RoutersArguments,
}

/// The figure by which statements are ranked.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum By {
    /// Total execution time
    #[default]
    Total,
    Count,
    Errors,
    Rows,
    Average,
    P99,
}

#[derive(Debug, Serialize)]
struct QueryList {
    queries: Vec<Query>,
    routers: Vec<String>,
    /// The routers that did not answer, each with the reason.
    missing: Vec<Missing>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let top = match command {
        Command::Top(top) => top,
        Command::Record(arguments) => return record::run(arguments, global).await,
    };
    let answers = ask_all(&top.routers, "SHOW VITRAIL QUERIES", global).await?;
    let (mut all, mut routers) = (Vec::new(), Vec::new());
    for (router, rows) in answers.rows {
        for row in rows {
            all.push(Query::try_from(row)?);
        }
        routers.push(router);
    }
    let mut queries = query::merge(all);
    queries.sort_by_key(|query| std::cmp::Reverse(top.by.of(query)));
    queries.truncate(top.limit);
    let found = QueryList {
        queries,
        routers,
        missing: answers.missing,
    };
    output::print(global.output, &found, |found| {
        query::summary(&found.queries)
    })
}

impl By {
    fn of(self, query: &Query) -> u64 {
        match self {
            By::Total => query.total_us,
            By::Count => query.count,
            By::Errors => query.errors,
            By::Rows => query.rows.saturating_add(query.affected_rows),
            By::Average => query.average_us,
            By::P99 => query.p99_us,
        }
    }
}
