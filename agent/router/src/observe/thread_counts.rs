//! The metrics that every statement changes. Each thread has its own, and a scrape adds them up: on a host with many
//! cores, shared counters would move between the cores' caches all the time.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::Gauge;

/// The upper bounds of the latency histogram, in microseconds: from a cached point read to a slow report.
const LATENCY_BOUNDS_US: [u32; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 500_000, 1_000_000,
    5_000_000, 30_000_000,
];

#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    #[inline]
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters of one thread. The alignment keeps those of two threads in different cache lines.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ThreadCounts {
    /// Indexed by `QueryKind`.
    pub(super) queries: [Count; 6],
    pub plans_reused: Count,
    pub short_path: Count,
    latency_us: Count,
    latencies: [Count; LATENCY_BOUNDS_US.len() + 1],
    /// Indexed by `PoolState`.
    pub(super) pool: [Gauge; 2],
}

impl ThreadCounts {
    #[inline]
    pub fn observe_latency(&self, elapsed: Duration) {
        let micros = elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros());
        let bounds = LATENCY_BOUNDS_US.iter();
        let bucket = bounds.take_while(|it| u64::from(**it) < micros).count();
        self.latency_us.add(micros);
        self.latencies[bucket].add(1);
    }
}

/// The counters of all threads.
#[derive(Debug, Clone, Default)]
pub(super) struct AllThreads(Arc<Mutex<Vec<Arc<ThreadCounts>>>>);

impl AllThreads {
    pub fn join(&self) -> Arc<ThreadCounts> {
        let own = Arc::<ThreadCounts>::default();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push(Arc::clone(&own));
        own
    }

    pub fn sum<T: std::iter::Sum>(&self, of_thread: impl Fn(&ThreadCounts) -> T) -> T {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().map(|it| of_thread(it)).sum()
    }

    /// A metric whose values `encode` computes at each scrape.
    pub fn metric(&self, kind: MetricType, encode: Encode) -> Summed {
        let threads = self.clone();
        Summed {
            threads,
            kind,
            encode,
        }
    }

    pub fn encode_counter(
        &self,
        mut encoder: MetricEncoder<'_>,
        count: impl Fn(&ThreadCounts) -> &Count,
    ) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, u64, u64>(&self.sum(|it| count(it).get()), None)
    }

    pub fn encode_latency(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let bounds = LATENCY_BOUNDS_US.iter().map(|it| f64::from(*it) / 1e6);
        let bounds = bounds.chain([f64::INFINITY]).enumerate();
        let buckets = Vec::from_iter(
            bounds.map(|(index, bound)| (bound, self.sum(|it| it.latencies[index].get()))),
        );
        let seconds = self.sum(|it| it.latency_us.get()) as f64 / 1e6;
        let count = buckets.iter().map(|it| it.1).sum();
        encoder.encode_histogram::<NoLabelSet>(seconds, count, &buckets, None)
    }
}

type Encode = fn(&AllThreads, MetricEncoder<'_>) -> fmt::Result;

#[derive(Debug)]
pub(super) struct Summed {
    threads: AllThreads,
    kind: MetricType,
    encode: Encode,
}

impl EncodeMetric for Summed {
    fn encode(&self, encoder: MetricEncoder<'_>) -> fmt::Result {
        (self.encode)(&self.threads, encoder)
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}
