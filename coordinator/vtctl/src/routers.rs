//! Runs a statement on several routers concurrently, logged in as an application would be.

use std::{collections::BTreeSet, time::Duration};

use mysql_async::{Conn, Row, prelude::Queryable as _};
use serde::Serialize;
use tokio::task::JoinSet;
use vt_proto::wire::{ActivityView, GetActivityRequest};

use crate::{
    client::OnCallClient,
    failure::{Failure, Kind},
    fetch::fetch_tablets,
    global::Global,
    local::login::Login,
    login::{self, CONNECT_TIMEOUT, LoginArguments, connect},
    output,
};

/// The timeout for a router's answer. It is short because the router answers from memory.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How many routers are queried concurrently.
const AT_A_TIME: usize = 32;

/// The flags that select the routers to query, and the user to log in as.
#[derive(Debug, clap::Args)]
pub struct RoutersArguments {
    /// A router, as host:port; may be given several times [default: the routers of all tablets]
    #[arg(long, value_name = "ADDRESS")]
    router: Vec<String>,
    #[command(flatten)]
    login: LoginArguments,
}

/// The results of running one statement on several routers.
#[derive(Debug)]
pub struct Answers {
    /// Each router's address and rows, sorted by address.
    pub rows: Vec<(String, Vec<Row>)>,
    pub missing: Vec<Missing>,
}

/// A router that did not answer, and why.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Missing {
    router: String,
    error: String,
}

/// Finds the credentials, and the addresses (host:port) of the routers to query.
pub async fn find(
    arguments: &RoutersArguments,
    global: &Global,
) -> anyhow::Result<(Login, BTreeSet<String>)> {
    let login = login::credentials(&arguments.login, !arguments.router.is_empty(), global)?;
    if login.user.is_empty() {
        return Err(Failure::new(Kind::Usage, "no user was given")
            .next("give --user NAME with VT_PASSWORD, or --defaults-file FILE")
            .into());
    }
    let mut routers = BTreeSet::from_iter(arguments.router.iter().cloned());
    if routers.is_empty() {
        let tablets = fetch_tablets(&mut global.client()?, String::new()).await?;
        routers.extend(tablets.into_iter().filter_map(|tablet| tablet.router));
    }
    Ok((login, routers))
}

/// Connects to one router, with or without a default keyspace.
pub async fn connect_to(
    login: Login,
    router: &str,
    keyspace: &str,
    limit: Duration,
) -> anyhow::Result<Conn> {
    let (host, port) = login::host_and_port(router)?;
    let login = Login {
        host,
        port,
        ..login
    };
    connect(&login, keyspace, limit.min(CONNECT_TIMEOUT)).await
}

/// Runs `sql` on all selected routers. Prints a note for each one that does not answer, and fails if none does.
pub async fn ask_all(
    arguments: &RoutersArguments,
    sql: &'static str,
    global: &Global,
) -> anyhow::Result<Answers> {
    let (login, routers) = find(arguments, global).await?;
    let limit = global.timeout_or(ANSWER_TIMEOUT);
    let (mut rows, mut missing) = (Vec::new(), Vec::new());
    let mut asked = JoinSet::new();
    let mut waiting = routers.into_iter();
    loop {
        while asked.len() < AT_A_TIME
            && let Some(router) = waiting.next()
        {
            let login = login.clone();
            asked.spawn(async move {
                let answer = ask(login, &router, sql, limit).await;
                (router, answer)
            });
        }
        let Some(ended) = asked.join_next().await else {
            break;
        };
        match ended? {
            (router, Ok(answer)) => rows.push((router, answer)),
            (router, Err(error)) => missing.push(Missing {
                error: format!("{error:#}"),
                router,
            }),
        }
    }
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    missing.sort();
    if rows.is_empty() {
        let first = missing.first();
        let why = first.map_or_else(
            || "no tablet has a router".to_owned(),
            |missing| format!("{}: {}", missing.router, missing.error),
        );
        return Err(
            Failure::new(Kind::Unreachable, format!("no router answers; {why}"))
                .next("give a running router with --router host:port")
                .into(),
        );
    }
    for Missing { router, error } in &missing {
        output::note(&format!("skipping {router}: {error}"));
    }
    Ok(Answers { rows, missing })
}

/// What the routers of replaced agents are doing. They keep their clients, but only the coordinators can reach them.
pub async fn ask_previous(arguments: &RoutersArguments, global: &Global) -> ActivityView {
    let request = GetActivityRequest {
        since_start: true,
        only_previous: true,
    };
    if !arguments.router.is_empty() {
        return ActivityView::default();
    }
    let asked = async {
        anyhow::Ok(
            global
                .client()?
                .call(request, OnCallClient::get_activity)
                .await?,
        )
    };
    match asked.await {
        Ok(view) => view,
        Err(error) => {
            output::note(&format!(
                "skipping the routers of replaced agents: {error:#}"
            ));
            ActivityView::default()
        }
    }
}

async fn ask(login: Login, router: &str, sql: &str, limit: Duration) -> anyhow::Result<Vec<Row>> {
    let mut connection = connect_to(login, router, "", limit).await?;
    let rows = tokio::time::timeout(limit, connection.query(sql))
        .await
        .map_err(|_| anyhow::anyhow!("timed out after {} s", limit.as_secs_f32()))??;
    // The result has arrived, so a router that hangs on disconnect is not an error.
    let _ = tokio::time::timeout(CONNECT_TIMEOUT, connection.disconnect()).await;
    Ok(rows)
}
