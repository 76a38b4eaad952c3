//! Gauges whose labels are names from the topology.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

pub type Gauges = Family<Vec<(&'static str, String)>, Gauge<f64, AtomicU64>>;

pub fn register(registry: &mut Registry, name: &str, help: &str) -> Gauges {
    let family = Gauges::default();
    registry.register(name, help, family.clone());
    family
}
