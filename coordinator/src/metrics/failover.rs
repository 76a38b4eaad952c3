//! Failover metrics: events and phase durations, counted as they are committed, and the blocked replica sets and
//! epochs. Only the leader exports them, so that sums over all members are right.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use vt_coordinator_core::{
    Core,
    event::Now,
    failover::{table::PhaseName, timeline::PHASES_MS},
};
use vt_proto::{
    audit::{EventKind, EvidenceName},
    topology::AuditEvent,
};

/// The interval between scans of all replica sets: frequent enough for scrapes, and cheap even with thousands.
const LOOK_INTERVAL_MS: u64 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TriggerLabel {
    trigger: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PhaseLabel {
    phase: String,
}

/// The label for an event's kind. Its values come from the code, never from users.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabel {
    kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SetLabel {
    replica_set: String,
}

pub struct FailoverMetrics {
    decisions: Family<KindLabel, Counter>,
    steps: Family<TriggerLabel, Counter>,
    phase_seconds: Family<PhaseLabel, Histogram>,
    blocked: Family<PhaseLabel, Gauge>,
    epochs: Family<SetLabel, Gauge>,
    locked_out: Family<SetLabel, Gauge>,
    looked_ms: AtomicU64,
}

impl Default for FailoverMetrics {
    fn default() -> Self {
        let metrics = Self {
            decisions: Family::default(),
            steps: Family::default(),
            // The histogram's buckets double, from a millisecond to about nine minutes.
            phase_seconds: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.001, 2.0, 20))
            }),
            blocked: Family::default(),
            epochs: Family::default(),
            locked_out: Family::default(),
            looked_ms: AtomicU64::default(),
        };
        // These series start at zero: Prometheus sees no increase in a series that begins with its first event.
        for kind in WATCHED_KINDS.map(|kind| kind.to_string()) {
            drop(metrics.decisions.get_or_create(&KindLabel { kind }));
        }
        for trigger in WATCHED_TRIGGERS.map(ToOwned::to_owned) {
            drop(metrics.steps.get_or_create(&TriggerLabel { trigger }));
        }
        for phase in PHASES_MS.iter().map(|name| phase_of(name.word())) {
            drop(metrics.phase_seconds.get_or_create(&PhaseLabel { phase }));
        }
        metrics
    }
}

/// The event kinds for which alerts exist.
const WATCHED_KINDS: [EventKind; 1] = [EventKind::PrimaryUnprotected];
const WATCHED_TRIGGERS: [&str; 2] = ["primary dead", "switchover failed"];

fn phase_of(evidence: &str) -> String {
    evidence.trim_end_matches("_ms").to_owned()
}

impl FailoverMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("decisions", "Audit events, by kind", self.decisions.clone());
        registry.register(
            "failover_steps",
            "Changes of the phase or epoch of replica sets, by trigger",
            self.steps.clone(),
        );
        registry.register(
            "failover_phase_seconds",
            "How long each phase of a change of primary took",
            self.phase_seconds.clone(),
        );
        registry.register(
            "failover_blocked_replica_sets",
            "Blocked replica sets, by phase",
            self.blocked.clone(),
        );
        registry.register(
            "failover_epoch",
            "The epoch of each replica set",
            self.epochs.clone(),
        );
        registry.register(
            "failover_locked_out_tablets",
            "Lost ackers whose replication account the primary has locked, by replica set",
            self.locked_out.clone(),
        );
    }

    /// Counts committed events, and records the phase durations in their evidence.
    pub fn decided(&self, events: &[AuditEvent]) {
        for event in events {
            let kind = event.kind.clone();
            self.decisions.get_or_create(&KindLabel { kind }).inc();
            for (name, value) in &event.evidence {
                if *name == EvidenceName::Trigger {
                    let trigger = value.clone();
                    self.steps.get_or_create(&TriggerLabel { trigger }).inc();
                }
                if PHASES_MS.iter().any(|phase| name == phase)
                    && let Ok(milliseconds) = value.parse::<u64>()
                {
                    let phase = phase_of(name);
                    let seconds = std::time::Duration::from_millis(milliseconds).as_secs_f64();
                    let label = PhaseLabel { phase };
                    self.phase_seconds.get_or_create(&label).observe(seconds);
                }
            }
        }
    }

    /// Updates the gauges of all replica sets, at most once per `LOOK_INTERVAL_MS`.
    pub fn look(&self, core: &Core, leads: bool, now: Now) {
        let before_ms = self.looked_ms.load(Ordering::Relaxed);
        if now.monotonic_ms.saturating_sub(before_ms) < LOOK_INTERVAL_MS {
            return;
        }
        self.looked_ms.store(now.monotonic_ms, Ordering::Relaxed);
        self.blocked.clear();
        self.epochs.clear();
        self.locked_out.clear();
        if !leads {
            return;
        }
        for phase in PhaseName::ALL {
            let label = phase_label(phase);
            self.blocked.get_or_create(&label).set(0);
        }
        for (name, set) in &core.state().replica_sets {
            let epoch = i64::try_from(set.value.epoch.0).unwrap_or(i64::MAX);
            let replica_set = name.to_string();
            let label = SetLabel { replica_set };
            self.epochs.get_or_create(&label).set(epoch);
            let locked_out = i64::try_from(set.value.locked_out.len()).unwrap_or(i64::MAX);
            self.locked_out.get_or_create(&label).set(locked_out);
            if core.blocked(name).is_some() {
                let label = phase_label(PhaseName::of(&set.value.phase));
                self.blocked.get_or_create(&label).inc();
            }
        }
    }
}

fn phase_label(phase: PhaseName) -> PhaseLabel {
    PhaseLabel {
        phase: phase.to_string().to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn events_are_counted_and_their_phase_durations_recorded() {
        let metrics = FailoverMetrics::default();
        let mut registry = Registry::with_prefix("vt_coordinator");
        metrics.register(&mut registry);
        let evidence = [
            ("trigger", "primary dead"),
            ("detect_ms", "1100"),
            ("acker zone1-101", "IO thread is On"),
        ];
        metrics.decided(&[AuditEvent {
            time_unix_ms: 0,
            kind: "failover.revoke".to_owned(),
            subject: "replica-set/main".to_owned(),
            message: String::new(),
            evidence: evidence
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
        }]);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            "vt_coordinator_decisions_total{kind=\"failover.revoke\"} 1",
            "vt_coordinator_failover_steps_total{trigger=\"primary dead\"} 1",
            "vt_coordinator_failover_phase_seconds_sum{phase=\"detect\"} 1.1",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }
}
