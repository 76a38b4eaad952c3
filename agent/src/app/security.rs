//! Tells the doctor and the playbooks how this host's connections and passwords stand.

use std::fmt;

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder},
    metrics::MetricType,
    registry::Registry,
};
use vt_proto::wire::SecurityFacts;

use crate::{config::Config, mysqld::passwords};

/// A cluster on loopback has no connection between hosts, and no host to keep a secret from.
pub(super) fn facts(config: &Config) -> SecurityFacts {
    let file = config.credentials.file();
    let is_shared = !config.http_listen.ip().is_loopback();
    let mut router = config.router.iter();
    SecurityFacts {
        servers_unverified: is_shared && config.server_ca().is_none(),
        tls_optional: router.any(|it| !it.is_tls_required && !it.listen.ip().is_loopback()),
        surplus_passwords: is_shared && file.has_surplus,
        changing_passwords: file.is_changing(),
        password_print: file.app_print(),
    }
}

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
