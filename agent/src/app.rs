//! Builds the parts of an agent, starts them in order, and stops them in the reverse order. mysqld is left running.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use prometheus_client::registry::Registry;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use vt_proto::{
    routing::RoutingSnapshot,
    topology::{Endpoint, Tablet},
};
use vt_router::{
    RouterHandle,
    elsewhere::{Questions, asking},
    topology::Topology,
    users,
};
use vt_tls::{
    listen::{Incoming, Mode},
    live::Live,
    metrics::TlsMetrics,
    role::Role,
};

use self::{
    handover::{Entrance, Predecessor, Successor},
    health::Health,
    router::{claim_port, start_router, start_tracing, wait_until_free},
};
use crate::{
    config::Config,
    guard::lock_alone,
    http::{self, Pages},
    metrics::SupervisorMetrics,
    mysqld::{Layout, certificates::renew, error_log, passwords, server_metrics::ServerMetrics},
    requests::{
        Dispatcher,
        inspection::{Inspector, Problems, host_names},
    },
    row_check::RowChecker,
    state_file::StateFile,
    supervisor::{Handle, Supervisor, host::Host, users::KnownUsers},
    tasks::Runner,
    uplink::{
        Connections,
        desired::Arrival,
        report::{TaskChannels, Uplink},
        router_link::RouterLink,
        routing::{Publish, RoutingWatch, load},
        saved_desired::SavedDesired,
    },
};

pub mod files;
pub mod handover;
mod health;
mod pending_passwords;
mod router;
mod tablet;

/// The lock's name in the agent's data directory.
const LOCK_FILE: &str = "agent.lock";
/// How long sessions may continue after SIGTERM. It is below the stop timeouts of service managers.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// How long the sessions of a replaced agent may continue. Connection pools usually replace theirs within half of it.
const RETIREMENT_LIMIT: Duration = Duration::from_secs(3_600);
const RETIREMENT_PAUSE: Duration = Duration::from_millis(200);
/// How long the agent's other tasks may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Tasks that stop together.
#[derive(Default)]
struct Tasks {
    cancel: CancellationToken,
    all: JoinSet<()>,
}

impl Tasks {
    async fn stop(mut self) {
        self.cancel.cancel();
        let ended = timeout(STOP_LIMIT, async {
            while self.all.join_next().await.is_some() {}
        });
        if ended.await.is_err() {
            tracing::warn!("timed out waiting for the agent's tasks to stop");
        }
        self.all.shutdown().await;
    }
}

/// An agent that has started.
struct Agent {
    router: Option<RouterHandle>,
    shared: Connections,
    /// What the router needs. It goes on after the agent has been replaced.
    of_router: Tasks,
    others: Tasks,
}

/// Runs an agent until SIGTERM or SIGINT, or until it has been replaced and its clients have left. With `takes_over`,
/// it replaces the agent that is running.
pub async fn run(config: Config, config_path: PathBuf, takes_over: bool) -> anyhow::Result<()> {
    prepare_directory(&config.data_dir)?;
    let mut predecessor = None;
    if takes_over {
        files::check(&config).map_err(|errors| anyhow::anyhow!("{errors}"))?;
        predecessor = Some(Predecessor::ask(&config.data_dir)?);
    }
    let lock = take_lock(&config.data_dir)?;
    let entrance = Entrance::open(&config.data_dir);
    // From here on the agent has child processes. A signal without a handler would leave them half started.
    let mut stop_signal = pin!(catch_stop_signals()?);
    let starting = start(
        &config,
        &config_path,
        predecessor.as_ref(),
        stop_signal.as_mut(),
    );
    let Some(mut agent) = Box::pin(starting).await? else {
        return Ok(());
    };
    match predecessor {
        Some(predecessor) => predecessor.dismiss(),
        // This fails only if there is no service manager to notify.
        None => drop(sd_notify::notify(&[sd_notify::NotifyState::Ready])),
    }
    tracing::info!("the agent is up");
    let mut outcome = Ok(());
    tokio::select! {
        () = &mut stop_signal => drop(sd_notify::notify(&[sd_notify::NotifyState::Stopping])),
        successor = entrance.successor() => {
            outcome = agent.hand_over(successor, (lock, entrance)).await;
            if outcome.is_ok() {
                tokio::select! {
                    () = agent.clients_left() => {}
                    () = handover::orphaned(&config.data_dir) => {}
                    () = stop_signal => {}
                }
            }
        }
    }
    agent.stop().await;
    outcome
}

