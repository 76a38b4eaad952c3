//! `vtctl xa`: lists, commits and rolls back the prepared XA transactions of a replica set.

use clap::{Args, Subcommand};
use serde::Serialize;
use vt_proto::{
    prepared::{bytes, part},
    wire::{EndPreparedRequest, ListPreparedRequest, PreparedTransaction},
};

use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output::{self, table},
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the prepared XA transactions on the primary
    ///
    /// A prepared transaction holds its locks until it is committed or rolled back, even if its application has
    /// crashed. Normally the application's transaction manager resolves it after a restart.
    #[command(after_help = "Example:\n  vtctl xa list main")]
    List {
        /// The replica set
        replica_set: String,
    },
    /// Commit a prepared XA transaction
    #[command(after_help = "Example:\n  vtctl xa commit main order-17")]
    Commit(Named),
    /// Roll back a prepared XA transaction
    #[command(after_help = "Example:\n  vtctl xa rollback main order-17")]
    Rollback(Named),
}

/// The arguments that identify one prepared XA transaction.
#[derive(Debug, Args)]
pub struct Named {
    /// The replica set
    replica_set: String,
    /// The global transaction id (gtrid), as `vtctl xa list` shows it under NAME
    name: String,
    /// The branch qualifier (bqual), if several transactions have the same name
    #[arg(long)]
    branch: Option<String>,
    /// The format id, if several transactions have the same name
    #[arg(long, value_name = "NUMBER")]
    format: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Prepared {
    tablet: String,
    transactions: Vec<Transaction>,
}

#[derive(Debug, Serialize)]
struct Transaction {
    name: String,
    branch: String,
    format: u64,
}

#[derive(Debug, Serialize)]
struct Ended {
    revision: u64,
    transaction: String,
    committed: bool,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List { replica_set } => {
            let (tablet, found) = fetch(&mut client, replica_set).await?;
            let transactions = found.iter().map(|it| Transaction {
                name: part(&it.global),
                branch: part(&it.branch),
                format: it.format,
            });
            let prepared = Prepared {
                tablet,
                transactions: transactions.collect(),
            };
            output::print(global.output, &prepared, text)
        }
        Command::Commit(named) => end(&mut client, global, named, true).await,
        Command::Rollback(named) => end(&mut client, global, named, false).await,
    }
}

fn text(prepared: &Prepared) -> String {
    if prepared.transactions.is_empty() {
        return format!(
            "there are no prepared XA transactions on {}",
            prepared.tablet
        );
    }
    let rows = prepared
        .transactions
        .iter()
        .map(|it| [it.name.clone(), it.branch.clone(), it.format.to_string()]);
    table(["NAME", "BRANCH", "FORMAT"], rows)
}

async fn fetch(
    client: &mut Client,
    replica_set: String,
) -> Result<(String, Vec<PreparedTransaction>), Failure> {
    let request = ListPreparedRequest { replica_set };
    let answer = client.call(request, AdminClient::list_prepared).await?;
    Ok((answer.tablet, answer.transactions))
}

async fn end(
    client: &mut Client,
    global: &Global,
    named: Named,
    commit: bool,
) -> anyhow::Result<()> {
    let (tablet, found) = fetch(client, named.replica_set.clone()).await?;
    let transaction = only(&named, &tablet, found)?;
    let text = transaction.to_string();
    let request = EndPreparedRequest {
        replica_set: named.replica_set,
        transaction: Some(transaction),
        commit,
        request_id: request_id(),
    };
    let written = client.call(request, AdminClient::end_prepared).await?;
    let ended = Ended {
        revision: written.revision,
        transaction: text,
        committed: commit,
    };
    output::print(global.output, &ended, |it| {
        let outcome = if commit { "committed" } else { "rolled back" };
        format!("{} is {outcome}", it.transaction)
    })
}

/// Picks the prepared transaction that the arguments name. Fails unless exactly one matches.
fn only(
    named: &Named,
    tablet: &str,
    found: Vec<PreparedTransaction>,
) -> Result<PreparedTransaction, Failure> {
    let branch = named.branch.as_deref().map(bytes);
    let is_meant = |it: &PreparedTransaction| {
        it.global == bytes(&named.name)
            && branch.as_ref().is_none_or(|branch| *branch == it.branch)
            && named.format.is_none_or(|format| format == it.format)
    };
    let mut meant = found.into_iter().filter(is_meant);
    match (meant.next(), meant.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Failure::new(
            Kind::NotFound,
            format!(
                "there is no prepared XA transaction {} on {tablet}",
                named.name
            ),
        )
        .next(format!(
            "`vtctl xa list {}` shows the prepared transactions",
            named.replica_set
        ))),
        (Some(_), Some(_)) => Err(Failure::new(
            Kind::Usage,
            format!("several transactions are called {}", named.name),
        )
        .next("name one with --branch and --format")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xa_name_must_match_exactly_one_prepared_transaction() {
        let transaction = |global: &[u8], branch: &[u8], format| PreparedTransaction {
            format,
            global: global.to_vec(),
            branch: branch.to_vec(),
        };
        let found = || {
            vec![
                transaction(b"a", b"1", 1),
                transaction(b"a", b"2", 1),
                transaction(b"\0", b"", 1),
            ]
        };
        let named = |name: &str, branch: Option<&str>| Named {
            replica_set: "main".to_owned(),
            name: name.to_owned(),
            branch: branch.map(str::to_owned),
            format: None,
        };
        let meant = |name, branch| only(&named(name, branch), "z-1", found());
        assert_eq!(meant("a", Some("2")).unwrap().branch, b"2");
        assert_eq!(meant("0x00", None).unwrap().global, [0]);
        assert!(meant("a", None).is_err() && meant("b", None).is_err());
    }
}
