//! The router's metrics: one struct, created by the code that starts the router. Clones share the counters.
//!
//! It reads the clock only for its uptime, and never uses a client-chosen value as a label.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

/// Bounds of the latency histogram, in seconds: from a cached point read to a slow report.
const LATENCY_BUCKETS: [f64; 14] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0,
];

/// The most keyspaces whose failures are counted separately.
const KEYSPACES_MAX: usize = 1_000;

/// The kinds of statement that the metrics distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "the names are label values")]
pub enum QueryKind {
    read,
    write,
    transaction,
    prepare,
    execute,
    local,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct QueryLabels {
    pub kind: QueryKind,
}

/// The cause of an error, as a metric label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "the names are label values")]
pub enum ErrorClass {
    /// An error from the server, passed on to the client.
    server,
    /// Wrong password, unknown user or database, malformed packet, refused statement.
    client,
    /// The cluster's fault: no primary, no connection or no capacity.
    unavailable,
    /// The outcome of a statement or the transaction was lost.
    lost,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ErrorLabels {
    pub class: ErrorClass,
}

/// The outcome of a replica read by a session that had written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "the names are label values")]
pub enum ReadOutcome {
    /// The replica was checked and had the session's writes.
    awaited,
    /// The replica did not catch up in time, so the primary answered.
    behind,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReadLabels {
    pub outcome: ReadOutcome,
}

/// The outcome of a two-phase commit, as its router saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "the names are label values")]
pub enum CommitOutcome {
    committed,
    rolled_back,
    unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct CommitLabels {
    pub outcome: CommitOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "the names are label values")]
pub enum PoolState {
    open,
    idle,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PoolLabels {
    pub state: PoolState,
}

/// All counters of the router.
#[derive(Debug, Clone)]
pub struct Metrics {
    pub client_connections: Gauge,
    pub client_connections_accepted: Counter,
    pub queries: Family<QueryLabels, Counter>,
    pub errors: Family<ErrorLabels, Counter>,
    pub reads_of_own_writes: Family<ReadLabels, Counter>,
    pub pool: Family<PoolLabels, Gauge>,
    pub pool_wait_seconds: Counter<f64, AtomicU64>,
    pub held: Gauge,
    pub held_seconds: Counter<f64, AtomicU64>,
    pub latency: Histogram,
    pub plans_made: Counter,
    pub plans_reused: Counter,
    atomic_commits: Family<CommitLabels, Counter>,
    pub deadlocks: Counter,
    pub audit_lines_dropped: Counter,
    /// The errors that the cluster has caused, by the current database of the session. For the console, not for Prometheus.
    failures: Arc<Mutex<BTreeMap<String, u64>>>,
    started: Instant,
    /// One counter for each kind, looked up once: the hot path takes no lock.
    by_kind: [Counter; 6],
}

impl Default for Metrics {
    fn default() -> Self {
        let queries = Family::<QueryLabels, Counter>::default();
        let kinds = [
            QueryKind::read,
            QueryKind::write,
            QueryKind::transaction,
            QueryKind::prepare,
            QueryKind::execute,
            QueryKind::local,
        ];
        let by_kind = kinds.map(|kind| queries.get_or_create(&QueryLabels { kind }).clone());
        // Create all series up front: Prometheus sees no increase in a series that starts with its first event.
        let errors = Family::<ErrorLabels, Counter>::default();
        for class in [
            ErrorClass::server,
            ErrorClass::client,
            ErrorClass::unavailable,
            ErrorClass::lost,
        ] {
            drop(errors.get_or_create(&ErrorLabels { class }));
        }
        let atomic_commits = Family::<CommitLabels, Counter>::default();
        for outcome in [
            CommitOutcome::committed,
            CommitOutcome::rolled_back,
            CommitOutcome::unknown,
        ] {
            drop(atomic_commits.get_or_create(&CommitLabels { outcome }));
        }
        Self {
            client_connections: Gauge::default(),
            client_connections_accepted: Counter::default(),
            queries,
            errors,
            reads_of_own_writes: Family::default(),
            pool: Family::default(),
            pool_wait_seconds: Counter::default(),
            held: Gauge::default(),
            held_seconds: Counter::default(),
            latency: Histogram::new(LATENCY_BUCKETS),
            plans_made: Counter::default(),
            plans_reused: Counter::default(),
            atomic_commits,
            deadlocks: Counter::default(),
            audit_lines_dropped: Counter::default(),
            failures: Arc::default(),
            started: Instant::now(),
            by_kind,
        }
    }
}

impl Metrics {
    /// Adds all metrics to `registry`. The caller sets the prefix (`vitrail_router`).
    pub fn register(&self, registry: &mut Registry) {
        let client = self.client_connections.clone();
        registry.register("client_connections", "Open client connections", client);
        registry.register(
            "client_connections_accepted",
            "Accepted client connections",
            self.client_connections_accepted.clone(),
        );
        registry.register(
            "plans_made",
            "Statements in sharded keyspaces that were parsed and planned",
            self.plans_made.clone(),
        );
        registry.register(
            "plans_reused",
            "Statements in sharded keyspaces that used a cached plan",
            self.plans_reused.clone(),
        );
        self.register_transactions(registry);
        registry.register(
            "audit_lines_dropped",
            "Lines of the SQL audit log that were dropped because its queue was full",
            self.audit_lines_dropped.clone(),
        );
        registry.register("queries", "Statements by kind", self.queries.clone());
        registry.register(
            "errors",
            "Errors sent to applications by class",
            self.errors.clone(),
        );
        registry.register(
            "reads_of_own_writes",
            "Reads that waited for a replica to catch up with their session's writes, by outcome",
            self.reads_of_own_writes.clone(),
        );
        registry.register(
            "pool_connections",
            "Connections to servers by state",
            self.pool.clone(),
        );
        registry.register_with_unit(
            "pool_wait",
            "Time that statements waited for a free connection to a server",
            Unit::Seconds,
            self.pool_wait_seconds.clone(),
        );
        registry.register(
            "held_statements",
            "Statements that are waiting for a primary",
            self.held.clone(),
        );
        registry.register_with_unit(
            "held",
            "Time that statements waited for a primary",
            Unit::Seconds,
            self.held_seconds.clone(),
        );
        registry.register_with_unit(
            "query_latency",
            "Time from a statement's arrival to the end of its answer",
            Unit::Seconds,
            self.latency.clone(),
        );
    }

