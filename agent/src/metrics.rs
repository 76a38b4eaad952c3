//! Defines the agent's metrics. The router registers its own in the same registry.

use std::{fmt, sync::Arc};

use arc_swap::ArcSwapOption;
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, text::encode},
    metrics::{MetricType, counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use vt_agent_core::Action;
use vt_proto::report::{DiskState, MysqldState, Report, ThreadState, WriteCause};

/// The Content-Type header of the metrics page.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The metric labels of a supervisor action: its name and its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ActionLabels {
    action: String,
    outcome: String,
}

/// A gauge that is omitted while its value is unknown, because 0 could trigger an alert or hide one.
#[derive(Clone, Debug, Default)]
struct KnownGauge(Arc<ArcSwapOption<i64>>);

impl KnownGauge {
    fn set(&self, value: Option<u64>) {
        self.0.store(value.map(number).map(Arc::new));
    }
}

impl EncodeMetric for KnownGauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self.0.load().as_deref() {
            Some(value) => encoder.encode_gauge(value),
            None => Ok(()),
        }
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

/// A gauge that is set in milliseconds and exported in seconds.
#[derive(Debug)]
struct InSeconds(KnownGauge);

impl EncodeMetric for InSeconds {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self.0.0.load().as_deref() {
            Some(ms) => encoder.encode_gauge(&(*ms as f64 / 1_000.0)),
            None => Ok(()),
        }
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

fn number(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Metrics of the supervisor's observations and actions.
#[derive(Clone, Default)]
pub struct SupervisorMetrics {
    actions: Family<ActionLabels, Counter>,
    mysqld_up: Gauge,
    serving: Gauge,
    following: Gauge,
    epoch: Gauge,
    generation: Gauge,
    incarnation: Gauge,
    super_read_only: Gauge,
    blocked: Gauge,
    replica_io_running: Gauge,
    replica_sql_running: Gauge,
    replica_lag_ms: KnownGauge,
    disk_free_bytes: KnownGauge,
    disk_bad: Gauge,
    disk_write_age_ms: KnownGauge,
    row_write_age_ms: KnownGauge,
    row_write_failing_ms: KnownGauge,
    row_write_waits_for_acks: Gauge,
    replica_heartbeat_age_ms: KnownGauge,
    semi_sync_wait_sessions: Gauge,
    lost_transactions: Gauge,
}

impl SupervisorMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("vt_agent");
        registry.register(
            "actions",
            "Actions run by the supervisor, by name and outcome",
            self.actions.clone(),
        );
        for (name, help, gauge) in [
            ("mysqld_up", "1 if mysqld answers", &self.mysqld_up),
            (
                "serving",
                "1 if this tablet is the primary and accepts writes",
                &self.serving,
            ),
            ("epoch", "Highest epoch promised", &self.epoch),
            ("generation", "Desired state generation", &self.generation),
            (
                "mysqld_incarnation",
                "Number of times that mysqld was started",
                &self.incarnation,
            ),
            (
                "super_read_only",
                "1 if super_read_only is on",
                &self.super_read_only,
            ),
            (
                "blocked",
                "1 if the agent is blocked from reaching its desired state",
                &self.blocked,
            ),
            (
                "replica_io_running",
                "1 if the replication IO thread is connected",
                &self.replica_io_running,
            ),
            (
                "replica_sql_running",
                "1 if the replication SQL thread is running",
                &self.replica_sql_running,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        self.register_optional(registry);
        self.register_probes(registry);
    }

    /// Gauges that are left out while their value is unknown.
    fn register_optional(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            ("replica_lag_ms", "Replication lag", &self.replica_lag_ms),
            (
                "disk_free_bytes",
                "Free space on the disk of the data directory",
                &self.disk_free_bytes,
            ),
            (
                "disk_write_age_ms",
                "Time since the last successful test write to mysqld's disk",
                &self.disk_write_age_ms,
            ),
            (
                "replica_heartbeat_age_ms",
                "Time since anything was received from the replication source",
                &self.replica_heartbeat_age_ms,
            ),
            (
                "row_write_age_ms",
                "Time since the last heartbeat write committed, on an open primary",
                &self.row_write_age_ms,
            ),
            (
                "row_write_failing_ms",
                "Time without a committed heartbeat write on an open primary, once it counts as failing",
                &self.row_write_failing_ms,
            ),
        ] {
            registry.register(name, help, gauge.clone());
            if let Some(name) = name.strip_suffix("_ms") {
                registry.register(format!("{name}_seconds"), help, InSeconds(gauge.clone()));
            }
        }
    }

    fn register_probes(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            (
                "disk_bad",
                "1 if mysqld's disk is stalled, 2 if full, 3 if writes to it fail",
                &self.disk_bad,
            ),
            (
                "row_write_waits_for_acks",
                "1 if the heartbeat write is waiting for semi-sync acknowledgements",
                &self.row_write_waits_for_acks,
            ),
            (
                "semi_sync_wait_sessions",
                "Sessions whose commit is waiting for a semi-sync acknowledgement",
                &self.semi_sync_wait_sessions,
            ),
            (
                "following",
                "1 while this tablet replicates from a server outside the cluster, so its replica set has no primary",
                &self.following,
            ),
            (
                "lost_transactions",
                "Unacknowledged transactions that were removed from the binary log and saved on this host",
                &self.lost_transactions,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
    }

    /// Updates the gauges from a report and from the number of commits that wait for acknowledgements.
    pub fn observe(&self, report: &Report, wait_sessions: u32) {
        let flag = i64::from;
        self.mysqld_up
            .set(flag(report.mysqld == MysqldState::Running));
        self.serving.set(flag(report.serving.is_some()));
        self.following.set(flag(report.followed.is_some()));
        self.epoch.set(number(report.promised.0));
        self.generation.set(number(report.generation.0));
        self.incarnation.set(number(report.incarnation.0));
        self.super_read_only
            .set(flag(report.super_read_only.unwrap_or(false)));
        self.blocked.set(flag(report.blocked.is_some()));
        let replication = report.replication.as_ref();
        self.replica_io_running.set(flag(
            replication.is_some_and(|channel| channel.io == ThreadState::On),
        ));
        self.replica_sql_running.set(flag(
            replication.is_some_and(|channel| channel.sql == ThreadState::On),
        ));
        // A server without a replication source has no lag.
        self.replica_lag_ms
            .set(replication.map_or(Some(0), |channel| channel.lag_ms));
        self.replica_heartbeat_age_ms
            .set(replication.map_or(Some(0), |channel| channel.heartbeat_age_ms));
        self.semi_sync_wait_sessions.set(i64::from(wait_sessions));
        let lost = report.lost.iter();
        self.lost_transactions
            .set(number(lost.map(|lost| lost.transactions).sum()));
        self.disk_free_bytes.set(report.disk_free_bytes);
        self.observe_probes(report);
    }

    fn observe_probes(&self, report: &Report) {
        let age = |age_ms: Option<u64>| age_ms.or(Some(0));
        let disk = report.disk_probe.as_ref();
        self.disk_bad.set(match disk.map(|probe| probe.state) {
            None | Some(DiskState::Good) => 0,
            Some(DiskState::Stalled) => 1,
            Some(DiskState::Full) => 2,
            Some(DiskState::Failed) => 3,
        });
        self.disk_write_age_ms
            .set(disk.and_then(|probe| probe.success_age_ms));
        let row = report.write_probe.as_ref();
        self.row_write_age_ms
            .set(age(row.and_then(|probe| probe.success_age_ms)));
        let failure = row.and_then(|probe| probe.failure.as_ref());
        self.row_write_failing_ms
            .set(age(failure.map(|failure| failure.since_ms)));
        self.row_write_waits_for_acks.set(i64::from(
            failure.is_some_and(|failure| failure.cause == WriteCause::Acknowledgements),
        ));
    }

    /// Counts a supervisor action by its name, and by whether it succeeded (`well`).
    pub fn acted(&self, action: &Action, well: bool) {
        let labels = ActionLabels {
            action: action.name().to_owned(),
            outcome: if well { "done" } else { "failed" }.to_owned(),
        };
        self.actions.get_or_create(&labels).inc();
    }
}

/// Encodes all metrics of a registry in the Prometheus text format.
pub fn text(registry: &Registry) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail, so the result is ignored.
    let _ = encode(&mut text, registry);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gauge_with_an_unknown_value_is_omitted() {
        let mut registry = Registry::default();
        let metrics = SupervisorMetrics::default();
        metrics.register(&mut registry);
        let shown = || {
            let text = text(&registry);
            let mut lines = text.lines().map(ToOwned::to_owned);
            lines.find(|line| line.starts_with("vt_agent_disk_free_bytes"))
        };
        assert_eq!(shown(), None);
        metrics.disk_free_bytes.set(Some(7));
        assert_eq!(shown().as_deref(), Some("vt_agent_disk_free_bytes 7"));
        metrics.disk_free_bytes.set(None);
        assert_eq!(shown(), None);
    }
}
