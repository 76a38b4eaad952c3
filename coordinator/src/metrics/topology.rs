//! Metrics of replica sets, shards and workflows. Only the leader has them.

use prometheus_client::registry::Registry;
use vt_coordinator_core::{
    findings::ClusterView,
    workflow::{self, Situation, shard_usage},
};
use vt_proto::wire::{ShardUsage, WorkflowReport};

use super::gauges::{Gauges, register};

type Measure<T> = (&'static str, &'static str, fn(&T) -> f64);

#[rustfmt::skip]
const OF_SHARDS: [Measure<ShardUsage>; 4] = [
    ("shard_bytes", "Size of each shard, as InnoDB estimates it", |it| it.bytes as f64),
    ("shard_rows", "Rows of each shard, as InnoDB estimates them", |it| it.rows as f64),
    ("shard_rows_read_per_second", "Rows read on the primary of each shard, over 5 s", |it| it.rows_read_per_s as f64),
    ("shard_rows_written_per_second", "Rows written to each shard, over 5 s", |it| it.rows_written_per_s as f64),
];
#[rustfmt::skip]
const OF_WORKFLOWS: [Measure<WorkflowReport>; 3] = [
    ("workflow_rows_done", "Rows that a running workflow has copied or compared", |it| it.rows_done as f64),
    ("workflow_rows_expected", "Rows that a running workflow has to copy or compare", |it| it.rows_total as f64),
    ("workflow_lag_seconds", "How far the copy of a running workflow is behind", |it| it.lag_ms as f64 / 1_000.0),
];

pub struct TopologyMetrics {
    serving: Gauges,
    shards: [Gauges; OF_SHARDS.len()],
    workflow_state: Gauges,
    workflows: [Gauges; OF_WORKFLOWS.len()],
}

impl TopologyMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let mut family = |name: &str, help: &str| register(registry, name, help);
        Self {
            serving: family("replica_set_serving", "1 if the replica set has a primary"),
            shards: OF_SHARDS.map(|(name, help, _)| family(name, help)),
            workflow_state: family(
                "workflow_state",
                "1 for each running workflow, with its state as a label",
            ),
            workflows: OF_WORKFLOWS.map(|(name, help, _)| family(name, help)),
        }
    }

    /// Replaces all series, so that those of deleted shards and finished workflows end.
    pub fn observe(&self, sight: ClusterView<'_>) {
        let all = [&self.serving, &self.workflow_state].into_iter();
        all.chain(&self.shards)
            .chain(&self.workflows)
            .for_each(Gauges::clear);
        if !sight.status.is_leader {
            return;
        }
        let (state, health) = (sight.core.state(), sight.core.health());
        for (name, set) in &state.replica_sets {
            let labels = vec![("replica_set", name.to_string())];
            self.serving
                .get_or_create(&labels)
                .set(sight.has_primary(&set.value).into());
        }
        for shard in state.shards.values().map(|it| &it.value) {
            let Some(usage) = shard_usage(state, health, shard) else {
                continue;
            };
            let labels = vec![
                ("keyspace", shard.keyspace.to_string()),
                ("shard", shard.range.to_string()),
                ("replica_set", shard.replica_set.to_string()),
            ];
            for (family, (.., measure)) in self.shards.iter().zip(OF_SHARDS) {
                family.get_or_create(&labels).set(measure(usage));
            }
        }
        let workflows = state.workflows.values().map(|it| &it.value);
        for workflow in workflows.filter(|it| !it.is_finished()) {
            let now = sight.status.now;
            let shown = workflow::view(Situation {
                state,
                health,
                now,
                workflow,
            });
            let mut labels = vec![
                ("keyspace", workflow.keyspace.to_string()),
                ("workflow", workflow.id.to_string()),
            ];
            if let Some(progress) = shown.progress.filter(|_| !shown.is_outdated) {
                for (family, (.., measure)) in self.workflows.iter().zip(OF_WORKFLOWS) {
                    family.get_or_create(&labels).set(measure(&progress));
                }
            }
            labels.push(("state", shown.state));
            self.workflow_state.get_or_create(&labels).set(1.0);
        }
    }
}
