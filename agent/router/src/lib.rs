//! The router: a MySQL protocol proxy between applications and the servers that store their rows. The agent starts it,
//! and connects it to the coordinators through [`topology`], [`elsewhere`] and [`archive`].
//!
//! A statement goes `listener` -> `session` -> `execute` -> `transaction` -> `backend` -> `pool` -> mysqld, and each of
//! these imports only those after it. The router's view of the cluster is the snapshot in [`topology::Topology`]: no
//! query waits for a coordinator.
//!
//! The common statement takes `session::short_path`, a plain function that the thread's `net::event_loop` calls. On the
//! full path of the others, large futures are awaited as `pin!(future).await`: a plain `.await` copies them once more.

mod account;
mod admission;
mod analysis;
pub mod archive;
mod backend;
mod catalog;
mod definitions;
pub mod elsewhere;
pub mod error;
mod execute;
mod listener;
mod local;
pub mod net;
pub mod observe;
mod overload;
mod pool;
mod rewrite;
mod rights;
mod session;
pub mod spans;
mod state;
mod stream;
pub mod topology;
mod transaction;
pub mod users;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::sync::{Notify, watch};
use vt_proto::ids::{CellName, ReplicaSetName};
use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentAnswer, AgentRequest};

use crate::archive::Archives;
use crate::elsewhere::{Checker, Elsewhere};

pub use self::backend::hold::HoldLimits;
pub use self::observe::spans::Tracing;
pub use self::observe::statement_log::audit::AuditSettings;
pub use self::pool::PoolLimits;
pub use self::pool::connection::Credentials;
pub use self::pool::local_server::LocalServer;

use self::backend::hold::Hold;
use self::backend::reads::READ_WAIT_DEFAULT;
use self::net::memory::Budget;
use self::net::proxy::Network;
use self::net::server_tls::ServerTls;
use self::net::tls::Tls;
use self::observe::digests::Digests;
use self::observe::metrics::Metrics;
use self::observe::processlist::Processlist;
use self::observe::pulse::Pulses;
use self::observe::recorder::Recorders;
use self::observe::statement_log::LogFilter;
use self::observe::statement_log::audit::Audit;
use self::observe::top_statements::TopStatements;
use self::overload::Overload;
use self::pool::connect::Access;
use self::state::variables::Defaults;
use self::topology::Topology;
use self::users::clients::Clients;
use self::users::{Directory, FileUser};

/// The default limit on a router's client connections. Each uses a few kilobytes while idle.
pub const CONNECTIONS_MAX_DEFAULT: usize = 10_000;
/// The same as MySQL's default `net_write_timeout`.
pub const CLIENT_WRITE_TIME_MAX_DEFAULT: Duration = Duration::from_secs(60);
/// The default size limit for a client's command: the same as MySQL's default `max_allowed_packet`.
pub const PACKET_LENGTH_MAX_DEFAULT: usize = 64 << 20;
/// The default memory budget for all commands in progress and the data kept from them.
pub const MEMORY_MAX_DEFAULT: usize = 1 << 30;
/// The default size limit for the rows that one statement transfers between replica sets.
pub const SHIPPED_BYTES_MAX_DEFAULT: usize = 48 << 20;
/// The default server version that is reported to clients.
pub const SERVER_VERSION_DEFAULT: &str = "8.4.0-vitrail";
/// The stack size of a thread. The planner recurses up to its nesting limits. Only used pages take memory.
const STACK_BYTES: usize = 32 << 20;
/// How often a shutdown polls whether all sessions have ended, in addition to being notified.
const DRAIN_PERIOD: Duration = Duration::from_millis(50);

