//! `vtctl session`: lists and kills client sessions at the routers.

use clap::Subcommand;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;

use crate::{
    failure::{Failure, Kind},
    global::Global,
    login::{self, CONNECT_TIMEOUT, LoginArguments, connect},
    output,
    routers::{ANSWER_TIMEOUT, Missing, RoutersArguments, ask_all, ask_previous},
    views::session::{self, Session},
};

const ER_NO_SUCH_THREAD: u16 = 1094;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the sessions at the routers, longest open transaction first
    ///
    /// Shows what each session is running and why it holds a server connection. An administrator sees all sessions;
    /// other users see their own. Statements are shown as they were sent, with their literals.
    #[command(after_help = "\
The password comes from a client file (--defaults-file, mode 0600) or from VT_PASSWORD, never from the command line.
Without either, and on the machine of a local cluster, that cluster's own file is read.

Examples:
  vtctl session list
  vtctl session list --holding --limit 5
  vtctl session list --of app --router db1:15306 -o json")]
    List(List),
    /// Kill a session at a router, or only its current statement
    #[command(after_help = "\
Examples:
  vtctl session kill db1:15306 42
  vtctl session kill db1:15306 42 --query --user dba")]
    Kill(KillArguments),
}

#[derive(Debug, clap::Args)]
pub struct List {
    /// Only the sessions of this user
    #[arg(long, value_name = "USER")]
    of: Option<String>,
    /// Only sessions that keep a connection to a server between statements
    #[arg(long)]
    holding: bool,
    /// Show at most this many sessions
    #[arg(long, value_name = "NUMBER", default_value_t = 50)]
    limit: usize,
    #[command(flatten)]
    routers: RoutersArguments,
}

#[derive(Debug, clap::Args)]
pub struct KillArguments {
    /// The session's router, as host:port; for a session of NAME/previous, any router
    router: String,
    /// The session's id, as `vtctl session list` shows it
    id: u32,
    /// Kill only the current statement, like KILL QUERY
    #[arg(long)]
    query: bool,
    #[command(flatten)]
    login: LoginArguments,
}

#[derive(Debug, Serialize)]
struct SessionList {
    sessions: Vec<Session>,
    /// The number of sessions that match the filters, including those that `--limit` leaves out.
    count: usize,
    /// Routers that did not answer, and why.
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
struct Killed {
    router: String,
    id: u32,
    /// `session` or `query`
    what: &'static str,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::List(list) => run_list(&list, global).await,
        Command::Kill(arguments) => run_kill(arguments, global).await,
    }
}

async fn run_list(list: &List, global: &Global) -> anyhow::Result<()> {
    let answers = ask_all(&list.routers, "SHOW VITRAIL SESSIONS", global).await?;
    let mut sessions = Vec::new();
    for (router, rows) in answers.rows {
        for row in rows {
            sessions.push(Session::read(&router, row)?);
        }
    }
    let previous = ask_previous(&list.routers, global).await.sessions;
    sessions.extend(previous.into_iter().map(Session::from));
    let is_wanted = |session: &Session| {
        list.of.as_ref().is_none_or(|user| session.user == *user)
            && (!list.holding || session.kept_for.is_some())
    };
    sessions.retain(is_wanted);
    let count = sessions.len();
    session::sort(&mut sessions);
    sessions.truncate(list.limit);
    let found = SessionList {
        sessions,
        count,
        missing: answers.missing,
    };
    output::print(global.output, &found, |found| {
        session::summary(&found.sessions, found.count)
    })
}

async fn run_kill(arguments: KillArguments, global: &Global) -> anyhow::Result<()> {
    let KillArguments {
        router, id, query, ..
    } = &arguments;
    let login = login::login(&arguments.login, Some(router), global)?;
    let limit = global.timeout_or(ANSWER_TIMEOUT);
    let mut connection = connect(&login, "", limit.min(CONNECT_TIMEOUT)).await?;
    let what = if *query { "query" } else { "session" };
    let word = if *query { "QUERY" } else { "CONNECTION" };
    let told = tokio::time::timeout(limit, connection.query_drop(format!("KILL {word} {id}")))
        .await
        .map_err(|_| {
            anyhow::anyhow!(
                "timed out after {} s waiting for the router",
                limit.as_secs_f32()
            )
        })?;
    match told {
        Ok(()) => {}
        Err(mysql_async::Error::Server(error)) => {
            let kind = match error.code {
                ER_NO_SUCH_THREAD => Kind::NotFound,
                _ => Kind::Refused,
            };
            return Err(Failure::new(
                kind,
                format!(
                    "the router at {router} returned an error: {}",
                    error.message
                ),
            )
            .next(format!(
                "`vtctl session list --router {router}` lists its sessions"
            ))
            .into());
        }
        Err(error) => return Err(error.into()),
    }
    let _ = tokio::time::timeout(CONNECT_TIMEOUT, connection.disconnect()).await;
    let killed = Killed {
        router: router.clone(),
        id: *id,
        what,
    };
    output::print(global.output, &killed, |killed| {
        format!(
            "kill request sent for {} {} at {}",
            killed.what, killed.id, killed.router
        )
    })
}
