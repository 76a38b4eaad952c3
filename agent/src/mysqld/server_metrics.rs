//! Exports mysqld's status variables as metrics on each scrape, so that no separate exporter needs an account.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use prometheus_client::{
    collector::Collector,
    encoding::DescriptorEncoder,
    metrics::MetricType::{self, Counter, Gauge},
    registry::Registry,
};
use tokio::{sync::Mutex, task::spawn_blocking, time::timeout};

use super::{
    Layout,
    admin_conn::{AdminConn, AdminError},
    prepared,
};
use crate::config::Secret;

/// How long mysqld's metrics are cached. Anybody may scrape them, so this limits the queries to mysqld.
const FRESH: Duration = Duration::from_secs(1);
/// The timeout for reading mysqld's metrics, so that a hanging mysqld does not hold up the agent's own metrics.
const LIMIT: Duration = Duration::from_secs(1);

const PREPARED: &str = "Prepared";
const PREPARED_AGE: &str = "Prepared_age";
const DISK_SIZE: &str = "Disk_size";

/// Maps variables of SHOW GLOBAL STATUS or VARIABLES to their metrics.
#[rustfmt::skip]
const FIGURES: &[(&str, MetricType, &str, &str)] = &[
    ("Uptime", Gauge, "uptime_seconds", "Time since mysqld started"),
    ("Questions", Counter, "questions", "Statements that clients have sent, including those of the agent"),
    ("Slow_queries", Counter, "slow_queries", "Statements that took longer than long_query_time"),
    ("Com_select", Counter, "selects", "SELECT statements"),
    ("Com_insert", Counter, "inserts", "INSERT statements"),
    ("Com_update", Counter, "updates", "UPDATE statements"),
    ("Com_delete", Counter, "deletes", "DELETE statements"),
    ("Select_scan", Counter, "table_scans", "Statements that read their first table whole"),
    ("Threads_connected", Gauge, "threads_connected", "Open connections"),
    ("Threads_running", Gauge, "threads_running", "Threads that are not sleeping"),
    ("Max_connections", Gauge, "max_connections", "The limit of open connections"),
    ("Aborted_connects", Counter, "aborted_connects", "Failed attempts to connect"),
    ("Bytes_received", Counter, "received_bytes", "Bytes received from clients"),
    ("Bytes_sent", Counter, "sent_bytes", "Bytes sent to clients and replicas"),
    ("Created_tmp_tables", Counter, "temporary_tables", "Internal temporary tables"),
    ("Created_tmp_disk_tables", Counter, "temporary_disk_tables", "Internal temporary tables that went to disk"),
    ("Table_open_cache_misses", Counter, "table_open_cache_misses", "Tables that were not in the table cache"),
    ("Innodb_buffer_pool_size", Gauge, "buffer_pool_size_bytes", "Size of the InnoDB buffer pool"),
    ("Innodb_buffer_pool_bytes_data", Gauge, "buffer_pool_data_bytes", "Data in the buffer pool"),
    ("Innodb_buffer_pool_bytes_dirty", Gauge, "buffer_pool_dirty_bytes", "Changed data in the buffer pool that is not written yet"),
    ("Innodb_buffer_pool_read_requests", Counter, "buffer_pool_read_requests", "Pages that were asked of the buffer pool"),
    ("Innodb_buffer_pool_reads", Counter, "buffer_pool_misses", "Pages that had to be read from disk"),
    ("Innodb_rows_read", Counter, "rows_read", "Rows read from InnoDB tables"),
    ("Innodb_rows_inserted", Counter, "rows_inserted", "Rows inserted into InnoDB tables"),
    ("Innodb_rows_updated", Counter, "rows_updated", "Rows updated in InnoDB tables"),
    ("Innodb_rows_deleted", Counter, "rows_deleted", "Rows deleted from InnoDB tables"),
    ("Innodb_row_lock_current_waits", Gauge, "row_lock_current_waits", "Statements that are waiting for a row lock"),
    ("Innodb_row_lock_waits", Counter, "row_lock_waits", "Waits for a row lock"),
    ("Innodb_os_log_written", Counter, "redo_written_bytes", "Bytes written to the redo log"),
    ("Innodb_log_waits", Counter, "redo_waits", "Waits for room in the redo log buffer"),
    ("Innodb_data_fsyncs", Counter, "fsyncs", "Calls of fsync by InnoDB"),
    (PREPARED, Gauge, "prepared_transactions", "XA transactions that are prepared, and hold their locks"),
    (PREPARED_AGE, Gauge, "prepared_transaction_age_seconds", "Time since a scrape first saw the oldest prepared transaction"),
    (DISK_SIZE, Gauge, "disk_size_bytes", "Size of the disk of the data directory"),
];