/// The configuration of a router.
#[derive(Clone)]
pub struct Config {
    pub listen: SocketAddr,
    /// The listeners on that address of the agent that this one replaces.
    pub inherited: Vec<Arc<TcpListener>>,
    /// Threads, each with a listener and a pool of its own; at least one.
    pub threads: usize,
    pub server_version: String,
    pub users: Vec<FileUser>,
    /// The account with which the router logs in to servers.
    pub backend: Credentials,
    pub server_tls: ServerTls,
    /// The server that the router reaches through a Unix socket.
    pub local_server: Option<LocalServer>,
    /// Without the short path, the full path serves every statement.
    pub has_short_path: bool,
    /// `None`: no TLS is offered.
    pub tls: Option<Tls>,
    /// Clients without TLS are refused.
    pub is_tls_required: bool,
    pub connections_max: usize,
    pub packet_length_max: usize,
    /// The memory budget, in bytes, for all clients' commands in progress and their prepared statements.
    pub memory_max: usize,
    /// The most bytes of rows that one statement may transfer between replica sets.
    pub shipped_bytes_max: usize,
    pub pool: PoolLimits,
    pub hold: HoldLimits,
    /// This router's cell. Replicas in the same cell are preferred.
    pub cell: Option<CellName>,
    /// Replicas that lag more than this get no reads. `None` means no limit.
    pub replica_lag_ms_max: Option<u64>,
    /// Statements that run longer than this are killed. `None` means no limit.
    pub statement_time_max: Option<Duration>,
    /// Statements that need all shards of a table are refused, unless they say ALLOW_SCATTER.
    pub no_scatter: bool,
    /// CREATE and DROP DATABASE make and delete keyspaces on this replica set.
    pub keyspaces_by_sql: Option<ReplicaSetName>,
    /// Transactions that are open for longer are rolled back between two statements; `None`: no limit.
    pub transaction_time_max: Option<Duration>,
    /// A client that reads none of its response for this long is disconnected, and its statement is killed.
    pub client_write_time_max: Duration,
    /// How long a read waits for a replica to apply the session's writes before it goes to the primary. Zero: no check.
    pub read_wait: Duration,
    /// Statements that take at least this long are logged. `None` disables that.
    pub slow_statement: Option<Duration>,
    /// Logs one in every N statements. `None` disables that.
    pub log_one_of: Option<NonZeroU32>,
    /// `None`: there is no audit log.
    pub audit: Option<AuditSettings>,
    /// The load balancers, whose connections begin with a PROXY header.
    pub proxies: Vec<Network>,
    /// Which statements get a tracing span. `None` disables tracing.
    pub tracing: Option<Tracing>,
    /// The channel to other routers and their sessions. `None` if there are no others.
    pub elsewhere: Option<Elsewhere>,
    /// The archive from which purged binary logs are read for clients. `None` on a host without a tablet.
    pub archives: Option<Arc<dyn Archives>>,
}

impl Config {
    /// A configuration with everything else at its default.
    #[must_use]
    pub fn new(listen: SocketAddr, users: Vec<FileUser>, backend: Credentials) -> Self {
        Self {
            listen,
            inherited: Vec::new(),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            server_version: SERVER_VERSION_DEFAULT.to_owned(),
            users,
            backend,
            server_tls: ServerTls::Off,
            local_server: None,
            has_short_path: true,
            tls: None,
            is_tls_required: false,
            connections_max: CONNECTIONS_MAX_DEFAULT,
            packet_length_max: PACKET_LENGTH_MAX_DEFAULT,
            memory_max: MEMORY_MAX_DEFAULT,
            shipped_bytes_max: SHIPPED_BYTES_MAX_DEFAULT,
            pool: PoolLimits::default(),
            hold: HoldLimits::default(),
            cell: None,
            replica_lag_ms_max: None,
            statement_time_max: None,
            no_scatter: false,
            keyspaces_by_sql: None,
            transaction_time_max: None,
            client_write_time_max: CLIENT_WRITE_TIME_MAX_DEFAULT,
            read_wait: READ_WAIT_DEFAULT,
            slow_statement: None,
            log_one_of: None,
            audit: None,
            proxies: Vec::new(),
            tracing: None,
            elsewhere: None,
            archives: None,
        }
    }
}

/// The stages of a router's shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    /// Another process accepts the new clients. The sessions go on as before.
    Retired,
    /// Each session ends as soon as it has nothing open, such as a transaction.
    Draining,
    /// Sessions end now.
    Stopped,
}

