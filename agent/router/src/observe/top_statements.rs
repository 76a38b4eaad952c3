//! The most expensive statements as Prometheus series. The page of metrics has no login, so a series names a statement
//! only by its id and keyspace.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use vt_proto::inspection::keyspace_of;
use vt_proto::query_rule::StatementId;

use super::digests::{Digests, Figures};
use super::window::Window;
use crate::topology::Topology;

const STATEMENTS_MAX: usize = 100;
/// Statements are ranked by their cost in the last one or two of these, so that a new one appears at once.
const PERIOD: Duration = Duration::from_secs(300);

type Key = (StatementId, String);
type Series = (&'static str, &'static str, MetricType, fn(&Figures) -> f64);

const SERIES: [Series; 5] = [
    (
        "statement_executions",
        "Executions of each of the 100 most expensive statements",
        MetricType::Counter,
        |it| it.count as f64,
    ),
    (
        "statement_errors",
        "Executions of each of the most expensive statements that failed or were refused",
        MetricType::Counter,
        |it| it.errors as f64,
    ),
    (
        "statement_seconds",
        "Time that the finished executions of each of the most expensive statements have taken",
        MetricType::Counter,
        |it| it.total.as_secs_f64(),
    ),
    (
        "statement_held_seconds",
        "Time for which connections were held for each of the most expensive statements, or for transactions that began with it",
        MetricType::Counter,
        |it| it.held.as_secs_f64(),
    ),
    (
        "statement_first_seen_timestamp_seconds",
        "When this router first saw each of the most expensive statements",
        MetricType::Gauge,
        |it| it.first_seen_unix_ms as f64 / 1e3,
    ),
];

#[derive(Debug)]
pub struct TopStatements {
    digests: Arc<Digests>,
    topology: Topology,
    costs: Mutex<Window<BTreeMap<Key, Duration>>>,
}

impl TopStatements {
    #[must_use]
    pub fn new(digests: Arc<Digests>, topology: Topology) -> Self {
        Self {
            digests,
            topology,
            costs: Mutex::new(Window::new(Instant::now())),
        }
    }

    fn top(&self) -> Vec<(Key, Figures)> {
        let (mut sums, snapshot) = (BTreeMap::<Key, Figures>::new(), self.topology.load());
        for (name, figures) in self.digests.of_user(None) {
            // A label is not escaped, so it must not be a name that only a client has chosen.
            let keyspace = snapshot.keyspace(keyspace_of(&name.database));
            let keyspace = keyspace.map(|it| it.name.to_string()).unwrap_or_default();
            if let Some(id) = name.id {
                sums.entry((id, keyspace)).or_default().add(&figures);
            }
        }
        let mut costs = self.costs.lock().unwrap_or_else(PoisonError::into_inner);
        let all = || {
            sums.iter()
                .map(|(key, it)| (key.clone(), it.cost()))
                .collect()
        };
        costs.move_on(Instant::now(), PERIOD, all);
        let mut top = Vec::from_iter(sums);
        top.sort_by_cached_key(|(key, figures)| {
            let before = costs.older.1.get(key).copied().unwrap_or_default();
            Reverse((figures.cost().saturating_sub(before), figures.cost()))
        });
        top.truncate(STATEMENTS_MAX);
        top
    }
}

impl Collector for TopStatements {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let top = self.top();
        for (name, help, kind, value) in SERIES {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for ((id, keyspace), figures) in &top {
                let labels = [
                    ("statement", id.to_string()),
                    ("keyspace", keyspace.clone()),
                ];
                let mut series = family.encode_family(&labels)?;
                match kind {
                    MetricType::Gauge => series.encode_gauge(&value(figures))?,
                    _ => series.encode_counter::<NoLabelSet, f64, f64>(&value(figures), None)?,
                }
            }
        }
        Ok(())
    }
}