/// The values of mysqld's variables, by lower-case name.
type Values = BTreeMap<String, f64>;

#[derive(Default)]
struct Memory {
    asked: Option<Instant>,
    /// When each prepared transaction was first seen.
    prepared: BTreeMap<String, Instant>,
}

pub struct ServerMetrics {
    layout: Layout,
    password: Secret,
    memory: Mutex<Memory>,
    /// Held while the disk size is read, so that a hanging disk blocks only one thread.
    disk: Arc<Mutex<()>>,
    shown: MetricsCollector,
}

#[derive(Clone, Debug, Default)]
struct MetricsCollector(Arc<ArcSwap<Values>>);

impl Collector for MetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let values = self.0.load();
        FIGURES.iter().try_for_each(|(variable, kind, name, help)| {
            let value = values.get(&variable.to_lowercase()).copied();
            vt_process::metrics::encode_value(&mut encoder, (name, help), *kind, value)
        })
    }
}

impl ServerMetrics {
    pub fn new(layout: Layout, password: Secret, registry: &mut Registry) -> Self {
        let shown = MetricsCollector::default();
        let registry = registry.sub_registry_with_prefix("vt_mysqld");
        registry.register_collector(Box::new(shown.clone()));
        Self {
            layout,
            password,
            memory: Mutex::default(),
            disk: Arc::default(),
            shown,
        }
    }

    /// Reads the values before a scrape. The metrics are omitted while mysqld does not answer.
    pub async fn refresh(&self) {
        let mut memory = self.memory.lock().await;
        if memory.asked.is_some_and(|it| it.elapsed() < FRESH) {
            return;
        }
        let (read, size) = tokio::join!(
            timeout(LIMIT, self.read(&mut memory)),
            timeout(LIMIT, self.disk_size())
        );
        let mut values = read.ok().and_then(Result::ok).unwrap_or_default();
        values.extend(size.ok().flatten().map(|it| (DISK_SIZE.to_lowercase(), it)));
        self.shown.0.store(Arc::new(values));
        memory.asked = Some(Instant::now());
    }

    async fn read(&self, memory: &mut Memory) -> Result<Values, AdminError> {
        let mut conn = AdminConn::connect(&self.layout.socket(), self.password.expose()).await?;
        let names = Vec::from_iter(FIGURES.iter().map(|it| format!("'{}'", it.0))).join(", ");
        let mut values = Values::new();
        for what in ["STATUS", "VARIABLES"] {
            let query = format!("SHOW GLOBAL {what} WHERE variable_name IN ({names})");
            for (name, value) in conn.rows::<(String, String)>(&query).await? {
                values.extend(value.parse().ok().map(|it| (name.to_lowercase(), it)));
            }
        }
        let (found, now) = (prepared::recover(&mut conn).await?, Instant::now());
        let since = |name: String| {
            let since = memory.prepared.get(&name).copied().unwrap_or(now);
            (name, since)
        };
        memory.prepared = found.iter().map(ToString::to_string).map(since).collect();
        let oldest = memory.prepared.values().min().copied().unwrap_or(now);
        values.insert(PREPARED.to_lowercase(), found.len() as f64);
        values.insert(PREPARED_AGE.to_lowercase(), (now - oldest).as_secs_f64());
        Ok(values)
    }

    async fn disk_size(&self) -> Option<f64> {
        let turn = Arc::clone(&self.disk).try_lock_owned().ok()?;
        let directory = self.layout.mysql_dir.clone();
        let asking = spawn_blocking(move || {
            let _turn = turn;
            nix::sys::statvfs::statvfs(&directory)
        });
        let found = asking.await.ok()?.ok()?;
        Some(found.blocks() as f64 * found.fragment_size() as f64)
    }
}
