//! The router: a MySQL protocol proxy between applications and the servers that store their rows. The agent starts it,
//! and connects it to the coordinators through [`topology`], [`elsewhere`] and [`archive`].
//!
//! A statement goes `listener` -> `session` -> `execute` -> `transaction` -> `backend` -> `pool` -> mysqld, and each of
//! these imports only those after it. The router's view of the cluster is the snapshot in [`topology::Topology`]: no
//! query waits for a coordinator.
//!
//! On the path of an ordinary statement, large futures are awaited as `pin!(future).await`: a plain `.await` copies
//! them once more.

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
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::sync::{Notify, watch};
use vt_proto::ids::{CellName, ReplicaSetName};
use vt_proto::wire::session_question::What;
use vt_proto::wire::{SessionAnswer, SessionQuestion};

use crate::archive::Archives;
use crate::elsewhere::{Checker, Elsewhere};

pub use self::backend::hold::HoldLimits;
pub use self::observe::spans::Tracing;
pub use self::observe::statement_log::audit::AuditSettings;
pub use self::pool::PoolLimits;
pub use self::pool::connection::Credentials;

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
use self::pool::connection::Access;
use self::state::variables::Defaults;
use self::topology::Topology;
use self::users::{Directory, User};

/// Clients of one router, unless configured. Each costs a few kilobytes while idle.
pub const CONNECTIONS_MAX_DEFAULT: usize = 10_000;
/// As long as a server waits (its `net_write_timeout`).
pub const CLIENT_WRITE_TIME_MAX_DEFAULT: Duration = Duration::from_secs(60);
/// Longest command of a client, unless configured: the server's default `max_allowed_packet`.
pub const PACKET_LENGTH_MAX_DEFAULT: usize = 64 << 20;
/// All commands under way and all that is kept of them, unless configured.
pub const MEMORY_MAX_DEFAULT: usize = 1 << 30;
/// The rows of one statement on their way between replica sets, unless configured.
pub const SHIPPED_BYTES_MAX_DEFAULT: usize = 48 << 20;
/// Version that clients are told, unless configured.
pub const SERVER_VERSION_DEFAULT: &str = "8.4.0-vitrail";
/// The planner calls itself for each level of a statement, up to its limits on nesting. Only the pages that are used take memory.
const STACK_BYTES: usize = 32 << 20;
/// How often a drain looks whether all sessions have ended, besides being told.
const DRAIN_PERIOD: Duration = Duration::from_millis(50);

/// What a router is made of.
#[derive(Clone)]
pub struct Config {
    pub listen: SocketAddr,
    /// Threads, each with a listener and a pool of its own; at least one.
    pub threads: usize,
    pub server_version: String,
    pub users: Vec<User>,
    /// The account by which the router enters servers.
    pub backend: Credentials,
    pub server_tls: ServerTls,
    /// `None`: no TLS is offered.
    pub tls: Option<Tls>,
    /// Clients without TLS are refused.
    pub is_tls_required: bool,
    pub connections_max: usize,
    pub packet_length_max: usize,
    /// Bytes that the commands of all clients may take while they are under way, with prepared statements.
    pub memory_max: usize,
    /// Bytes that the rows of one statement may take on their way between replica sets.
    pub shipped_bytes_max: usize,
    pub pool: PoolLimits,
    pub hold: HoldLimits,
    /// Where this router is: replicas of the same cell are asked first.
    pub cell: Option<CellName>,
    /// Replicas that lag more do not answer; `None`: no limit.
    pub replica_lag_ms_max: Option<u64>,
    /// Statements that take longer are ended; `None`: no limit.
    pub statement_time_max: Option<Duration>,
    /// Statements that need all shards of a table are refused, unless they say ALLOW_SCATTER.
    pub no_scatter: bool,
    /// CREATE and DROP DATABASE make and delete keyspaces on this replica set.
    pub keyspaces_by_sql: Option<ReplicaSetName>,
    /// Transactions that are open for longer are rolled back between two statements; `None`: no limit.
    pub transaction_time_max: Option<Duration>,
    /// A client that takes nothing of its answer for so long loses its connection, and the server its statement.
    pub client_write_time_max: Duration,
    /// How long a read waits on a replica for what its session wrote, before the primary answers it; zero: it does not.
    pub read_wait: Duration,
    /// Statements that take so long get a line in the log; `None`: none do.
    pub slow_statement: Option<Duration>,
    /// One of so many statements gets a line in the log; `None`: none does.
    pub log_one_of: Option<NonZeroU32>,
    /// `None`: there is no audit log.
    pub audit: Option<AuditSettings>,
    /// The load balancers, whose connections begin with a PROXY header.
    pub proxies: Vec<Network>,
    /// Which statements get a span; `None`: none does.
    pub tracing: Option<Tracing>,
    /// How the sessions of other routers are reached; `None`: there are none.
    pub elsewhere: Option<Elsewhere>,
    /// Where streams get what the servers have purged; `None`: this host has no tablet, and so knows no store.
    pub archives: Option<Arc<dyn Archives>>,
}