    fn register_transactions(&self, registry: &mut Registry) {
        registry.register(
            "atomic_commits",
            "Two-phase commits across replica sets, by outcome",
            self.atomic_commits.clone(),
        );
        registry.register(
            "deadlocks",
            "Transactions that were rolled back to end a deadlock that no single server sees",
            self.deadlocks.clone(),
        );
    }

    pub fn count_commit(&self, outcome: CommitOutcome) {
        self.atomic_commits
            .get_or_create(&CommitLabels { outcome })
            .inc();
    }

    /// The response to COM_STATISTICS, in MySQL's format as far as it applies to a router.
    #[must_use]
    pub fn summary(&self) -> String {
        let uptime = self.started.elapsed().as_secs();
        let questions: u64 = self.by_kind.iter().map(Counter::get).sum();
        format!(
            "Uptime: {uptime}  Threads: {}  Questions: {questions}  Held statements: {}  Queries per second avg: {:.3}",
            self.client_connections.get(),
            self.held.get(),
            questions as f64 / uptime.max(1) as f64
        )
    }

    pub fn count_query(&self, kind: QueryKind) {
        self.by_kind[kind as usize].inc();
    }

    pub fn count_error(&self, class: ErrorClass) {
        self.errors.get_or_create(&ErrorLabels { class }).inc();
    }

    pub fn count_failure(&self, keyspace: &str) {
        let mut failures = self.failures();
        let is_apart = failures.len() < KEYSPACES_MAX || failures.contains_key(keyspace);
        let name = if is_apart { keyspace } else { "" };
        *failures.entry(name.to_owned()).or_default() += 1;
    }

    pub fn failures(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count_read(&self, outcome: ReadOutcome) {
        let labels = ReadLabels { outcome };
        self.reads_of_own_writes.get_or_create(&labels).inc();
    }

    #[must_use]
    pub fn pool_gauge(&self, state: PoolState) -> Gauge {
        self.pool.get_or_create(&PoolLabels { state }).clone()
    }
}
