//! The last hour of a few figures, for the console's graphs. It is kept in the leader's memory, and starts empty with
//! each new leader.

use std::collections::{BTreeMap, VecDeque};

use vt_coordinator_core::findings::ClusterView;
use vt_proto::{
    ids::{ReplicaSetName, TabletAlias},
    wire::RouterLoad,
};

pub const STEP_MS: u64 = 15_000;
pub const POINTS_MAX: usize = 240;

/// A time series. Points keep the upper 16 bits of an `f32` (2 to 3 digits), so 10,000 tablets need only 13 MB.
#[derive(Debug, Default)]
pub struct Series(VecDeque<u16>);

impl Series {
    pub fn push(&mut self, value: Option<f64>) {
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        let bits = value.map_or(f32::NAN, |it| it as f32).to_bits();
        self.0
            .push_back((bits.saturating_add(1 << 15) >> 16) as u16);
    }

    /// The points, oldest first. None where no value was reported.
    pub fn points(&self) -> impl DoubleEndedIterator<Item = Option<f64>> + ExactSizeIterator {
        let value = |half: &u16| f64::from(f32::from_bits(u32::from(*half) << 16));
        self.0
            .iter()
            .map(value)
            .map(|it| (!it.is_nan()).then_some(it))
    }

    pub fn last(&self) -> Option<f64> {
        self.points().next_back()?
    }
}

#[derive(Debug, Default)]
pub struct OfSet {
    pub transactions_per_s: Series,
    pub lag_ms: Series,
    /// The previous sample of the number of executed transactions, with its time.
    executed: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub struct OfTablet {
    pub lag_ms: Series,
    pub disk_free_bytes: Series,
}

#[derive(Debug, Default)]
pub struct History {
    pub statements_per_s: Series,
    pub errors_per_s: Series,
    pub p99_us: Series,
    pub clients: Series,
    pub sets: BTreeMap<ReplicaSetName, OfSet>,
    pub tablets: BTreeMap<TabletAlias, OfTablet>,
}

/// The figures from the agents' reports at one moment.
pub struct Sample {
    at_ms: u64,
    sets: Vec<(ReplicaSetName, Option<u64>, Vec<TabletSample>)>,
}

struct TabletSample {
    alias: TabletAlias,
    lag_ms: Option<u64>,
    disk_free_bytes: Option<u64>,
}

impl Sample {
    pub fn of(sight: ClusterView<'_>) -> Self {
        let tablet = |alias: &TabletAlias| TabletSample {
            alias: alias.clone(),
            lag_ms: sight
                .report(alias)
                .and_then(|it| it.replication.as_ref()?.lag_ms),
            disk_free_bytes: sight.report(alias).and_then(|it| it.disk_free_bytes),
        };
        let sets = sight.core.state().replica_sets.iter().map(|(name, set)| {
            let primary = set.value.primary.as_ref().and_then(|it| sight.report(it));
            let executed = primary.and_then(|it| Some(it.gtid.as_ref()?.executed.count()));
            let tablets = sight.tablets(name).map(|it| tablet(&it.alias));
            (name.clone(), executed, tablets.collect())
        });
        Self {
            at_ms: sight.status.now.monotonic_ms,
            sets: sets.collect(),
        }
    }
}

impl History {
    /// Adds a point to every series, and forgets sets and tablets that are gone.
    pub fn add(&mut self, sample: Sample, load: Option<RouterLoad>) {
        self.statements_per_s
            .push(load.map(|it| it.statements_per_s));
        self.errors_per_s.push(load.map(|it| it.errors_per_s));
        self.p99_us.push(load.map(|it| it.p99_us as f64));
        self.clients.push(load.map(|it| it.clients as f64));
        let (mut sets, mut tablets) = (BTreeMap::new(), BTreeMap::new());
        for (name, executed, samples) in sample.sets {
            let mut set = self.sets.remove(&name).unwrap_or_default();
            let now = executed.map(|count| (count, sample.at_ms));
            let rate = |((before, before_ms), (count, at_ms)): ((u64, u64), (u64, u64))| {
                let ms = at_ms.saturating_sub(before_ms).max(1);
                count.saturating_sub(before) as f64 * 1_000.0 / ms as f64
            };
            set.transactions_per_s.push(set.executed.zip(now).map(rate));
            set.executed = now;
            let lag_ms = samples.iter().filter_map(|it| it.lag_ms).max();
            set.lag_ms.push(lag_ms.map(|it| it as f64));
            sets.insert(name, set);
            for sample in samples {
                let mut tablet = self.tablets.remove(&sample.alias).unwrap_or_default();
                tablet.lag_ms.push(sample.lag_ms.map(|it| it as f64));
                tablet
                    .disk_free_bytes
                    .push(sample.disk_free_bytes.map(|it| it as f64));
                tablets.insert(sample.alias, tablet);
            }
        }
        (self.sets, self.tablets) = (sets, tablets);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_series_keeps_one_hour_of_samples_including_missing_ones() {
        let mut series = Series::default();
        (0..2 * POINTS_MAX).for_each(|_| series.push(Some(400e9)));
        assert!((series.last().unwrap() / 400e9 - 1.0).abs() < 0.005);
        series.push(None);
        assert_eq!((series.last(), series.points().len()), (None, POINTS_MAX));
    }

    #[test]
    fn the_transaction_rate_is_computed_only_from_two_consecutive_reports_of_a_primary() {
        let (mut history, name) = (
            History::default(),
            "main".parse::<ReplicaSetName>().unwrap(),
        );
        for (at_ms, executed) in [
            (0, Some(900)),
            (10_000, Some(940)),
            (20_000, None),
            (30_000, Some(990)),
        ] {
            let sets = vec![(name.clone(), executed, Vec::new())];
            history.add(Sample { at_ms, sets }, None);
        }
        let rates = Vec::from_iter(history.sets[&name].transactions_per_s.points());
        assert_eq!(rates, [None, Some(4.0), None, None]);
        history.add(
            Sample {
                at_ms: 40_000,
                sets: Vec::new(),
            },
            None,
        );
        assert!(history.sets.is_empty());
    }
}