impl Agent {
    /// If the new agent fails to start, this one ends too, so that the service manager starts one the usual way.
    async fn hand_over(
        &mut self,
        successor: Successor,
        held: (File, Entrance),
    ) -> anyhow::Result<()> {
        tracing::info!("a new agent takes over; this one keeps only its clients");
        self.shared.retired.cancel();
        std::mem::take(&mut self.others).stop().await;
        drop(held);
        let listeners = self
            .router
            .as_ref()
            .map_or(&[][..], RouterHandle::listeners);
        let pid = successor
            .let_start(listeners)
            .await
            .context("the new agent has not started")?;
        drop(sd_notify::notify(&[sd_notify::NotifyState::MainPid(pid)]));
        self.router.iter_mut().for_each(RouterHandle::retire);
        Ok(())
    }

    async fn clients_left(&self) {
        let left = async {
            // The first pause is also for the threads, which may be accepting a last client.
            sleep(RETIREMENT_PAUSE).await;
            while self.router.as_ref().is_some_and(|it| it.connections() > 0) {
                sleep(RETIREMENT_PAUSE).await;
            }
        };
        drop(timeout(RETIREMENT_LIMIT, left).await);
    }

    /// Sessions are drained first, while the tablet is still supervised.
    async fn stop(self) {
        tracing::info!("stopping; mysqld keeps running");
        if let Some(router) = self.router {
            router.drain(DRAIN_LIMIT).await;
        }
        tokio::join!(self.others.stop(), self.of_router.stop());
    }
}

/// `None`: a signal came first.
async fn start(
    config: &Config,
    config_path: &Path,
    predecessor: Option<&Predecessor>,
    stop_signal: impl Future<Output = ()>,
) -> anyhow::Result<Option<Agent>> {
    let inherited = claim_port(config, predecessor).await?;
    let (mut of_router, mut others) = (Tasks::default(), Tasks::default());
    let (cancel, tasks) = (&others.cancel, &mut others.all);
    let mut registry = Registry::default();
    vt_process::metrics::register(&mut registry);
    pending_passwords::register(config, &mut registry);
    passwords::follow(config).await;
    // The TLS files are watched for changes as long as `live` exists.
    let (incoming, live) = open_http_port(config, &mut registry).await?;
    let shared = Connections::new(config, live.clone());

    // The routing snapshots that coordinators have sent or confirmed. The users' MySQL accounts are synced to them.
    let snapshots = watch::Sender::new(Arc::default());
    let own = (config, config_path);
    let (users, line) = (known_users(config, &snapshots)?, shared.tasks.clone());
    let starting = start_supervisor(own, users, line, &mut registry, (cancel, tasks));
    let supervised = tokio::select! {
        started = starting => started.context("cannot start the supervisor of mysqld")?,
        // The guard is then no child of the agent, and the wait for it can take a minute.
        () = stop_signal, if is_under_systemd() => return Ok(None),
    };
    let (topology, kept) = kept_topology(&config.data_dir, &shared);
    let (elsewhere, questions) = asking();
    let tracing = start_tracing(config, &mut registry, &of_router.cancel, &mut of_router.all)?;
    let archives = tablet::archives(config, config_path, &shared.tasks)?;
    let (live, inputs) = (live.as_ref(), (elsewhere, archives, tracing));
    let router = start_router(config, live, (&topology, inherited), inputs, &mut registry)
        .context("cannot start the router")?;
    let handle = supervised.as_ref().map(|(handle, ..)| handle);
    let rows = row_checker(config, &shared, handle)?;
    if let Some((handle, _, known)) = &supervised {
        shared.learn_cluster_id(known);
        let (parts, routing) = ((handle, &shared.tasks), (&topology, &snapshots));
        tablet::start(own, parts, routing, (cancel, tasks))?;
    }
    let mut health = Health::new(handle, router.as_ref(), &shared, &mut registry);
    health.has_taken_over = predecessor.is_some();
    let parts = (health, handle, rows);
    let problems = start_checks(config, &topology, parts, cancel, tasks);
    let mysqld = mysqld_metrics(config, &mut registry);
    let registry = Arc::new(registry);
    let inspector = Inspector::new(own, router.as_ref(), live, registry.clone(), problems)?;
    let requests = Dispatcher::new(config, inspector, router.as_ref(), &shared.tasks);
    let (streams, link) = ((&shared, supervised.as_ref()), (name(config), questions));
    start_streams(streams, link, requests, (cancel, tasks), &mut of_router);
    // Watch the routing even without a router: mysqld needs the users' accounts for other hosts' routers.
    let publish = RoutingPublisher(topology.clone(), snapshots);
    let routing = routing_watch(config, &shared, router.as_ref(), publish, kept);
    of_router.all.spawn(routing.run(of_router.cancel.clone()));
    let shown = config.router.is_some().then(|| topology.clone());
    let pages = Pages {
        registry,
        mysqld,
        reports: handle.map(|it| it.reports.clone()),
        coordinator: shared.connected.subscribe(),
        routing: Box::new(move || shown.as_ref().map(Topology::load)),
        cell: config.router_cell().cloned(),
    };
    tasks.spawn(http::serve(incoming, pages, cancel.clone()));
    Ok(Some(Agent {
        router,
        shared,
        of_router,
        others,
    }))
}

