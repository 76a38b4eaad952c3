//! `vtctl local up`: creates a local cluster if needed, starts its daemons, and waits until it serves.

use std::{
    env,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use tokio::{io::AsyncReadExt as _, net::TcpStream};

use super::{
    create::{self, Arguments},
    mysql,
    overview::Overview,
};
use crate::{
    client::Client,
    failure::{Failure, Kind},
    fetch::fetch_set,
    global::Global,
    local::{
        cluster::{Cluster, HOST, Member, MemberKind},
        files, lock,
        process::{self, ProcessId},
    },
    output,
    progress::Progress,
    views::replica_set::ReplicaSet,
};

/// The timeout for creating three data directories, electing and cloning. A minute is usual on a small machine.
pub const UP_TIMEOUT: Duration = Duration::from_secs(180);
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one query to the coordinators, which is repeated at the next poll.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a router's MySQL greeting, which it sends at once if it is listening.
const GREETING_TIMEOUT: Duration = Duration::from_secs(1);
/// The environment variable with the daemons' directory, if they are not beside this program.
const BIN_DIR_ENV: &str = "VT_BIN_DIR";

/// The paths of the two daemons.
pub struct Programs {
    coordinator: PathBuf,
    pub agent: PathBuf,
}

impl Programs {
    /// Finds the daemons in `VT_BIN_DIR` if it is set, or else beside this program.
    pub fn find() -> anyhow::Result<Self> {
        let dir = match env::var_os(BIN_DIR_ENV).filter(|dir| !dir.is_empty()) {
            Some(dir) => std::path::absolute(dir)?,
            None => {
                let myself = env::current_exe().context("cannot find this program's file")?;
                myself.parent().unwrap_or(Path::new("/")).to_owned()
            }
        };
        let find = |name: &str| {
            let path = dir.join(name);
            if path.is_file() {
                return Ok(path);
            }
            Err(
                Failure::new(Kind::Usage, format!("{name} is not in {}", dir.display()))
                    .next(format!("install it next to vtctl (packages vitrail-agent and vitrail-coordinator), or set {BIN_DIR_ENV}")),
            )
        };
        Ok(Self {
            coordinator: find("vt-coordinator")?,
            agent: find("vt-agent")?,
        })
    }
}

pub async fn run(arguments: Arguments, global: &Global) -> anyhow::Result<()> {
    let dir = global.local_dir()?;
    let programs = Programs::find()?;
    let (no_wait, replica_sets) = (arguments.no_wait, arguments.replica_sets);
    let count = create::coordinator_count(global)?;
    let mut cluster = match Cluster::load(&dir)? {
        Some(cluster) => {
            create::refuse_difference(&cluster.settings, &arguments, count)?;
            mysql::check(&programs.agent, files::mysql_prefix(&cluster).as_deref())?;
            cluster
        }
        None => {
            mysql::check(&programs.agent, arguments.mysql_prefix()?.as_deref())?;
            create::create(&dir, arguments, count)?
        }
    };
    let _lock = lock::take(&cluster)?;
    create::grow(&mut cluster, replica_sets)?;
    let mut progress = Progress::start(&format!("starting the cluster in {}", dir.display()));
    create::refuse_taken_ports(&cluster).await?;
    start(&cluster, &programs)?;
    let mut sets = Vec::new();
    if !no_wait {
        super::coordinators::follow(&mut cluster, &programs, &mut progress).await?;
        let limit = global.timeout_or(UP_TIMEOUT);
        sets = wait(&cluster, &mut progress, limit).await?;
    }
    drop(progress);
    let overview = Overview::of(&cluster).await?.with_sets(sets);
    output::print(global.output, &overview, |it| {
        format!("{}\n\n{}", it.text(), farewell(&cluster, global))
    })
}

/// Starts the daemons that are not running.
pub fn start(cluster: &Cluster, programs: &Programs) -> anyhow::Result<()> {
    for member in cluster.members() {
        let pid_file = cluster.pid_file(&member);
        if ProcessId::load_alive(&pid_file)?.is_some() {
            continue;
        }
        let program = match member.kind {
            MemberKind::Coordinator { .. } => &programs.coordinator,
            MemberKind::Agent { .. } => &programs.agent,
        };
        let mark = process::start(
            program,
            &[],
            &cluster.config_file(&member),
            &cluster.log_file(&member),
        )?;
        mark.save(&pid_file)?;
    }
    Ok(())
}

/// Waits until each replica set has a primary that serves, all others replicate and every router greets.
pub async fn wait(
    cluster: &Cluster,
    progress: &mut Progress,
    limit: Duration,
) -> anyhow::Result<Vec<ReplicaSet>> {
    let deadline = Instant::now() + limit;
    let mut client = Client::new(
        cluster.coordinator_addresses(),
        cluster.operator_tls(),
        QUERY_TIMEOUT,
    );
    loop {
        for member in cluster.members() {
            refuse_ended(cluster, &member)?;
        }
        let missing = match sets(cluster, &mut client).await {
            Ok((sets, missing)) => match missing.or(silent_router(cluster).await) {
                None => return Ok(sets),
                Some(missing) => missing,
            },
            Err(failure) if failure.kind == Kind::NotFound => {
                "waiting for the first reports of the agents".to_owned()
            }
            Err(_) => "waiting for the coordinators to elect their leader".to_owned(),
        };
        progress.step(&missing);
        if Instant::now() >= deadline {
            let seconds = limit.as_secs_f32();
            return Err(Failure::new(
                Kind::Failed,
                format!("the cluster is not ready after {seconds} s: {missing}"),
            )
            .next(format!(
                "it keeps trying; check again with `vtctl local status`; the logs are in {}",
                cluster.dir.join("log").display()
            ))
            .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The replica sets of the cluster, and the first reason why one of them is not healthy yet.
async fn sets(
    cluster: &Cluster,
    client: &mut Client,
) -> Result<(Vec<ReplicaSet>, Option<String>), Failure> {
    let tablets = usize::from(cluster.settings.tablets);
    let (mut sets, mut missing) = (Vec::new(), None);
    for name in cluster.settings.all_sets() {
        let set = fetch_set(client, name).await?;
        missing = missing.or(set.missing(tablets));
        sets.push(set);
    }
    Ok((sets, missing))
}

fn refuse_ended(cluster: &Cluster, member: &Member) -> anyhow::Result<()> {
    if ProcessId::load_alive(&cluster.pid_file(member))?.is_some() {
        return Ok(());
    }
    let log = cluster.log_file(member);
    let tail = process::log_tail(&log);
    Err(Failure::new(
        Kind::Failed,
        format!(
            "{} has exited; the last lines of {}:\n{tail}",
            member.name,
            log.display()
        ),
    )
    .next("fix the cause, and run `vtctl local up` again")
    .into())
}

async fn silent_router(cluster: &Cluster) -> Option<String> {
    for member in cluster.agents() {
        if let MemberKind::Agent { router, .. } = member.kind {
            let greeting = async {
                let mut stream = TcpStream::connect((HOST, router)).await?;
                stream.read_u32().await
            };
            if !matches!(
                tokio::time::timeout(GREETING_TIMEOUT, greeting).await,
                Ok(Ok(_))
            ) {
                return Some(format!(
                    "the router of {} does not answer on {HOST}:{router} yet",
                    member.name
                ));
            }
        }
    }
    None
}

fn farewell(cluster: &Cluster, global: &Global) -> String {
    // The printed commands have `--dir` only if it was given.
    let dir = global
        .dir
        .as_ref()
        .map_or_else(String::new, |_| format!(" --dir {}", cluster.dir.display()));
    let sets = cluster.settings.all_sets().join(" --replica-set ");
    let spread = match cluster.settings.replica_sets {
        1 => "",
        _ => "--sharded --shards 16 ",
    };
    output::list(&[
        (
            "keyspace",
            format!("vtctl{dir} keyspace create NAME {spread}--replica-set {sets}"),
        ),
        (
            "connect",
            format!(
                "mysql --defaults-extra-file={}",
                cluster.client_file().display()
            ),
        ),
        ("status", format!("vtctl{dir} local status")),
        ("console", {
            let port = cluster.coordinators().next().map_or(0, |it| it.kind.http());
            format!("http://{HOST}:{port}/  (to sign in: vtctl{dir} console)")
        }),
        ("stop", format!("vtctl{dir} local down")),
        ("logs", cluster.dir.join("log").display().to_string()),
    ])
}
