//! `vtctl replica-set open`, `return` and `stay`: the cutover of a migration, and the way back from it.
//!
//! The statements for the old server are printed, because they need privileges that the migration's account lacks.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, Instant},
};

use rand::distr::{Alphanumeric, SampleString as _};
use serde::Serialize;
use vt_proto::{
    gtid::GtidSet,
    wire::{
        self, ChangeWayBackRequest, ClosedDatabases, ListUsersRequest, WayBackAction as Action,
    },
};
use vt_sql::splice::quoted_name;

use super::{
    follow,
    old_server::{CHANNEL, OldServer, SourceTls},
};
use crate::{
    client::{AdminClient, Client, request_id},
    commands::{Written, top, user::create_streamer},
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    local::login::Login,
    login, output, password,
    progress::Progress,
    views::replica_set::{ReplicaSet, WayBack},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Applications cannot write meanwhile, so the operator should soon decide what to do.
const RETURN_TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD_LENGTH: usize = 30;

#[derive(Debug, clap::Args)]
pub struct OpenArguments {
    #[command(flatten)]
    opening: follow::Opening,
    /// A file whose first line is the password of the migration's account [default: prompt, or read standard input]
    #[arg(long, value_name = "FILE", requires = "replicate_back")]
    source_password_file: Option<PathBuf>,
    /// Verify the source server's certificate and host name by the CAs in this PEM file
    #[arg(long, value_name = "FILE", requires = "replicate_back")]
    source_ca: Option<PathBuf>,
    /// Where the source server reaches a router, best through a load balancer [default: the router of the primary]
    #[arg(long, value_name = "HOST:PORT", requires = "replicate_back")]
    router: Option<String>,
    /// Let the source server connect to the router without TLS
    #[arg(long, requires = "replicate_back")]
    no_router_tls: bool,
}

#[derive(Debug, clap::Args)]
pub struct ReturnArguments {
    /// The replica set
    name: String,
    /// A file whose first line is the password of the migration's account [default: prompt, or read standard input]
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// Verify the source server's certificate and host name by the CAs in this PEM file
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// Make the keyspaces writable again, if the old server is still read-only and replicating
    #[arg(long)]
    cancel: bool,
    /// Cancel without asking the old server; any writes there are lost
    #[arg(long, requires = "cancel")]
    force: bool,
}

/// A replica set, and the SQL to run on its old server.
#[derive(Serialize)]
struct WithStatements {
    #[serde(flatten)]
    set: ReplicaSet,
    statements: Vec<String>,
}

/// How to log in to the old server.
struct Access {
    login: Login,
    tls: SourceTls,
}

/// The files with the password and with the CAs.
type Files = (Option<PathBuf>, Option<PathBuf>);

impl Access {
    fn new(server: &str, (user, tls): (String, bool), (file, ca): Files) -> anyhow::Result<Self> {
        let (host, port) = login::host_and_port(server)?;
        let login = Login {
            password: password::read(&password::Source::of(file), false)?,
            user,
            host,
            port,
            ..Login::default()
        };
        let tls = SourceTls::new(tls, ca.as_deref())?;
        Ok(Self { login, tls })
    }

    fn of(way: &WayBack, file: Files) -> anyhow::Result<Self> {
        Self::new(&way.server, (way.record.user.clone(), way.record.tls), file)
    }

    async fn ask(&self) -> Result<OldServer, Failure> {
        OldServer::ask(&self.login, &self.tls).await
    }
}

fn refuse_if_any(what: &str, obstacles: &[String]) -> Result<(), Failure> {
    if obstacles.is_empty() {
        return Ok(());
    }
    let message = format!("{what}:\n  {}", obstacles.join("\n  "));
    Err(Failure::new(Kind::Refused, message))
}

fn way_of(set: &ReplicaSet) -> Result<&WayBack, Failure> {
    set.way_back.as_ref().ok_or_else(|| {
        let message = format!("replica set {} has no way back", set.name);
        Failure::new(Kind::Refused, message)
            .next("only the cutover can keep one, with `vtctl replica-set open --replicate-back`")
    })
}

fn print_statements(
    global: &Global,
    set: ReplicaSet,
    statements: Vec<String>,
) -> anyhow::Result<()> {
    output::print(global.output, &WithStatements { set, statements }, |it| {
        it.statements.join(";\n") + ";"
    })
}

pub async fn add_lag(
    way: &mut WayBack,
    password_file: PathBuf,
    ca: Option<PathBuf>,
) -> anyhow::Result<()> {
    let old = Access::of(way, (Some(password_file), ca))?.ask().await?;
    (way.lag_ms, way.in_the_way) = (old.lag_ms(), Some(old.against_return()));
    Ok(())
}

pub async fn open(
    arguments: &OpenArguments,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<()> {
    let name = arguments.opening.name.as_str();
    let opened = |set: &ReplicaSet| {
        let primary = output::or_dash(set.primary.as_ref());
        format!("{name} is open, with {primary} as primary")
    };
    if !arguments.opening.replicate_back {
        let set = follow::open(&arguments.opening, client, global).await?;
        return output::print(global.output, &set, opened);
    }
    let (before, file) = (
        fetch_set(client, name).await?,
        (
            arguments.source_password_file.clone(),
            arguments.source_ca.clone(),
        ),
    );
    let access = match &before.follows {
        Some(it) => Access::new(&it.server, it.login.clone(), file)?,
        None if way_of(&before)?.read_only => {
            let message = format!("the applications of {name} have returned to the old server");
            let next = format!(
                "`vtctl replica-set return {name} --cancel` undoes that, if it is still read-only"
            );
            return Err(Failure::new(Kind::Refused, message).next(next).into());
        }
        None => Access::of(way_of(&before)?, file)?,
    };
    let router = arguments
        .router
        .as_deref()
        .map(login::host_and_port)
        .transpose()?;
    let mut obstacles = access
        .ask()
        .await?
        .against_way_back(&before.mysql_versions());
    if router.is_none() && before.tablets.iter().all(|it| it.router.is_none()) {
        obstacles.push("no tablet has a router: name one with --router".to_owned());
    }
    refuse_if_any("the old server cannot be kept current", &obstacles)?;
    let set = follow::open(&arguments.opening, client, global).await?;
    let mut tablets = Vec::from_iter(&set.tablets);
    tablets.sort_by_key(|it| Some(&it.alias) != set.primary.as_ref());
    let own = tablets.iter().find_map(|it| it.router.as_deref());
    let router = router.map_or_else(|| login::host_and_port(own.unwrap_or_default()), Ok)?;
    let way = &way_of(&set)?.record;
    let password = Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH);
    create_streamer(client, &way.stream_user, &password).await?;
    let old = access.ask().await?;
    let skipped = way.opened_at.parse::<GtidSet>()?.subtract(&old.executed());
    let mut statements = definer_statements(client, way, &old.accounts).await?;
    let router = (&router, !arguments.no_router_tls);
    statements.extend(replication_statements(way, &skipped, router, &password));
    output::note(&format!(
        "{}. Run these statements on the old server; they contain a password",
        opened(&set)
    ));
    print_statements(global, set, statements)
}

/// The statements that give the old server a locked account for each user, who may get the right to create views. It cannot apply a view over
/// another one without that one's definer.
async fn definer_statements(
    client: &mut Client,
    way: &wire::WayBack,
    accounts: &[String],
) -> anyhow::Result<Vec<String>> {
    let mut names = BTreeSet::from_iter(top::activity(client).await?.file_users.into_keys());
    let users = client
        .call(ListUsersRequest::default(), AdminClient::list_users)
        .await?
        .users;
    names.extend(
        users
            .into_iter()
            .map(|it| it.name)
            .filter(|it| *it != way.stream_user),
    );
    names.retain(|it| !accounts.contains(&format!("{it}@%")));
    // `read_only` stays on meanwhile.
    let mut all =
        Vec::from(["SET GLOBAL super_read_only = OFF", "SET sql_log_bin = OFF"].map(str::to_owned));
    for name in names {
        let account = format!("{}@`%`", quoted_name(&name));
        all.push(format!(
            "CREATE USER IF NOT EXISTS {account} IDENTIFIED BY RANDOM PASSWORD ACCOUNT LOCK"
        ));
        all.extend(
            way.databases
                .iter()
                .map(|it| format!("GRANT SELECT ON {}.* TO {account}", quoted_name(it))),
        );
    }
    all.push("SET sql_log_bin = ON".to_owned());
    Ok(all)
}

/// The statements that make the old server a read-only replica, also after a restart. They can be run again.
fn replication_statements(
    way: &wire::WayBack,
    skipped: &GtidSet,
    ((host, port), tls): (&(String, u16), bool),
    password: &str,
) -> Vec<String> {
    let mut all = vec![
        "SET PERSIST event_scheduler = OFF".to_owned(),
        // Tablets accept a function without DETERMINISTIC, which would otherwise stop the replication.
        "SET PERSIST log_bin_trust_function_creators = ON".to_owned(),
        "SET PERSIST super_read_only = ON".to_owned(),
        "STOP REPLICA".to_owned(),
    ];
    if !skipped.is_empty() {
        all.push(format!("SET GLOBAL gtid_purged = '+{skipped}'"));
    }
    let keyspace = way.databases.first().map_or("", String::as_str);
    let security = if tls {
        "SOURCE_SSL = 1"
    } else {
        "SOURCE_SSL = 0, GET_SOURCE_PUBLIC_KEY = 1"
    };
    all.push(format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {port},\n  \
         SOURCE_USER = '{}|{keyspace}', SOURCE_PASSWORD = '{password}',\n  \
         SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 100000000,\n  \
         {security} FOR CHANNEL '{CHANNEL}'",
        host.replace('\'', "''"),
        way.stream_user
    ));
    all.push(format!("START REPLICA FOR CHANNEL '{CHANNEL}'"));
    all
}

