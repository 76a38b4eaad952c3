//! `vtctl replica-set create --follow`, `open` and `forget`: migrate from an existing MySQL server by replicating from
//! it.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use vt_proto::{
    follow::{Follow, Password},
    gtid::{GtidSet, GtidSource},
    ids::{KeyspaceName, ReplicaSetName},
    topology::Endpoint,
    wire::{ChangeWayBackRequest, EndFollowingRequest, FollowServerRequest, WayBackAction},
};

use super::old_server::{OldServer, SourceTls};
use crate::{
    client::{AdminClient, Client, request_id},
    commands::{Written, keyspace::import},
    dump::{DumpPosition, Survey},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_sets},
    global::Global,
    import::Replicas,
    local::login::Login,
    login, output, password,
    progress::Progress,
    views::{replica_set::ReplicaSet, tablet::Tablet},
};

#[derive(Debug, clap::Args)]
pub struct Opening {
    /// The replica set
    pub name: String,
    /// Keep the source server current, for `vtctl replica-set return`; prints the statements to run there
    #[arg(long)]
    pub replicate_back: bool,
    /// Accept a source server that has read_only but not super_read_only; later writes of privileged users are lost
    #[arg(long)]
    accept_read_only: bool,
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout is long because the tablets clone the whole source server, one after the other.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// The timeout of `open` is short: the application is stopped meanwhile, so the operator should decide what to do.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// The command stops waiting if a tablet reports an error for this long, as it is unlikely to recover by itself.
const TROUBLE_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtctl replica-set create main --follow db1:3306 --source-user mover
  vtctl replica-set create main --follow db1:3306 --source-user mover --dump shop.sql --database shop")]
pub struct Arguments {
    /// The replica set's name, as in its agents' configuration; it must have no keyspaces
    name: ReplicaSetName,
    /// The source server, at an address that both this machine and the tablets can reach
    #[arg(long, value_name = "HOST:PORT")]
    follow: String,
    /// An account on the source with SELECT, REPLICATION SLAVE, REPLICATION CLIENT and, for CLONE, BACKUP_ADMIN
    #[arg(long, value_name = "USER")]
    source_user: String,
    /// A file whose first line is the account's password [default: prompt, or read standard input]
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// Verify the source server's certificate and host name by the CAs in this PEM file
    #[arg(long, value_name = "FILE", conflicts_with = "no_source_tls")]
    source_ca: Option<PathBuf>,
    /// Connect to the source without TLS
    #[arg(long)]
    no_source_tls: bool,
    /// A database to replicate; may be given several times [default: all that have tables]
    #[arg(long, value_name = "NAME")]
    database: Vec<String>,
    /// Start from this dump, which must record its binary log position [default: a CLONE of the source]
    #[arg(long, value_name = "FILE")]
    dump: Vec<PathBuf>,
    /// Do not wait until the tablets are replicating
    #[arg(long)]
    no_wait: bool,
    #[command(flatten, next_help_heading = "Options for importing the dump")]
    loading: import::Loading,
}

pub async fn create(
    arguments: &Arguments,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<()> {
    let name = arguments.name.as_str();
    let before = fetch_sets(client, "")
        .await?
        .into_iter()
        .find(|it| it.name == name);
    let (mut follow, server) = checked(arguments, before.as_ref()).await?;
    send(client, &follow).await?;
    let known = fetch_set(client, name).await?.follows;
    if let Some(known) = known.filter(|it| it.loading) {
        for database in follow.databases.clone() {
            if !known.loaded.contains(&database.to_string()) {
                import::database(
                    (&database, &arguments.dump),
                    server.collation(database.as_str()),
                    &arguments.loading,
                    client,
                    global,
                )
                .await?;
            }
            follow.loaded.push(database);
            send(client, &follow).await?;
        }
        let mut replicas = Replicas {
            client,
            sets: vec![name.to_owned()],
            lag_max: Duration::MAX,
            patience: global.timeout_or(OPEN_TIMEOUT),
        };
        follow.base = replicas.wait_for_all(&mut Survey::default()).await?;
        send(client, &follow).await?;
    }
    let set = if arguments.no_wait {
        fetch_set(client, name).await?
    } else {
        until_following(client, name, global.timeout_or(FOLLOW_TIMEOUT)).await?
    };
    output::print(global.output, &set, ReplicaSet::text)
}

/// Builds the `Follow` record from the arguments, after checking that the source server and the dump are usable.
async fn checked(
    arguments: &Arguments,
    set: Option<&ReplicaSet>,
) -> anyhow::Result<(Follow, OldServer)> {
    let usage = |error: anyhow::Error| Failure::new(Kind::Usage, format!("{error:#}"));
    let (host, port) = login::host_and_port(&arguments.follow)?;
    let made = (!arguments.dump.is_empty()).then(|| DumpPosition::of(&arguments.dump));
    let made = made.transpose().map_err(usage)?;
    let source = password::Source::of(arguments.source_password_file.clone());
    let login = Login {
        user: arguments.source_user.clone(),
        password: password::read(&source, false)?,
        host,
        port,
        ..Login::default()
    };
    let tls = SourceTls::new(!arguments.no_source_tls, arguments.source_ca.as_deref())?;
    let server = OldServer::ask(&login, &tls).await?;
    let mut databases = match (
        &arguments.database[..],
        set.and_then(|it| it.follows.as_ref()),
    ) {
        ([], Some(known)) => known.databases.clone(),
        ([], None) => server.databases(),
        (named, _) => named.to_vec(),
    };
    databases.sort();
    databases.dedup();
    let versions = set.map(ReplicaSet::mysql_versions).unwrap_or_default();
    let obstacles = server.obstacles(&databases, made.as_ref(), &versions);
    if !obstacles.is_empty() {
        let what = format!(
            "cannot replicate from {}:\n  {}",
            arguments.follow,
            obstacles.join("\n  ")
        );
        return Err(Failure::new(Kind::Refused, what).into());
    }
    let keyspace = |name: &String| {
        name.parse::<KeyspaceName>().map_err(|error| {
            Failure::new(Kind::Refused, error).next("name the other databases with --database")
        })
    };
    let follow = Follow {
        set: arguments.name.clone(),
        id: GtidSource::from_bytes(rand::random(), "")?
            .uuid()
            .to_owned(),
        source: Endpoint {
            host: login.host,
            port,
        },
        user: login.user,
        password: Password(login.password),
        tls: tls.is_on,
        ca: tls.ca,
        databases: databases.iter().map(keyspace).collect::<Result<_, _>>()?,
        dump: made.and_then(|it| server.position(&it).cloned()),
        loaded: Vec::new(),
        base: GtidSet::new(),
    };
    Ok((follow, server))
}

async fn send(client: &mut Client, follow: &Follow) -> Result<(), Failure> {
    let request = FollowServerRequest {
        follow: Some(follow.clone().into()),
        request_id: request_id(),
    };
    let sent = client.call(request, AdminClient::follow_server);
    sent.await.map(drop)
}

fn in_the_way(set: &ReplicaSet) -> String {
    let all = set.follows.iter().flat_map(|it| it.in_the_way.clone());
    Vec::from_iter(all).join("; ")
}

fn late(set: &ReplicaSet, what: &str) -> Failure {
    Failure::new(
        Kind::Failed,
        format!("{} {what}: {}", set.name, in_the_way(set)),
    )
    .next(format!(
        "the tablets keep trying; `vtctl replica-set show {}` shows their progress",
        set.name
    ))
}

async fn until_following(
    client: &mut Client,
    name: &str,
    limit: Duration,
) -> Result<ReplicaSet, Failure> {
    let (began, mut progress) = (Instant::now(), Progress::quietly());
    let mut was_well = began;
    loop {
        let set = fetch_set(client, name).await?;
        let Some(follows) = &set.follows else {
            return Err(Failure::new(
                Kind::Refused,
                format!("{name} no longer follows a source server"),
            ));
        };
        let is_following = |it: &Tablet| {
            let replication = it.report.as_ref().and_then(|it| it.replication.as_ref());
            it.replicates()
                && replication.is_some_and(|it| it.source.as_ref() == Some(&follows.server))
        };
        if set.tablets.len() > set.acks as usize && set.tablets.iter().all(is_following) {
            return Ok(set);
        }
        let is_troubled = |it: &Tablet| {
            it.trouble().is_some_and(|why| {
                !why.contains(vt_proto::report::DONOR_IS_BUSY) && why.contains("error")
            })
        };
        if !set.tablets.iter().any(is_troubled) {
            was_well = Instant::now();
        }
        if began.elapsed() > limit || was_well.elapsed() > TROUBLE_TIME_MAX {
            return Err(late(&set, "is not replicating yet"));
        }
        progress.count(&in_the_way(&set));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn end(
    client: &mut Client,
    name: &str,
    forget: bool,
    accept_read_only: bool,
) -> Result<Written, Failure> {
    let request = EndFollowingRequest {
        replica_set: name.to_owned(),
        forget,
        accept_read_only,
        request_id: request_id(),
    };
    let sent = client.call(request, AdminClient::end_following);
    sent.await.map(|it| Written {
        revision: it.revision,
    })
}

/// Opens the replica set as soon as nothing is in the way, and waits for its primary.
pub async fn open(
    arguments: &Opening,
    client: &mut Client,
    global: &Global,
) -> anyhow::Result<ReplicaSet> {
    let name = arguments.name.as_str();
    let deadline = Instant::now() + global.timeout_or(OPEN_TIMEOUT);
    let mut progress = Progress::quietly();
    let set = loop {
        let set = fetch_set(client, name).await?;
        let is_late = Instant::now() > deadline;
        match &set.follows {
            None if set.serving && set.phase == "stable" => break set,
            None if is_late => {
                let what = format!(
                    "{name} has stopped replicating from the source server but has no primary yet"
                );
                let next = format!(
                    "keep the source server read-only; `vtctl replica-set show {name}` says why"
                );
                return Err(Failure::new(Kind::Failed, what).next(next).into());
            }
            None => progress.step("choosing the primary"),
            Some(_) if is_late => return Err(late(&set, "is not open").into()),
            Some(it) if it.in_the_way.is_empty() => {
                match ask_to_open(client, arguments).await {
                    // The coordinators check again with newer reports, so a refusal only means more waiting.
                    Err(failure) if failure.message.contains("cannot open") => {
                        progress.step(&failure.message)
                    }
                    ended => ended?,
                }
            }
            Some(_) => progress.step(&in_the_way(&set)),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    Ok(set)
}

async fn ask_to_open(client: &mut Client, arguments: &Opening) -> Result<(), Failure> {
    let (name, accept_read_only) = (&arguments.name, arguments.accept_read_only);
    if !arguments.replicate_back {
        return end(client, name, false, accept_read_only).await.map(drop);
    }
    let request = ChangeWayBackRequest {
        replica_set: name.to_owned(),
        action: WayBackAction::Open.into(),
        accept_read_only,
        request_id: request_id(),
    };
    let sent = client.call(request, AdminClient::change_way_back);
    sent.await.map(drop)
}

pub async fn forget(name: &str, client: &mut Client, global: &Global) -> anyhow::Result<()> {
    let written = end(client, name, true, false).await?;
    output::print(global.output, &written, |_| {
        format!(
            "{name} no longer follows a source server; its keyspaces were removed from the topology, and their tables were not dropped"
        )
    })
}
