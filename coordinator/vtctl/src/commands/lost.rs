//! `vtctl lost`: lists, shows and deletes the unacknowledged transactions that were removed from former primaries.

use clap::Subcommand;
use serde::Serialize;
use vt_proto::wire::{ForgetLostRequest, LostTransactions, ReadLostRequest};

use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_tablets},
    global::Global,
    output,
    tail::{EVENT_BYTES_MAX, Limits, TailReader},
    views::{
        lost::{Lost, text},
        tail::{self, Tail},
    },
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the lost transactions that hosts have saved, and their directories
    ///
    /// These are transactions that a primary had written when it failed and that no replica acknowledged, so no client
    /// was told that they were committed. When the former primary returns, they are removed from its binary log and
    /// saved on its host. They are never replayed automatically. Read them with `vtctl lost show`, and delete them with
    /// `vtctl lost forget` when you no longer need them.
    #[command(after_help = "Example:\n  vtctl lost list main")]
    List {
        /// Only this replica set
        replica_set: Option<String>,
    },
    /// Show the lost transactions saved on a tablet's host: their statements and row values
    ///
    /// Columns are numbered from @1 if the binary log has no column names. Values that are not readable text are shown
    /// in hex. Needs a certificate with the operator role, because the output contains application data.
    #[command(after_help = "Example:\n  vtctl lost show zone1-100 -o json")]
    Show {
        /// The tablet's alias, as in zone1-100
        tablet: String,
        /// If the host has several directories: the last part of the path that `vtctl lost list` shows
        directory: Option<String>,
        /// Show at most this many transactions
        #[arg(long, default_value_t = 100)]
        transactions: usize,
        /// Show at most this many rows in total
        #[arg(long, default_value_t = 1000)]
        rows: usize,
    },
    /// Permanently delete lost transactions from a tablet's host
    ///
    /// The deletion is recorded in the audit log.
    #[command(
        after_help = "Example:\n  vtctl lost forget zone1-100 3-3e11fa47-71ca-11e1-9e33-c80aa9429562 \\\n    --gtids 3e11fa47-71ca-11e1-9e33-c80aa9429562:23-25"
    )]
    Forget {
        /// The tablet's alias, as in zone1-100
        tablet: String,
        /// The last part of the path that `vtctl lost list` shows
        directory: String,
        /// The exact GTID set that the directory holds; if it differs, nothing is deleted
        #[arg(long)]
        gtids: String,
    },
}

#[derive(Serialize)]
struct Forgotten {
    revision: u64,
    tablet: String,
    directory: String,
    gtids: String,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List { replica_set } => {
            if let Some(name) = &replica_set {
                fetch_set(&mut client, name).await?;
            }
            let tablets = fetch_tablets(&mut client, String::new()).await?;
            let lost = Lost::of(&tablets, replica_set.as_deref());
            output::print(global.output, &lost, text)
        }
        Command::Show {
            tablet,
            directory,
            transactions,
            rows,
        } => {
            let limits = Limits { transactions, rows };
            let kept = find(&mut client, &tablet, directory.as_deref()).await?;
            let tail = read(&mut client, tablet, &kept, limits).await?;
            output::print(global.output, &tail, tail::text)
        }
        Command::Forget {
            tablet,
            directory,
            gtids,
        } => {
            let forgotten = forget(&mut client, tablet, directory, gtids).await?;
            output::print(global.output, &forgotten, |it| {
                format!("{}: {} removed", it.tablet, it.gtids)
            })
        }
    }
}

fn name(kept: &LostTransactions) -> String {
    let last = kept.directory.rsplit('/').next();
    last.unwrap_or_default().to_owned()
}

/// Finds a tablet's saved lost transactions in the named directory or, if none is named, in its only one.
async fn find(
    client: &mut Client,
    tablet: &str,
    directory: Option<&str>,
) -> Result<LostTransactions, Failure> {
    let not_found = |what: String| {
        Failure::new(Kind::NotFound, what)
            .next("`vtctl lost list` shows the saved transactions and their directories")
    };
    let found = fetch_tablets(client, tablet.to_owned())
        .await?
        .into_iter()
        .next();
    let Some(report) = found.and_then(|it| it.report) else {
        return Err(not_found(format!(
            "there is no tablet {tablet}, or its agent has not reported"
        )));
    };
    let names: Vec<String> = report.lost.iter().map(name).collect();
    let wanted = directory.map(|path| path.rsplit('/').next().unwrap_or_default());
    let is_wanted = |kept: &LostTransactions| wanted.is_none_or(|wanted| wanted == name(kept));
    let mut found = report.lost.into_iter().filter(is_wanted);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(not_found(format!(
            "the host of {tablet} has no matching lost transactions"
        ))),
        (Some(_), Some(_)) => Err(Failure::new(
            Kind::Usage,
            format!("the host of {tablet} has several directories of lost transactions"),
        )
        .next(format!("name one: {}", names.join(", ")))),
    }
}

/// Fetches saved lost transactions from a tablet's host in chunks, until they end or `limits` is reached.
async fn read(
    client: &mut Client,
    tablet: String,
    kept: &LostTransactions,
    limits: Limits,
) -> Result<Tail, Failure> {
    let mut reader = TailReader::new(limits);
    let (mut offset, mut bytes, mut broken) = (0, Vec::new(), None);
    while broken.is_none() && !reader.is_full() && bytes.len() <= EVENT_BYTES_MAX {
        let request = ReadLostRequest {
            tablet: tablet.clone(),
            directory: name(kept),
            offset,
        };
        let piece = client.call(request, AdminClient::read_lost).await?;
        if piece.content.is_empty() {
            break;
        }
        offset += piece.content.len() as u64;
        bytes.extend(piece.content);
        match reader.read(&bytes) {
            Ok(used) => drop(bytes.drain(..used)),
            Err(error) => broken = Some(error.to_string()),
        }
    }
    let ends_early = !reader.is_full() && (!bytes.is_empty() || !reader.ends_whole());
    let incomplete = match broken {
        Some(why) => Some(format!(
            "{why}; to read further, try mysqlbinlog --verbose on tail.binlog in {}",
            kept.directory
        )),
        None => ends_early
            .then(|| "the host failed while it was writing the last transaction".to_owned()),
    };
    let shown = reader.transactions.len() as u64;
    Ok(Tail {
        tablet,
        directory: kept.directory.clone(),
        gtids: kept.gtids.clone(),
        transactions_left_out: kept.transactions.saturating_sub(shown),
        rows_left_out: reader.rows_left_out,
        transactions: reader.transactions,
        incomplete,
    })
}

async fn forget(
    client: &mut Client,
    tablet: String,
    directory: String,
    gtids: String,
) -> Result<Forgotten, Failure> {
    // Accepts the values as `vtctl lost list` prints them: the full path, and the abbreviated GTID set.
    let (directory, gtids) = match find(client, &tablet, Some(&directory)).await {
        Ok(kept) if gtids == crate::views::tablet::short_gtid(&kept.gtids) => {
            (name(&kept), kept.gtids)
        }
        Ok(kept) => (name(&kept), gtids),
        Err(_) => (directory, gtids),
    };
    let request = ForgetLostRequest {
        tablet: tablet.clone(),
        directory: directory.clone(),
        gtids: gtids.clone(),
        request_id: request_id(),
    };
    let written = client.call(request, AdminClient::forget_lost).await?;
    Ok(Forgotten {
        revision: written.revision,
        tablet,
        directory,
        gtids,
    })
}
