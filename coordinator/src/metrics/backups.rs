//! Metrics of backups, by replica set. Only the leader has them.

use prometheus_client::registry::Registry;
use vt_coordinator_core::backup::{ALARMS, BackupContext, StoreScan};

use super::gauges::{Gauges, register};

type Measure = fn(&BackupContext<'_>, &StoreScan) -> Option<f64>;

const MEASURES: [(&str, &str, Measure); 5] = [
    (
        "backup_verified_age_seconds",
        "Age of the newest backup that has passed a test restore",
        |context, _| {
            Some(seconds(
                context
                    .now
                    .unix_ms
                    .saturating_sub(context.newest_proven()?.time_ms()),
            ))
        },
    ),
    (
        "backup_restore_seconds",
        "How long the test restore of that backup took",
        |context, _| Some(seconds(context.newest_proven()?.proof.as_ref()?.took_ms)),
    ),
    (
        "backup_data_bytes",
        "Size of that backup when it is restored",
        |context, _| Some(context.newest_proven()?.copy.as_ref()?.bytes_data as f64),
    ),
    (
        "archive_lag_seconds",
        "Lag of the archive: the store has every transaction that is older than this",
        |context, scan| context.archive_lag_ms(scan).map(seconds),
    ),
    (
        "archive_gap_transactions",
        "Transactions after the newest backup that the archive lacks",
        |_, scan| Some(scan.gap_transactions as f64),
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

    pub fn observe(&self, context: &BackupContext<'_>, scan: &StoreScan) {
        let set = ("replica_set", context.set.name.to_string());
        let labels = vec![set.clone()];
        for (family, (_, _, measure)) in self.measured.iter().zip(MEASURES) {
            match measure(context, scan) {
                Some(value) => drop(family.get_or_create(&labels).set(value)),
                None => drop(family.remove(&labels)),
            }
        }
        for (code, check) in ALARMS {
            let labels = vec![set.clone(), ("alarm", code.to_owned())];
            self.alarms
                .get_or_create(&labels)
                .set(check(context, scan).is_some().into());
        }
    }

    pub fn clear(&self) {
        self.measured
            .iter()
            .chain([&self.alarms])
            .for_each(Gauges::clear);
    }
}