impl Config {
    /// A configuration with everything else at its default.
    #[must_use]
    pub fn new(listen: SocketAddr, users: Vec<User>, backend: Credentials) -> Self {
        Self {
            listen,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            server_version: SERVER_VERSION_DEFAULT.to_owned(),
            users,
            backend,
            server_tls: ServerTls::Off,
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

/// A router on its way out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    /// Sessions end as soon as nothing of theirs is open.
    Draining,
    /// Sessions end now.
    Stopped,
}

/// What all threads of a router share.
pub(crate) struct Shared {
    topology: Topology,
    directory: Directory,
    access: Access,
    tls: Option<Tls>,
    is_tls_required: bool,
    server_version: String,
    connections_max: usize,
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
    connections: AtomicUsize,
    processlist: Arc<Processlist>,
    /// Counts DDL in sharded keyspaces. Threads drop what they know of tables when it changes.
    ddl_count: Arc<AtomicU64>,
    elsewhere: Option<Elsewhere>,
    archives: Option<Arc<dyn Archives>>,
    digests: Digests,
    pulses: Pulses,
    recorders: Arc<Recorders>,
    next_session: AtomicU64,
    session_ended: Notify,
}

/// Starts routers.
#[derive(Debug)]
pub struct Router;

impl Router {
    /// Opens the port and serves it in threads of its own. Fails if the port cannot be had.
    pub fn start(
        config: Config,
        topology: Topology,
        registry: &mut Registry,
    ) -> io::Result<RouterHandle> {
        let metrics = Metrics::default();
        metrics.register(registry);
        let listeners = listener::listen(config.listen, config.threads.max(1))?;
        let audit = config
            .audit
            .map(|it| Audit::start(it, metrics.audit_lines_dropped.clone()));
        let shared = Arc::new(Shared {
            topology,
            directory: Directory::new(config.users),
            access: Access {
                credentials: config.backend,
                tls: config.server_tls,
            },
            tls: config.tls,
            is_tls_required: config.is_tls_required,
            server_version: config.server_version,
            connections_max: config.connections_max,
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
            connections: AtomicUsize::new(0),
            processlist: Arc::default(),
            ddl_count: Arc::default(),
            elsewhere: config.elsewhere,
            archives: config.archives,
            digests: Digests::default(),
            pulses: Pulses::default(),
            recorders: Arc::default(),
            next_session: AtomicU64::new(first_session()),
            session_ended: Notify::new(),
        });
        Self::serve(shared, listeners)
    }

    fn serve(
        shared: Arc<Shared>,
        listeners: Vec<std::net::TcpListener>,
    ) -> io::Result<RouterHandle> {
        let (checker, checks) = elsewhere::checking();
        let mut checks = Some(checks);
        let mut handle = RouterHandle {
            local_address: listeners[0].local_addr()?,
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

/// Numbers of sessions begin anywhere, so that those of two routers hardly ever meet: KILL knows them by nothing else.
fn first_session() -> u64 {
    rand::random_range(1..u64::from(u32::MAX))
}

/// A running router. Dropping it stops the router at once.
pub struct RouterHandle {
    local_address: SocketAddr,
    checker: Checker,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl RouterHandle {
    /// Where it listens.
    #[must_use]
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Open connections of clients.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// What it says to questions of other routers.
    pub fn answering(&self) -> impl Fn(&SessionQuestion) -> SessionAnswer + Send + use<> {
        let processlist = Arc::clone(&self.shared.processlist);
        let ddl_count = Arc::clone(&self.shared.ddl_count);
        move |question| {
            if matches!(question.what, Some(What::TablesChanged(_))) {
                ddl_count.fetch_add(1, Ordering::Release);
            }
            observe::other_routers::answer(&processlist, question)
        }
    }

    /// What checks definitions for the leading coordinator.
    #[must_use]
    pub fn checker(&self) -> Checker {
        self.checker.clone()
    }

    /// What tells the leading coordinator about its work.
    #[must_use]
    pub fn watcher(&self) -> observe::activity::Watcher {
        observe::activity::Watcher::new(Arc::clone(&self.shared))
    }

    #[must_use]
    pub fn pulses(&self) -> Pulses {
        self.shared.pulses.clone()
    }

    /// Puts other users in force, for connections that come from now on.
    pub fn set_users(&self, users: Vec<User>) {
        self.shared.directory.replace(users);
    }

    fn enter(&self, phase: Phase) {
        self.shared.phase.send_replace(phase);
        self.shared.processlist.wake_all();
    }

    /// Accepts nobody any more, lets sessions finish their transactions, and stops all that are left
    /// at the deadline.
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
