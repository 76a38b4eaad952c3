//! Builds the parts of an agent, starts them in order, and stops them in the reverse order. mysqld is left running.

use std::{
    env,
    fs::{self, File},
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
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
    Router, RouterHandle, Tracing,
    elsewhere::{Elsewhere, Questions, asking},
    net::server_tls::ServerTls,
    spans,
    topology::Topology,
    users,
};
use vt_tls::{
    listen::{Incoming, Mode},
    live::Live,
    metrics::TlsMetrics,
    role::Role,
};

use self::health::Health;
use crate::{
    config::{self, Config},
    guard::lock_alone,
    http::{self, Pages},
    metrics::SupervisorMetrics,
    mysqld::{
        APP_USER, Layout, certificates::renew, error_log, passwords, server_metrics::ServerMetrics,
    },
    requests::{
        Dispatcher,
        inspection::{Inspector, Problems, host_names},
    },
    row_check::RowChecker,
    state_file::StateFile,
    supervisor::{Handle, Supervisor, host::Host, users::KnownUsers},
    tasks::{Runner, replay::Archives},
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
mod health;
mod pending_passwords;
mod tablet;

/// The lock's name in the agent's data directory.
const LOCK_FILE: &str = "agent.lock";
/// How long sessions may continue after SIGTERM. It is below the stop timeouts of service managers.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// How long the agent's other tasks may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// How long to wait for a port to become free. After that, another process is assumed to be listening on it.
const PORT_CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
const PORT_LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Runs an agent until SIGTERM or SIGINT.
pub async fn run(config: Config, config_path: PathBuf) -> anyhow::Result<()> {
    prepare_directory(&config.data_dir)?;
    let _lock = take_lock(&config.data_dir)?;
    if let Some(section) = &config.router {
        refuse_taken(section.listen).await?;
    }
    let cancel = CancellationToken::new();
    let mut tasks = JoinSet::new();
    let mut registry = Registry::default();
    vt_process::register(&mut registry);
    pending_passwords::register(&config, &mut registry);
    passwords::follow(&config).await;
    // The TLS files are watched for changes as long as `live` exists.
    let (incoming, live) = open_http_port(&config, &mut registry).await?;
    let shared = Connections::new(&config, live.clone());

    // The routing snapshots that coordinators have sent or confirmed. The users' MySQL accounts are synced to them.
    let snapshots = watch::Sender::new(Arc::default());
    // From here on the agent has child processes. A signal without a handler would leave them half started.
    let mut stop_signal = pin!(catch_stop_signals()?);
    let own = (&config, config_path.as_path());
    let starting = start_supervisor(
        own,
        known_users(&config, &snapshots)?,
        shared.tasks.clone(),
        &mut registry,
        (&cancel, &mut tasks),
    );
    let supervised = tokio::select! {
        started = starting => started.context("cannot start the supervisor of mysqld")?,
        // The guard is then no child of the agent, and the wait for it can take a minute.
        () = &mut stop_signal, if is_under_systemd() => return Ok(()),
    };
    let (topology, kept) = kept_topology(&config.data_dir, &shared);
    let (elsewhere, questions) = asking();
    let tracing = start_tracing(&config, &mut registry, &cancel, &mut tasks)?;
    let archives = tablet::archives(&config, &config_path, &shared.tasks)?;
    let (live, others) = (live.as_ref(), (elsewhere, archives));
    let router = start_router(&config, live, &topology, others, tracing, &mut registry)
        .context("cannot start the router")?;
    let handle = supervised.as_ref().map(|(handle, ..)| handle);
    let rows = row_checker(&config, &shared, handle)?;
    if let Some((handle, _, known)) = &supervised {
        shared.learn_cluster_id(known);
        let (parts, routing) = ((handle, &shared.tasks), (&topology, &snapshots));
        tablet::start(own, parts, routing, (&cancel, &mut tasks))?;
    }
    let health = Health::new(handle, router.as_ref(), &shared, &mut registry);
    let parts = (health, handle, rows);
    let problems = start_checks(&config, &topology, parts, &cancel, &mut tasks);
    let mysqld = mysqld_metrics(&config, &mut registry);
    let registry = Arc::new(registry);
    let inspector = Inspector::new(own, router.as_ref(), live, registry.clone(), problems)?;
    let requests = Dispatcher::new(&config, inspector, router.as_ref(), &shared.tasks);
    let (streams, link) = ((&shared, supervised.as_ref()), (name(&config), questions));
    start_streams(streams, link, requests, (&cancel, &mut tasks));
    // Watch the routing even without a router: mysqld needs the users' accounts for other hosts' routers.
    let publish = RoutingPublisher(topology.clone(), snapshots);
    let routing = routing_watch(&config, &shared, router.as_ref(), publish, kept);
    tasks.spawn(routing.run(cancel.clone()));
    let (started, is_started) = watch::channel(false);
    let shown = config.router.is_some().then(|| topology.clone());
    let pages = Pages {
        registry,
        mysqld,
        reports: handle.map(|it| it.reports.clone()),
        coordinator: shared.connected.subscribe(),
        routing: Box::new(move || shown.as_ref().map(Topology::load)),
        started: is_started,
    };
    tasks.spawn(http::serve(incoming, pages, cancel.clone()));
    announce(&started);
    stop_signal.await;
    stop(router, cancel, tasks).await;
    Ok(())
}

fn announce(started: &watch::Sender<bool>) {
    started.send_replace(true);
    // This fails only if there is no service manager to notify.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    tracing::info!("the agent is up");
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
    tasks.spawn(link.run(supervised.is_some(), cancel.clone()));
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

/// Starts the task that exports trace spans, so that the router's threads need not send them.
fn start_tracing(
    config: &Config,
    registry: &mut Registry,
    cancel: &CancellationToken,
    tasks: &mut JoinSet<()>,
) -> anyhow::Result<Option<Tracing>> {
    let Some(section) = &config.tracing else {
        return Ok(None);
    };
    let registry = registry.sub_registry_with_prefix("vt_router");
    let (outlet, delivery) =
        spans::open(&section.collector, name(config), registry).context("[tracing] collector")?;
    tasks.spawn(delivery.run(cancel.clone()));
    Ok(Some(Tracing {
        outlet,
        one_of: section.one_of,
        tells_server: section.tell_server,
    }))
}

fn start_router(
    config: &Config,
    live: Option<&Live>,
    topology: &Topology,
    (elsewhere, archives): (Elsewhere, Option<Archives>),
    tracing: Option<Tracing>,
    registry: &mut Registry,
) -> anyhow::Result<Option<RouterHandle>> {
    let Some(section) = &config.router else {
        return Ok(None);
    };
    let backend = vt_router::Credentials {
        user: APP_USER.to_owned(),
        password: config.credentials.app.clone(),
    };
    let users = users::load(&section.users_file)?;
    let mut routing = vt_router::Config::new(section.listen, users, backend);
    routing.statement_time_max = section.statement_time_max;
    routing.transaction_time_max = section.transaction_time_max;
    let own_cell = config
        .tablet
        .as_ref()
        .map(|(tablet, _)| tablet.alias.cell().clone());
    routing.cell = section.cell.clone().or(own_cell);
    routing.replica_lag_ms_max = section
        .replica_lag_max
        .map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX));
    routing.client_write_time_max = section
        .client_write_time_max
        .unwrap_or(routing.client_write_time_max);
    routing.no_scatter = section.no_scatter;
    routing.has_short_path = !section.is_short_path_off;
    routing.local_server = tablet::local_server(config);
    routing
        .keyspaces_by_sql
        .clone_from(&section.keyspaces_by_sql);
    routing.is_tls_required = section.is_tls_required;
    if let Some(version) = &section.server_version {
        routing.server_version.clone_from(version);
    }
    section.limits.apply(&mut routing);
    section.audit.apply(&mut routing);
    routing.read_wait = section.read_wait.unwrap_or(routing.read_wait);
    routing.slow_statement = section.slow_statement;
    routing.log_one_of = section.log_one_of;
    routing.tracing = tracing;
    routing.elsewhere = Some(elsewhere);
    routing.archives = archives.map(|it| Arc::new(it) as _);
    routing.tls = files::client_tls(section, live)?;
    routing.server_tls = server_tls(config.server_tls, live)?;
    let registry = registry.sub_registry_with_prefix("vt_router");
    let started = Router::start(routing, topology.clone(), registry);
    let handle = started.map_err(|error| {
        anyhow::anyhow!(
            "[router] listen: cannot bind {}: {error}; choose another address",
            section.listen
        )
    })?;
    tracing::info!(listen = %handle.local_address(), "the router listens");
    Ok(Some(handle))
}