/// What all threads of a router share.
pub(crate) struct Shared {
    topology: Topology,
    directory: Directory,
    failed_logins: session::FailedLogins,
    access: Access,
    tls: Option<Tls>,
    is_tls_required: bool,
    server_version: String,
    clients: Arc<Clients>,
    overload: Arc<Overload>,
    packet_length_max: usize,
    memory: Arc<Budget>,
    shipped_bytes_max: usize,
    pool: PoolLimits,
    hold: Arc<Hold>,
    cell: Option<CellName>,
    statement_time_max: Option<Duration>,
    transaction_time_max: Option<Duration>,
    client_write_time_max: Duration,
    reads: Defaults,
    keyspaces_by_sql: Option<ReplicaSetName>,
    logged: LogFilter,
    audit: Option<Arc<Audit>>,
    proxies: Vec<Network>,
    tracing: Option<Tracing>,
    metrics: Metrics,
    phase: watch::Sender<Phase>,
    /// Whether `phase` is `Serving` or `Retired`. Reading that takes a lock which all threads share.
    is_serving: AtomicBool,
    has_short_path: bool,
    connections: AtomicUsize,
    processlist: Arc<Processlist>,
    notices: Arc<catalog::Notices>,
    closings: Arc<backend::closings::Closings>,
    elsewhere: Option<Elsewhere>,
    archives: Option<Arc<dyn Archives>>,
    digests: Arc<Digests>,
    pulses: Pulses,
    recorders: Arc<Recorders>,
    next_session: AtomicU64,
    session_ended: Notify,
}

#[derive(Debug)]
pub struct Router;

impl Router {
    /// Opens the port and serves it on new threads. Fails if the port cannot be bound.
    pub fn start(
        config: Config,
        topology: Topology,
        registry: &mut Registry,
    ) -> io::Result<RouterHandle> {
        let metrics = Metrics::default();
        metrics.register(registry);
        let listeners = listener::listen(config.listen, config.threads.max(1), &config.inherited)?;
        let audit = config
            .audit
            .map(|it| Audit::start(it, metrics.audit_lines_dropped.clone()));
        let shared = Arc::new(Shared {
            topology: topology.clone(),
            directory: Directory::new(config.users),
            failed_logins: session::FailedLogins::default(),
            access: Access {
                credentials: config.backend,
                tls: config.server_tls,
                local: config.local_server,
                topology,
            },
            tls: config.tls,
            is_tls_required: config.is_tls_required,
            server_version: config.server_version,
            clients: Clients::new(config.connections_max),
            overload: Arc::new(Overload::new(config.pool.connections * listeners.len())),
            packet_length_max: config.packet_length_max,
            memory: Budget::new(config.memory_max),
            shipped_bytes_max: config.shipped_bytes_max,
            pool: config.pool,
            hold: Hold::new(config.hold, metrics.clone()),
            cell: config.cell,
            statement_time_max: config.statement_time_max,
            transaction_time_max: config.transaction_time_max,
            client_write_time_max: config.client_write_time_max,
            reads: Defaults {
                replica_lag_max_ms: config.replica_lag_ms_max,
                read_wait: config.read_wait,
                no_scatter: config.no_scatter,
            },
            keyspaces_by_sql: config.keyspaces_by_sql,
            logged: LogFilter {
                slow: config.slow_statement,
                one_of: config.log_one_of,
            },
            audit: audit.transpose()?.map(Arc::new),
            proxies: config.proxies,
            tracing: config.tracing,
            metrics,
            phase: watch::Sender::new(Phase::Serving),
            is_serving: AtomicBool::new(true),
            has_short_path: config.has_short_path,
            connections: AtomicUsize::new(0),
            processlist: Arc::default(),
            notices: Arc::default(),
            closings: Arc::default(),
            elsewhere: config.elsewhere,
            archives: config.archives,
            digests: Arc::default(),
            pulses: Pulses::default(),
            recorders: Arc::default(),
            next_session: AtomicU64::new(first_session()),
            session_ended: Notify::new(),
        });
        let top = TopStatements::new(Arc::clone(&shared.digests), shared.topology.clone());
        registry.register_collector(Box::new(top));
        Self::serve(shared, listeners)
    }

