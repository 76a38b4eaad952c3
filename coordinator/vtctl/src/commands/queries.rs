//! `vtctl queries`: adds up the routers' statement statistics, records their transactions, or sets their rules.

use clap::{Subcommand, ValueEnum};
use serde::Serialize;

use crate::{
    global::Global,
    output,
    routers::{Missing, RoutersArguments, ask_all, ask_previous},
    views::query::{self, Query},
    when,
};

mod record;
pub(super) mod rules;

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
  vtctl queries top --new 30m
  vtctl queries top --router db1:15306 --router db2:15306 -o json")]
    Top(Top),
    /// Refuse a statement on all routers, and stop those that are running
    ///
    /// Clients get error 9015. Their transactions stay open, and COMMIT and ROLLBACK are never blocked.
    #[command(after_help = "\
Examples:
  vtctl queries block 3fa91c07d2e85b46 --for 1h --reason 'deploy 4121'
  vtctl queries block --comment controller=search --dry-run")]
    Block(rules::Selection),
    /// Limit how many statements run at a time, or how long each may run
    #[command(after_help = "\
Examples:
  vtctl queries limit 3fa91c07d2e85b46 --concurrency 4 --statement-timeout 2s --for 1d
  vtctl queries limit --user reports --concurrency 8")]
    Limit(rules::Limit),
    /// List the rules that block or limit statements
    Rules,
    /// Remove a rule, or all rules for a statement
    Unblock {
        /// The rule's number, or the statement's ID
        rule: String,
    },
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
    /// Show only the statements that first appeared within this time, as in 30m
    #[arg(long = "new", value_name = "TIME", value_parser = when::period)]
    new_ms: Option<u64>,
    #[command(flatten)]
    routers: RoutersArguments,
}

/// The figure by which statements are ranked.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum By {
    /// Total execution time, or the time for which connections were held if that is longer
    #[default]
    Total,
    Count,
    Errors,
    Rows,
    Average,
    P99,
    /// The connections that are held now
    Connections,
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
        Command::Block(selection) => return rules::block(selection, global).await,
        Command::Limit(limit) => return rules::limit(limit, global).await,
        Command::Rules => return rules::list(&mut global.client()?, global).await,
        Command::Unblock { rule } => return rules::unblock(&rule, global).await,
    };
    let answers = ask_all(&top.routers, "SHOW VITRAIL QUERIES", global).await?;
    let (mut all, mut routers) = (Vec::new(), Vec::new());
    for (router, rows) in answers.rows {
        for row in rows {
            all.push(Query::try_from(row)?);
        }
        routers.push(router);
    }
    let previous = ask_previous(&top.routers, global).await.statements;
    all.extend(previous.into_iter().map(Query::from));
    let mut queries = query::merge(all);
    let now_ms = vt_store::now_ms();
    if let Some(new_ms) = top.new_ms {
        queries.retain(|it| it.first_seen_unix_ms >= Some(now_ms.saturating_sub(new_ms)));
    }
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
            By::Total => query.total_us.max(query.held_us),
            By::Connections => query.connections,
            By::Count => query.count,
            By::Errors => query.errors,
            By::Rows => query.rows.saturating_add(query.affected_rows),
            By::Average => query.average_us,
            By::P99 => query.p99_us,
        }
    }
}
