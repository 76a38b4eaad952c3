//! All metrics of the coordinator. Each node has its own registry, so that several can run in one process.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::text::encode,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Metric, Registry},
};
use vt_tls::metrics::TlsMetrics;

mod backups;
mod failover;
mod gauges;
mod topology;

pub use backups::BackupMetrics;
pub use failover::FailoverMetrics;
pub use topology::TopologyMetrics;

pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub struct Metrics {
    registry: Registry,
    pub leader: Gauge,
    pub term: Gauge,
    pub applied_index: Gauge,
    pub commit_index: Gauge,
    pub snapshot_index: Gauge,
    pub tablets: Gauge,
    pub log_entries: Gauge,
    pub proposals: Counter,
    pub commands_refused: Counter,
    pub reads: Counter,
    pub reports: Counter,
    pub raft_sent: Counter,
    pub raft_received: Counter,
    pub raft_lost: Counter,
    pub raft_refused: Counter,
    pub disk: DiskMetrics,
    pub tick_late_seconds: Gauge<f64, AtomicU64>,
    pub stalls: Counter,
    pub failover: FailoverMetrics,
    pub backups: BackupMetrics,
    pub topology: TopologyMetrics,
    /// The number of findings by id and severity. Only the leader exports it.
    pub findings: Family<[(&'static str, &'static str); 2], Gauge>,
    pub tls: TlsMetrics,
}

/// The metrics of the storage thread.
pub struct DiskMetrics {
    pub persist_seconds: Histogram,
    pub batches_per_flush: Histogram,
    pub free_bytes: Gauge,
    pub full: Gauge,
    pub stalled: Gauge,
}

impl Default for DiskMetrics {
    fn default() -> Self {
        Self {
            persist_seconds: Histogram::new(exponential_buckets(0.000_1, 2.0, 16)),
            batches_per_flush: Histogram::new(exponential_buckets(1.0, 2.0, 10)),
            free_bytes: Gauge::default(),
            full: Gauge::default(),
            stalled: Gauge::default(),
        }
    }
}

impl DiskMetrics {
    fn register(&self, registry: &mut Registry) {
        registry.register(
            "persist_seconds",
            "Time to write and flush a batch",
            self.persist_seconds.clone(),
        );
        registry.register(
            "batches_per_flush",
            "Batches that shared one flush",
            self.batches_per_flush.clone(),
        );
        registry.register(
            "disk_free_bytes",
            "Free space for the data directory",
            self.free_bytes.clone(),
        );
        registry.register(
            "disk_full",
            "1 if the disk is almost full and proposals are refused, 2 if writes wait for space",
            self.full.clone(),
        );
        registry.register(
            "disk_stalled",
            "1 while a write to the disk has been pending for more than 1.5 s",
            self.stalled.clone(),
        );
    }
}

fn registered<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl Default for Metrics {
    fn default() -> Self {
        let mut root = Registry::default();
        vt_process::metrics::register(&mut root);
        let registry = root.sub_registry_with_prefix("vt_coordinator");
        let mut counter = |name, help| registered(registry, name, help);
        let proposals = counter("proposals", "Commands proposed to raft by this member");
        let commands_refused = counter(
            "commands_refused",
            "Committed commands that were rejected when applied",
        );
        let reads = counter("reads", "Reads answered");
        let reports = counter("reports", "Reports received from agents");
        let raft_sent = counter("raft_messages_sent", "Raft messages handed to a connection");
        let raft_received = counter("raft_messages_received", "Raft messages received");
        let raft_lost = counter("raft_messages_lost", "Raft messages dropped, queue full");
        let raft_refused = counter("raft_messages_refused", "Raft messages rejected as invalid");
        let stalls = counter(
            "stalls",
            "Ticks of the main loop that were more than 0.3 s late",
        );
        let mut gauge = |name, help| registered(registry, name, help);
        let leader = gauge("leader", "1 if this member is the leader");
        let term = gauge("raft_term", "The raft term");
        let applied_index = gauge("applied_index", "The log index applied last");
        let commit_index = gauge("commit_index", "The log index known to be committed");
        let snapshot_index = gauge("snapshot_index", "The log index of the newest snapshot");
        let tablets = gauge("tablets", "Tablets in the topology");
        let log_entries = gauge("log_entries", "Entries in the log");
        let help = "How late the latest tick of the main loop was";
        let tick_late_seconds = registered(registry, "tick_late_seconds", help);
        let disk = DiskMetrics::default();
        disk.register(registry);
        let failover = FailoverMetrics::default();
        failover.register(registry);
        let backups = BackupMetrics::new(registry);
        let help = "Findings that `vtctl status` shows, by id and severity";
        let findings = registered(registry, "findings", help);
        let tls = TlsMetrics::default();
        tls.register(registry);
        Self {
            topology: TopologyMetrics::new(registry),
            registry: root,
            leader,
            term,
            applied_index,
            commit_index,
            snapshot_index,
            tablets,
            log_entries,
            proposals,
            commands_refused,
            reads,
            reports,
            raft_sent,
            raft_received,
            raft_lost,
            raft_refused,
            disk,
            tick_late_seconds,
            stalls,
            failover,
            backups,
            findings,
            tls,
        }
    }
}

impl Metrics {
    /// Renders all metrics as text for Prometheus.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail. If it did, the metrics page would be empty.
        match encode(&mut text, &self.registry) {
            Ok(()) => text,
            Err(_) => String::new(),
        }
    }
}
