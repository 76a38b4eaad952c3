//! The router's metrics: one struct, created by the code that starts the router. Clones share the counters.
//!
//! It reads the clock only for its uptime, and never uses a client-chosen value as a label.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::thread_counts::{AllThreads, Count, ThreadCounts};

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

const QUERY_KINDS: [QueryKind; 6] = [
    QueryKind::read,
    QueryKind::write,
    QueryKind::transaction,
    QueryKind::prepare,
    QueryKind::execute,
    QueryKind::local,
];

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
    pub errors: Family<ErrorLabels, Counter>,
    pub reads_of_own_writes: Family<ReadLabels, Counter>,
    pub pool_wait_seconds: Counter<f64, AtomicU64>,
    pub held: Gauge,
    pub held_seconds: Counter<f64, AtomicU64>,
    pub plans_made: Counter,
    atomic_commits: Family<CommitLabels, Counter>,
    pub deadlocks: Counter,
    pub snapshot_checks: Counter,
    pub snapshot_retries: Counter,
    pub snapshot_excuses: Counter,
    pub snapshot_gates: Counter,
    pub snapshot_failures: Counter,
    pub torn_commits: Counter,
    pub audit_lines_dropped: Counter,
    /// The errors that the cluster has caused, by the current database of the session. For the console, not for Prometheus.
    failures: Arc<Mutex<BTreeMap<String, u64>>>,
    started: Instant,
    /// The counters of the thread that this clone is for; see [`Metrics::for_thread`].
    pub own: Arc<ThreadCounts>,
    threads: AllThreads,
}

impl Default for Metrics {
    fn default() -> Self {
        let threads = AllThreads::default();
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
            errors,
            reads_of_own_writes: Family::default(),
            pool_wait_seconds: Counter::default(),
            held: Gauge::default(),
            held_seconds: Counter::default(),
            plans_made: Counter::default(),
            atomic_commits,
            deadlocks: Counter::default(),
            snapshot_checks: Counter::default(),
            snapshot_retries: Counter::default(),
            snapshot_excuses: Counter::default(),
            snapshot_gates: Counter::default(),
            snapshot_failures: Counter::default(),
            torn_commits: Counter::default(),
            audit_lines_dropped: Counter::default(),
            failures: Arc::default(),
            started: Instant::now(),
            own: threads.join(),
            threads,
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
        self.register_sums(registry);
        self.register_transactions(registry);
        registry.register(
            "audit_lines_dropped",
            "Lines of the SQL audit log that were dropped because its queue was full",
            self.audit_lines_dropped.clone(),
        );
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
    }

    /// Adds the metrics that each thread counts by itself.
    fn register_sums(&self, registry: &mut Registry) {
        let counter = |encode| self.threads.metric(MetricType::Counter, encode);
        let by_kind = counter(|threads, mut encoder| {
            QUERY_KINDS.into_iter().try_for_each(|kind| {
                let labels = QueryLabels { kind };
                threads.encode_counter(encoder.encode_family(&labels)?, |it| {
                    &it.queries[kind as usize]
                })
            })
        });
        registry.register("queries", "Statements by kind", by_kind);
        registry.register(
            "plans_reused",
            "Statements in sharded keyspaces that used a cached plan",
            counter(|threads, encoder| threads.encode_counter(encoder, |it| &it.plans_reused)),
        );
        registry.register(
            "short_path_queries",
            "Statements that the short path served from start to end",
            counter(|threads, encoder| threads.encode_counter(encoder, |it| &it.short_path)),
        );
        let by_state = self
            .threads
            .metric(MetricType::Gauge, |threads, mut encoder| {
                [PoolState::open, PoolState::idle]
                    .into_iter()
                    .try_for_each(|state| {
                        let count = threads.sum(|it| it.pool[state as usize].get());
                        encoder
                            .encode_family(&PoolLabels { state })?
                            .encode_gauge(&count)
                    })
            });
        registry.register(
            "pool_connections",
            "Connections to servers by state",
            by_state,
        );
        registry.register_with_unit(
            "query_latency",
            "Time from a statement's arrival to the end of its answer",
            Unit::Seconds,
            self.threads
                .metric(MetricType::Histogram, AllThreads::encode_latency),
        );
    }

    /// A clone for one more thread, with counters of its own for what every statement changes.
    #[must_use]
    pub fn for_thread(&self) -> Self {
        Self {
            own: self.threads.join(),
            ..self.clone()
        }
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
        for (name, help, counter) in [
            (
                "snapshot_checks",
                "Times that a read checked its snapshots of several replica sets",
                &self.snapshot_checks,
            ),
            (
                "snapshot_retries",
                "Times that such snapshots were opened again, because they had different commits",
                &self.snapshot_retries,
            ),
            (
                "snapshot_excuses",
                "Times that such snapshots differed only in commits that did not concern the read",
                &self.snapshot_excuses,
            ),
            (
                "snapshot_gates",
                "Times that a read stopped atomic commits to open its snapshots",
                &self.snapshot_gates,
            ),
            (
                "snapshot_failures",
                "Checks of snapshots that ended in an error, or in the repetition of a statement",
                &self.snapshot_failures,
            ),
            (
                "torn_commits",
                "Times that two replica sets were found not to have the same atomic commits for good",
                &self.torn_commits,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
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
        let questions: u64 = self
            .threads
            .sum(|it| it.queries.iter().map(Count::get).sum::<u64>());
        format!(
            "Uptime: {uptime}  Threads: {}  Questions: {questions}  Held statements: {}  Queries per second avg: {:.3}",
            self.client_connections.get(),
            self.held.get(),
            questions as f64 / uptime.max(1) as f64
        )
    }

    pub fn count_query(&self, kind: QueryKind) {
        self.own.queries[kind as usize].add(1);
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
        self.own.pool[state as usize].clone()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_scrape_adds_up_the_counters_of_all_threads() {
        let (metrics, mut registry) = (Metrics::default(), Registry::default());
        metrics.register(&mut registry);
        for micros in [250, 251, 40_000_000] {
            let thread = metrics.for_thread();
            thread.count_query(QueryKind::write);
            thread.pool_gauge(PoolState::idle).inc();
            thread.own.observe_latency(Duration::from_micros(micros));
        }
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            r#"queries_total{kind="read"} 0"#,
            r#"queries_total{kind="write"} 3"#,
            r#"pool_connections{state="idle"} 3"#,
            r#"query_latency_seconds_bucket{le="0.0001"} 0"#,
            r#"query_latency_seconds_bucket{le="0.00025"} 1"#,
            r#"query_latency_seconds_bucket{le="30.0"} 2"#,
            r#"query_latency_seconds_bucket{le="+Inf"} 3"#,
            "query_latency_seconds_sum 40.000501",
        ] {
            assert!(
                text.lines().any(|it| it == line),
                "{line} is not in:\n{text}"
            );
        }
    }
}