/// The statements that make the old server the applications' server again.
fn return_statements(closed: ClosedDatabases, accounts: &[String]) -> Vec<String> {
    let mut all = vec![
        "SET NAMES utf8mb4".to_owned(),
        format!("STOP REPLICA FOR CHANNEL '{CHANNEL}'"),
        format!("RESET REPLICA ALL FOR CHANNEL '{CHANNEL}'"),
        "RESET PERSIST IF EXISTS event_scheduler".to_owned(),
        "RESET PERSIST IF EXISTS super_read_only".to_owned(),
        "SET GLOBAL read_only = OFF".to_owned(),
    ];
    let missing = closed
        .definers
        .into_iter()
        .filter(|it| !accounts.contains(&it.account));
    all.extend(missing.flat_map(|it| it.statements));
    if !closed.event_statements.is_empty() {
        all.extend(closed.event_statements);
        all.push("SET GLOBAL event_scheduler = ON".to_owned());
    }
    all
}

fn request(name: &str, action: Action) -> ChangeWayBackRequest {
    ChangeWayBackRequest {
        accept_read_only: false,
        replica_set: name.to_owned(),
        action: action.into(),
        request_id: request_id(),
    }
}

/// Repeats a request until the primary has made the databases read-only, or writable.
async fn set_databases(
    client: &mut Client,
    request: ChangeWayBackRequest,
    deadline: Instant,
) -> Result<ClosedDatabases, Failure> {
    let mut progress = Progress::quietly();
    loop {
        let answer = client.call(request.clone(), AdminClient::change_way_back);
        let databases = answer.await?.databases.unwrap_or_default();
        if !databases.executed.is_empty() {
            return Ok(databases);
        }
        if Instant::now() > deadline {
            return Err(Failure::new(
                Kind::Failed,
                format!("timed out: {}", databases.waits_for),
            ));
        }
        progress.step(&databases.waits_for);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Makes the keyspaces read-only, and returns the statements for the old server once it has their last write.
async fn hand_over(
    client: &mut Client,
    way: &wire::WayBack,
    access: &Access,
    deadline: Instant,
) -> anyhow::Result<Vec<String>> {
    let closed = set_databases(client, request(&way.replica_set, Action::Return), deadline).await?;
    let (wanted, mut progress) = (closed.executed.parse::<GtidSet>()?, Progress::quietly());
    loop {
        let old = access.ask().await?;
        let missing = wanted.subtract(&old.executed()).count();
        if missing == 0 {
            let old =
                OldServer::ask_with_columns(&access.login, &access.tls, &way.databases).await?;
            let what = "the old server lacks these tables, or has other types or collations in them; copy them again";
            refuse_if_any(what, &old.different_tables(&closed.tables))?;
            let foreign = old.own_transactions().subtract(&wanted);
            if !foreign.is_empty() {
                output::note(&format!(
                    "warning: somebody has written to the old server since the cutover, in {foreign}"
                ));
            }
            return Ok(return_statements(closed, &old.accounts));
        }
        let mut reasons = vec![format!("the old server lacks {missing} transactions")];
        reasons.extend(old.against_return());
        if Instant::now() > deadline {
            return Err(
                Failure::new(Kind::Failed, format!("timed out: {}", reasons.join("; "))).into(),
            );
        }
        progress.count(&reasons.join("; "));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn go_back(
    arguments: &ReturnArguments,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<()> {
    let name = arguments.name.as_str();
    let before = fetch_set(client, name).await?;
    let (way, limit) = (way_of(&before)?, global.timeout_or(RETURN_TIMEOUT));
    let reopen = async |client: &mut Client| {
        set_databases(
            client,
            request(name, Action::CancelReturn),
            Instant::now() + RETURN_TIMEOUT,
        )
        .await
    };
    if !arguments.force {
        let access = Access::of(
            way,
            (
                arguments.source_password_file.clone(),
                arguments.source_ca.clone(),
            ),
        )?;
        let what = if arguments.cancel {
            "the return cannot be cancelled safely"
        } else {
            "applications cannot return"
        };
        refuse_if_any(what, &access.ask().await?.against_return())?;
        if !arguments.cancel {
            let statements =
                match hand_over(client, &way.record, &access, Instant::now() + limit).await {
                    Ok(statements) => statements,
                    // After an earlier `return`, the operator may be running its statements.
                    Err(error) if way.read_only || reopen(client).await.is_err() => {
                        return Err(error.context(
                        "the keyspaces may be read-only: run the command again, or add --cancel",
                    ));
                    }
                    Err(error) => return Err(error.context("the keyspaces are writable again")),
                };
            output::note(&format!(
                "the keyspaces of {name} are read-only, and {} has all their writes. Run these statements there",
                way.server
            ));
            return print_statements(global, fetch_set(client, name).await?, statements);
        }
    }
    reopen(client).await?;
    output::print(global.output, &fetch_set(client, name).await?, |_| {
        format!("the keyspaces of {name} are writable again")
    })
}

pub async fn stay(name: &str, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let sent = client.call(request(name, Action::GiveUp), AdminClient::change_way_back);
    let revision = sent.await?.revision;
    output::print(global.output, &Written { revision }, |_| {
        format!("{name} no longer has a way back; its old server gets no more changes")
    })
}
