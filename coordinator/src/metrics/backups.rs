//! Metrics of backups, by replica set. Only the leader has them.

use prometheus_client::registry::Registry;
use vt_coordinator_core::backup::{ALARMS, BackupContext, Stocktaking};

use super::gauges::{Gauges, register};

type Measure = fn(&BackupContext<'_>, &Stocktaking) -> Option<f64>;

const MEASURES: [(&str, &str, Measure); 5] = [
    (
        "backup_verified_age_seconds",
        "Age of the newest backup that has passed a test restore",
        |scene, _| {
            Some(seconds(
                scene
                    .now
                    .unix_ms
                    .saturating_sub(scene.newest_proven()?.time_ms()),
            ))
        },
    ),
    (
        "backup_restore_seconds",
        "How long the test restore of that backup took",
        |scene, _| Some(seconds(scene.newest_proven()?.proof.as_ref()?.took_ms)),
    ),
    (
        "backup_data_bytes",
        "Size of that backup when it is restored",
        |scene, _| Some(scene.newest_proven()?.copy.as_ref()?.bytes_data as f64),
    ),
    (
        "archive_lag_seconds",
        "Lag of the archive: the store has every transaction that is older than this",
        |scene, stock| scene.archive_lag_ms(stock).map(seconds),
    ),
    (
        "archive_gap_transactions",
        "Transactions after the newest backup that the archive lacks",
        |_, stock| Some(stock.gap_transactions as f64),
    ),
];

fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1_000.0
}

pub struct BackupMetrics {
    measured: [Gauges; MEASURES.len()],
    alarms: Gauges,
}

impl BackupMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let mut family = |name: &str, help: &str| register(registry, name, help);
        Self {
            measured: MEASURES.map(|(name, help, _)| family(name, help)),
            alarms: family(
                "backup_alarm",
                "1 while `vtctl backup status` shows this alarm",
            ),
        }
    }

    pub fn observe(&self, scene: &BackupContext<'_>, stock: &Stocktaking) {
        let set = ("replica_set", scene.set.name.to_string());
        let labels = vec![set.clone()];
        for (family, (_, _, measure)) in self.measured.iter().zip(MEASURES) {
            match measure(scene, stock) {
                Some(value) => drop(family.get_or_create(&labels).set(value)),
                None => drop(family.remove(&labels)),
            }
        }
        for (code, check) in ALARMS {
            let labels = vec![set.clone(), ("alarm", code.to_owned())];
            self.alarms
                .get_or_create(&labels)
                .set(check(scene, stock).is_some().into());
        }
    }

    pub fn clear(&self) {
        self.measured
            .iter()
            .chain([&self.alarms])
            .for_each(Gauges::clear);
    }
}