/// Starts the systemd watchdog, and the host checks that are too slow to run during a coordinator's request.
fn start_checks(
    config: &Config,
    topology: &Topology,
    (health, supervisor, rows): (Health, Option<&Handle>, Option<Arc<RowChecker>>),
    cancel: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> Problems {
    if let Some(rows) = &rows {
        tasks.spawn(rows.clone().run(cancel.clone()));
    }
    let table_cache = tablet::size_table_caches(config, cancel, tasks);
    let (found, unresolved_names) = watch::channel(Vec::new());
    let (names, cancel) = (
        host_names::check(config.clone(), topology.clone(), found),
        cancel.clone(),
    );
    tasks.spawn(async move {
        tokio::select! {
            () = names => {}
            () = health.watch() => {}
            () = cancel.cancelled() => {}
        }
    });
    Problems {
        unresolved_names,
        rows,
        table_cache,
        accounts: supervisor.map(|it| it.account_problem.clone()),
    }
}

fn row_checker(
    config: &Config,
    shared: &Connections,
    supervisor: Option<&Handle>,
) -> anyhow::Result<Option<Arc<RowChecker>>> {
    let (tls, state) = (config.peer_tls()?, shared.tasks.row_check.clone());
    Ok(supervisor.map(|it| RowChecker::new(config, tls, it.reports.clone(), state)))
}

fn mysqld_metrics(config: &Config, registry: &mut Registry) -> Option<ServerMetrics> {
    let (_, mysqld) = config.tablet.as_ref()?;
    let layout = Layout::new(&config.data_dir, Some(&mysqld.data_dir));
    Some(ServerMetrics::new(
        layout,
        config.credentials.admin.clone(),
        registry,
    ))
}

/// The users for which the supervisor maintains MySQL accounts.
fn known_users(
    config: &Config,
    snapshots: &watch::Sender<Arc<RoutingSnapshot>>,
) -> anyhow::Result<KnownUsers> {
    let section = config.router.as_ref();
    let own = section.map(|section| users::load(&section.users_file));
    Ok(KnownUsers {
        snapshots: snapshots.subscribe(),
        own: users::known(own.transpose()?.unwrap_or_default()),
    })
}

/// Builds the task that gets keyspaces and users from the coordinators for the router and the supervisor.
fn routing_watch(
    config: &Config,
    shared: &Connections,
    router: Option<&RouterHandle>,
    publish: RoutingPublisher,
    known: Option<Arc<RoutingSnapshot>>,
) -> RoutingWatch<RoutingPublisher> {
    RoutingWatch {
        shared: shared.clone(),
        data_dir: config.data_dir.clone(),
        known,
        used: publish.0.used().clone(),
        own_set: config
            .tablet
            .as_ref()
            .map(|it| it.0.replica_set.to_string()),
        router: router.map_or_else(|| name(config), |it| it.local_address().to_string()),
        publish,
    }
}

/// The name by which other routers know this one.
fn name(config: &Config) -> String {
    let listen = config.router.as_ref().map(|section| section.listen);
    match &config.tablet {
        Some((tablet, _)) => tablet.alias.to_string(),
        None => listen.map_or_else(String::new, |listen| listen.to_string()),
    }
}

/// The routing to use until a coordinator answers: the snapshot saved by an earlier run, if there is one.
fn kept_topology(
    data_dir: &Path,
    shared: &Connections,
) -> (Topology, Option<Arc<RoutingSnapshot>>) {
    let topology = Topology::default();
    let kept = load(data_dir).map(Arc::new);
    if let Some(kept) = &kept {
        tracing::info!(revision = %kept.version.revision, "serving from the saved routing snapshot until a coordinator answers");
        topology.publish(kept.clone());
        shared.cluster_id.send_replace(kept.cluster_id.clone());
    }
    (topology, kept)
}

/// Opens the HTTP port. Its pages are public, so clients need no certificate, and on loopback there is no TLS.
async fn open_http_port(
    config: &Config,
    registry: &mut Registry,
) -> anyhow::Result<(Incoming, Option<Live>)> {
    // If the port stays in use, the bind below reports that.
    wait_until_free(config.http_listen).await.ok();
    let listener = http::bind(config.http_listen).await?;
    let metrics = TlsMetrics::default();
    metrics.register(registry.sub_registry_with_prefix("vt_agent"));
    let (mut mode, mut kept) = (Mode::Plaintext, None);
    if let Some(files) = &config.tls {
        let live = Live::start(files.clone(), Role::Agent, metrics.clone());
        let live = live.await.context("[tls]")?;
        if !config.http_listen.ip().is_loopback() {
            mode = Mode::ServerOnly(live.clone());
        }
        if config.tablet.is_some() {
            // The tablet's mysqld may use the same certificate, and must then reload it when it changes.
            let socket = Layout::new(&config.data_dir, None).socket();
            let password = config.credentials.admin.clone();
            tokio::spawn(renew(live.clone(), socket, password));
        }
        kept = Some(live);
    }
    let incoming = Incoming::start(listener, mode, http::LIMITS, "http", metrics);
    Ok((incoming.context("http_listen")?, kept))
}

/// Passes each routing snapshot to the router, and to the task that maintains the users' accounts.
struct RoutingPublisher(Topology, watch::Sender<Arc<RoutingSnapshot>>);

impl Publish for RoutingPublisher {
    fn publish(&self, snapshot: Arc<RoutingSnapshot>) {
        self.1.send_if_modified(|known| {
            let is_new = known.cluster_id != snapshot.cluster_id
                || known.users != snapshot.users
                || known.keyspaces != snapshot.keyspaces;
            *known = snapshot.clone();
            is_new
        });
        self.0.publish(snapshot);
    }
}

/// A supervisor's handle, the channel that sends it desired states, and the cluster id that it has stored.
type Supervised = (Handle, watch::Sender<Option<Arrival>>, String);

/// Starts the gRPC streams to the coordinators that carry requests: the tablet's, if any, and the router's.
fn start_streams(
    (shared, supervised): (&Connections, Option<&Supervised>),
    (router, questions): (String, Questions),
    requests: Arc<Dispatcher>,
    (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
    of_router: &mut Tasks,
) {
    if let Some((handle, arrivals, _)) = supervised {
        let uplink = Uplink {
            shared: shared.clone(),
            reports: handle.reports.clone(),
            arrivals: arrivals.clone(),
            requests: requests.clone(),
        };
        tasks.spawn(uplink.run(cancel.clone()));
    }
    let link = RouterLink {
        shared: shared.clone(),
        router,
        questions,
        requests,
    };
    of_router
        .all
        .spawn(link.run(supervised.is_some(), of_router.cancel.clone()));
}

async fn start_supervisor(
    (config, config_path): (&Config, &Path),
    users: KnownUsers,
    task_line: TaskChannels,
    registry: &mut Registry,
    (cancel, tasks): (&CancellationToken, &mut JoinSet<()>),
) -> anyhow::Result<Option<Supervised>> {
    let Some((tablet, mysqld)) = &config.tablet else {
        return Ok(None);
    };
    let state = StateFile::open(&config.data_dir)?;
    let order = SavedDesired::new(&config.data_dir);
    let host = Host::open(
        config,
        tablet,
        mysqld,
        guard_program(config_path)?,
        users,
        cancel.clone(),
    )
    .await?;
    let metrics = SupervisorMetrics::default();
    metrics.register(registry);
    let record = Tablet {
        alias: tablet.alias.clone(),
        kind: tablet.kind,
        replica_set: tablet.replica_set.clone(),
        mysql: Endpoint {
            host: tablet.host.clone(),
            port: mysqld.port,
        },
        router: config.router.as_ref().map(|router| Endpoint {
            host: tablet.host.clone(),
            port: router.listen.port(),
        }),
    };
    let known = state.state().cluster_id.clone().unwrap_or_default();
    let (arrivals, arrived) = watch::channel(None);
    let (supervisor, handle) = Supervisor::new(record, host, state, order, arrived, metrics);
    tasks.spawn(supervisor.run(cancel.clone()));
    let host = (config, mysqld, std::path::absolute(config_path)?);
    let runner = Runner::new(
        host,
        task_line,
        handle.reports.clone(),
        handle.installs.clone(),
    );
    tasks.spawn(runner.run(cancel.clone()));
    tasks.spawn(error_log::look_after(
        Layout::new(&config.data_dir, Some(&mysqld.data_dir)),
        config.credentials.admin.clone(),
        cancel.clone(),
    ));
    Ok(Some((handle, arrivals, known)))
}

fn is_under_systemd() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// The program and configuration for starting the guard, mysqld's parent process. `None` if systemd starts it.
fn guard_program(config_path: &Path) -> anyhow::Result<Option<(PathBuf, PathBuf)>> {
    if is_under_systemd() {
        return Ok(None);
    }
    let program = env::current_exe().context("cannot find the path of the vt-agent program")?;
    let config = fs::canonicalize(config_path).with_context(|| {
        format!(
            "cannot find the configuration file {}",
            config_path.display()
        )
    })?;
    Ok(Some((program, config)))
}

/// Creates the agent's data directory with mode 0750.
fn prepare_directory(data_dir: &Path) -> anyhow::Result<()> {
    vt_store::create_folder(data_dir, 0o750)
        .with_context(|| format!("data_dir: {} cannot be created", data_dir.display()))
}

/// Locks the data directory, so that only one agent uses it.
fn take_lock(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join(LOCK_FILE);
    let locked =
        lock_alone(&path).with_context(|| format!("{} cannot be locked", path.display()))?;
    locked.with_context(|| {
        format!(
            "another agent is using {}: stop it first, or give this one its own data_dir",
            data_dir.display()
        )
    })
}

/// Installs the handlers at once. The future ends at SIGTERM or SIGINT, even if that came before its first poll.
fn catch_stop_signals() -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate =
        signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
    let mut interrupt =
        signal(SignalKind::interrupt()).context("cannot install the SIGINT handler")?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_agent_in_one_directory_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let first = take_lock(directory.path()).unwrap();
        let error = take_lock(directory.path()).unwrap_err().to_string();
        assert!(error.contains("another agent is using"), "{error}");
        drop(first);
        take_lock(directory.path()).unwrap();
    }
}
