//! The leader's findings, recomputed every second, each with the time when it first appeared. Also holds the latest
//! host facts and load figures.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use vt_coordinator_core::{
    Core, Mirror,
    consensus::member::NodeStatus,
    findings::{ClusterView, Finding, Hosts, TableProblems, findings, table_findings},
    log::command::RecordKey,
};
use vt_proto::audit::FindingId;
use vt_tls::live::Live;

use crate::{
    metrics::Metrics,
    node::{Handle, ReadError},
    stores::Stores,
};

pub mod history;
pub mod overloads;
pub mod targets;

use history::History;
use overloads::Overloads;
use targets::Targets;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// In a large cluster the pause is this many times the time of the last look.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(5);
const TURN_TIME_MAX: Duration = Duration::from_secs(5);

/// The findings at one moment, with the time at which each first appeared.
#[derive(Default)]
pub struct CurrentFindings {
    pub findings: Vec<Finding>,
    since_ms: BTreeMap<(FindingId, RecordKey), u64>,
    at_ms: u64,
    /// The last time at which this member knew a leader.
    had_leader_at_ms: Option<u64>,
}

impl CurrentFindings {
    /// The next set of findings. Those that persist keep their start time.
    #[must_use]
    pub fn followed_by(&self, findings: Vec<Finding>, status: &NodeStatus) -> Self {
        let at_ms = status.now.monotonic_ms;
        let since = |it: &Finding| {
            let key = (it.id, it.subject.clone());
            let since_ms = self.since_ms.get(&key).copied().unwrap_or(at_ms);
            (key, since_ms)
        };
        Self {
            since_ms: findings.iter().map(since).collect(),
            findings,
            at_ms,
            had_leader_at_ms: status.leader_id.map(|_| at_ms).or(self.had_leader_at_ms),
        }
    }

    /// A copy with `reword` applied to each finding.
    #[must_use]
    pub fn reworded(&self, reword: impl Fn(&Finding) -> Finding) -> Self {
        Self {
            findings: self.findings.iter().map(reword).collect(),
            since_ms: self.since_ms.clone(),
            ..*self
        }
    }

    /// The time since this member last knew a leader. None if it has known none since it started.
    pub fn without_leader_ms(&self) -> Option<u64> {
        Some(self.at_ms.saturating_sub(self.had_leader_at_ms?))
    }

    pub fn age_ms(&self, finding: &Finding) -> u64 {
        let since_ms = self.since_ms.get(&(finding.id, finding.subject.clone()));
        since_ms.map_or(0, |since_ms| self.at_ms.saturating_sub(*since_ms))
    }
}

pub struct Monitor {
    pub stores: Arc<Stores>,
    /// This member's certificate and CAs. None without TLS.
    pub tls: Option<Live>,
    pub overloads: Arc<Overloads>,
    last: Mutex<Arc<CurrentFindings>>,
    hosts: Mutex<Hosts>,
    table_problems: Mutex<TableProblems>,
    history: Mutex<History>,
    targets: Mutex<Targets>,
    mirror: Arc<tokio::sync::Mutex<Mirror>>,
}

impl Monitor {
    pub fn new(stores: Arc<Stores>, tls: Option<Live>) -> Self {
        Self {
            stores,
            tls,
            overloads: Arc::default(),
            last: Mutex::default(),
            hosts: Mutex::default(),
            table_problems: Mutex::default(),
            history: Mutex::default(),
            targets: Mutex::default(),
            mirror: Arc::default(),
        }
    }

    pub fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn table_problems(&self) -> MutexGuard<'_, TableProblems> {
        self.table_problems
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn targets(&self) -> MutexGuard<'_, Targets> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Like [`Handle::read`], for work that grows with the cluster: it runs on a copy, and on another thread.
    pub async fn read_aside<T: Send + 'static>(
        &self,
        node: &Handle,
        linearizable: bool,
        look: impl FnOnce(&Core, &NodeStatus) -> T + Send + 'static,
    ) -> Result<T, ReadError> {
        let turn = tokio::time::timeout(TURN_TIME_MAX, self.mirror.clone().lock_owned());
        let mut mirror = turn.await.map_err(|_| ReadError::TimedOut)?;
        let copying = node.read(linearizable, move |core, status| {
            mirror.follow(core);
            (mirror, status.clone())
        });
        let (mut mirror, status) = copying.await?;
        let looking = tokio::task::spawn_blocking(move || look(mirror.core(), &status));
        looking.await.map_err(|_| ReadError::Stopped)
    }

    /// Computes the findings now. A follower gets no reports from agents, so it has none.
    pub fn look(&self, sight: ClusterView<'_>) -> Arc<CurrentFindings> {
        let remaining_ms = |tls: &Live| {
            u64::try_from(tls.current().remaining_s())
                .unwrap_or(0)
                .saturating_mul(1_000)
        };
        let mut all = Vec::new();
        if sight.status.is_leader {
            all = findings(
                sight,
                &|set| self.stores.scan(set),
                self.tls.as_ref().map(remaining_ms),
                &self.hosts(),
            );
            all.extend(table_findings(sight.core.state(), &self.table_problems()));
            all.extend(self.overloads.findings());
            all.sort();
        }
        let mut kept = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = Arc::new(kept.followed_by(all, sight.status));
        kept.clone()
    }

    /// Recomputes the findings periodically and updates their metrics, until the coordinator stops.
    pub async fn keep(self: Arc<Self>, node: Handle, metrics: Arc<Metrics>) {
        let mut counts = BTreeMap::new();
        let mut pause = LOOK_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let monitor = self.clone();
            let Ok((found, took)) = self
                .read_aside(&node, false, move |core, status| {
                    let began = Instant::now();
                    (monitor.look(ClusterView { core, status }), began.elapsed())
                })
                .await
            else {
                continue;
            };
            pause = (took * PAUSE_FACTOR).clamp(LOOK_INTERVAL, PAUSE_MAX);
            counts.values_mut().for_each(|count| *count = 0);
            for finding in &found.findings {
                *counts
                    .entry([
                        ("id", finding.id.word()),
                        ("severity", finding.severity.word()),
                    ])
                    .or_default() += 1;
            }
            for (labels, count) in &counts {
                match count {
                    0 => drop(metrics.findings.remove(labels)),
                    _ => drop(metrics.findings.get_or_create(labels).set(*count)),
                }
            }
        }
    }
}