fn server_tls(wanted: config::ServerTls, live: Option<&Live>) -> anyhow::Result<ServerTls> {
    match wanted {
        config::ServerTls::Off => Ok(ServerTls::Off),
        config::ServerTls::Encrypt => ServerTls::encrypt().context("TLS cannot be configured"),
        config::ServerTls::Verify => {
            let live = live.context("server_tls = \"verify\" without [tls]")?;
            Ok(ServerTls::Verify(live.clone()))
        }
    }
}

/// Fails if the router's port is in use. The router's threads share their port, and would silently share it with
/// another router of the same user, so this check uses a listener that does not share.
async fn refuse_taken(listen: SocketAddr) -> anyhow::Result<()> {
    wait_until_free(listen).await.map_err(|error| {
        anyhow::anyhow!("[router] listen: cannot bind {listen}: {error}; choose another address")
    })
}

/// Waits briefly for a port to be free: a killed agent closes its ports a moment after it releases its lock.
async fn wait_until_free(listen: SocketAddr) -> std::io::Result<()> {
    let deadline = Instant::now() + PORT_CLOSE_TIME_MAX;
    loop {
        match TcpListener::bind(listen) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(PORT_LOOK_PAUSE).await;
            }
            result => return result.map(drop),
        }
    }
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

/// Stops the agent. Sessions are drained first, while the tablet is still supervised.
async fn stop(router: Option<RouterHandle>, cancel: CancellationToken, mut tasks: JoinSet<()>) {
    tracing::info!("stopping; mysqld keeps running");
    // This fails only if there is no service manager to notify.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
    if let Some(router) = router {
        router.drain(DRAIN_LIMIT).await;
    }
    cancel.cancel();
    let ended = timeout(STOP_LIMIT, async {
        while tasks.join_next().await.is_some() {}
    });
    if ended.await.is_err() {
        tracing::warn!("timed out waiting for the agent's tasks to stop");
    }
}

#[cfg(test)]
mod tests;