    fn serve(shared: Arc<Shared>, listeners: Vec<TcpListener>) -> io::Result<RouterHandle> {
        let (checker, checks) = elsewhere::checking();
        let mut checks = Some(checks);
        let mut handle = RouterHandle {
            local_address: listeners[0].local_addr()?,
            listeners: listeners
                .iter()
                .map(TcpListener::try_clone)
                .collect::<io::Result<_>>()?,
            checker,
            shared,
            threads: Vec::new(),
        };
        for (index, listener) in listeners.into_iter().enumerate() {
            let shared = Arc::clone(&handle.shared);
            let (name, checks) = (format!("router-{index}"), checks.take());
            let thread = std::thread::Builder::new()
                .name(name)
                .stack_size(STACK_BYTES);
            let thread = thread.spawn(move || {
                if let Err(error) = listener::run(listener, shared, checks) {
                    tracing::error!(%error, "a thread of the router stopped");
                }
            })?;
            handle.threads.push(thread);
        }
        Ok(handle)
    }
}

/// A random first session id, so that two routers' ids rarely collide. KILL identifies sessions only by id.
fn first_session() -> u64 {
    rand::random_range(1..u64::from(u32::MAX))
}

/// A running router. Dropping it stops the router at once.
pub struct RouterHandle {
    local_address: SocketAddr,
    /// Copies of the threads' listeners, for a successor.
    listeners: Vec<TcpListener>,
    checker: Checker,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl RouterHandle {
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Open connections of clients.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// Returns the function that answers other routers' requests.
    pub fn answering(&self) -> impl Fn(&AgentRequest) -> AgentAnswer + Send + use<> {
        let processlist = Arc::clone(&self.shared.processlist);
        let (notices, topology) = (Arc::clone(&self.shared.notices), &self.shared.topology);
        let router = topology.fence().tag(&topology.load()).router;
        move |question| match &question.what {
            Some(What::TablesChanged(changed)) => {
                notices.add(&changed.keyspaces);
                AgentAnswer {
                    router,
                    ..AgentAnswer::default()
                }
            }
            _ => observe::other_routers::answer(&processlist, question),
        }
    }

    /// The handle through which the leading coordinator has this router check DDL and vschemas.
    #[must_use]
    pub fn checker(&self) -> Checker {
        self.checker.clone()
    }

    /// The handle that reports this router's activity to the leading coordinator.
    #[must_use]
    pub fn watcher(&self) -> observe::activity::Watcher {
        observe::activity::Watcher::new(Arc::clone(&self.shared))
    }

    #[must_use]
    pub fn pulses(&self) -> Pulses {
        self.shared.pulses.clone()
    }

    #[must_use]
    pub fn listeners(&self) -> &[TcpListener] {
        &self.listeners
    }

    /// Stops accepting connections. Those that are open go on until [`Self::drain`].
    pub fn retire(&mut self) {
        self.enter(Phase::Retired);
    }

    fn enter(&mut self, phase: Phase) {
        self.listeners.clear();
        self.shared.phase.send_replace(phase);
        let is_serving = matches!(phase, Phase::Serving | Phase::Retired);
        self.shared.is_serving.store(is_serving, Ordering::Release);
        self.shared.processlist.wake_all();
    }

    /// Stops accepting connections, lets sessions finish their transactions, and ends those left at the deadline.
    pub async fn drain(mut self, deadline: Duration) {
        self.enter(Phase::Draining);
        let until = tokio::time::Instant::now() + deadline;
        while self.connections() > 0 && tokio::time::Instant::now() < until {
            tokio::select! {
                () = self.shared.session_ended.notified() => {}
                () = tokio::time::sleep(DRAIN_PERIOD) => {}
            }
        }
        self.enter(Phase::Stopped);
        let threads = std::mem::take(&mut self.threads);
        let joined = tokio::task::spawn_blocking(move || {
            threads.into_iter().all(|thread| thread.join().is_ok())
        })
        .await;
        if !matches!(joined, Ok(true)) {
            tracing::error!("a thread of the router panicked");
        }
        if let Some(audit) = &self.shared.audit {
            audit.flush().await;
        }
    }
}

impl Drop for RouterHandle {
    fn drop(&mut self) {
        self.enter(Phase::Stopped);
    }
}
