//! The metric that shows whether a change of the credentials file has reached this agent and its mysqld.

use std::fmt;

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder},
    metrics::MetricType,
    registry::Registry,
};

use crate::{config::Config, mysqld::passwords};

#[derive(Debug)]
struct Pending(Config);

impl EncodeMetric for Pending {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&i64::from(passwords::are_pending(&self.0)))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

pub(super) fn register(config: &Config, registry: &mut Registry) {
    registry.sub_registry_with_prefix("vt_agent").register(
        "passwords_pending",
        "1 until the agent and its mysqld have the passwords of the credentials file",
        Pending(config.clone()),
    );
}
