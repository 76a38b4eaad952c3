//! Works out which archived transactions survived failovers, and which backup and segments lead to a GTID set. It does
//! no I/O: its input has already been read from the store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use vt_proto::gtid::GtidSet;

use crate::{gtid_text, prefix::Manifest, segment::segment_name};

/// A gapless range of binary log segments written by one archiver. It holds the GTIDs `after` minus `before`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stretch {
    pub stream: String,
    pub epoch: u64,
    pub first: u64,
    /// The size of each segment; never empty.
    pub sizes: Vec<u64>,
    pub before: GtidSet,
    pub after: GtidSet,
    pub until_us: u64,
}

/// Segments that a restore reads, and the transactions that it takes from them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leg {
    pub(crate) stream: String,
    pub(crate) first: u64,
    pub(crate) last: u64,
    #[serde(with = "gtid_text")]
    pub take: GtidSet,
}

/// The times and transactions to which a replica set can be restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The start of the newest time range in which every moment can be restored.
    pub from_ms: Option<u64>,
    pub until_ms: Option<u64>,
    #[serde(with = "gtid_text")]
    pub archived: GtidSet,
    /// Transactions that are missing between the archive's beginning and its end.
    #[serde(with = "gtid_text")]
    pub gaps: GtidSet,
    /// Backups that may contain writes that a failover discarded. No restore starts from them.
    pub diverged_backups: Vec<String>,
    pub log_bytes: u64,
}

/// A point at which the primary and the archive had different transactions under the same GTIDs. GTID sets do not
/// identify the data across it, so no restore may cross it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Break {
    pub epoch: u64,
    /// The archive's position when the divergence was found.
    #[serde(with = "gtid_text")]
    pub position: GtidSet,
    pub time_ms: u64,
}

/// The archived transactions and backups of one backup history that no failover has discarded, oldest first.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub stretches: Vec<Stretch>,
    pub backups: Vec<Manifest>,
    pub diverged: Vec<String>,
    pub breaks: Vec<Break>,
    /// The transactions that survived the most recent change of primary.
    pub kept: GtidSet,
    pub problems: Vec<String>,
}

pub(crate) fn common(one: &GtidSet, other: &GtidSet) -> GtidSet {
    one.subtract(&one.subtract(other))
}

/// The part of a GTID set from `epoch` that survived all failovers since then.
pub(crate) fn counted(set: &GtidSet, epoch: u64, ends: &BTreeMap<u64, GtidSet>) -> GtidSet {
    ends.range(epoch..)
        .fold(set.clone(), |set, (_, kept)| common(&set, kept))
}

fn union<'a>(sets: impl Iterator<Item = &'a GtidSet>) -> GtidSet {
    sets.fold(GtidSet::new(), |all, set| all.union(set))
}

impl Stretch {
    pub fn last(&self) -> u64 {
        self.first + self.sizes.len() as u64 - 1
    }

    pub fn name(&self, number: u64) -> String {
        segment_name(&self.stream, number)
    }

    pub fn holds(&self) -> GtidSet {
        self.after.subtract(&self.before)
    }
}

impl Leg {
    /// The names of the segments, in order.
    pub fn segments(&self) -> Vec<String> {
        (self.first..=self.last)
            .map(|number| segment_name(&self.stream, number))
            .collect()
    }
}

impl History {
    pub fn new(
        mut stretches: Vec<Stretch>,
        backups: Vec<Manifest>,
        ends: &BTreeMap<u64, GtidSet>,
    ) -> Self {
        let mut history = Self {
            kept: ends.values().next_back().cloned().unwrap_or_default(),
            ..Self::default()
        };
        let is_open = |epoch| ends.range(epoch..).next().is_none();
        if let Some(open) = stretches
            .iter()
            .map(|stretch| stretch.epoch)
            .filter(|epoch| is_open(*epoch))
            .min()
            && stretches.iter().any(|stretch| stretch.epoch > open)
        {
            history.problems.push(format!("the store has no record of how epoch {open} ended, so the archive of later epochs is not used"));
            stretches.retain(|stretch| stretch.epoch <= open);
        }
        for stretch in &mut stretches {
            stretch.before = counted(&stretch.before, stretch.epoch, ends);
            stretch.after = counted(&stretch.after, stretch.epoch, ends);
        }
        history.stretches = stretches;
        // A backup that was running during a failover also has transactions of the next epoch.
        let known = history.archived().union(&history.kept);
        for backup in backups {
            if is_open(backup.epoch) || known.contains(&backup.gtid_high) {
                history.backups.push(backup);
            } else {
                history.diverged.push(backup.id);
            }
        }
        history
    }

    /// Prepends the history from which this one branched (at a restore), limited to the transactions in `start`.
    pub fn inherit(&mut self, mut ancestor: Self, start: &GtidSet) {
        for stretch in &mut ancestor.stretches {
            stretch.before = common(&stretch.before, start);
            stretch.after = common(&stretch.after, start);
        }
        ancestor
            .stretches
            .retain(|stretch| !stretch.holds().is_empty());
        ancestor
            .backups
            .retain(|backup| start.contains(&backup.gtid_high));
        ancestor
            .breaks
            .retain(|each| !each.position.contains(start));
        self.breaks.extend(ancestor.breaks);
        self.stretches.splice(..0, ancestor.stretches);
        self.backups.splice(..0, ancestor.backups);
    }

    pub fn archived(&self) -> GtidSet {
        union(self.stretches.iter().map(|stretch| &stretch.after))
    }

    /// The newest GTID set in the store. Older backups are ignored: they add only what a failover may have discarded.
    pub fn latest(&self) -> GtidSet {
        self.archived().union(&union(
            self.backups
                .last()
                .map(|backup| &backup.gtid_low)
                .into_iter(),
        ))
    }

    /// The transactions in `wanted` that no segment contains.
    pub fn missing(&self, wanted: &GtidSet) -> GtidSet {
        self.stretches.iter().fold(wanted.clone(), |rest, stretch| {
            rest.subtract(&stretch.holds())
        })
    }

    /// The part of `target` that a restore from `base` reaches without crossing a divergence of archive and primary.
    pub fn short_of_breaks(&self, base: &Manifest, target: &GtidSet) -> GtidSet {
        self.breaks.iter().fold(target.clone(), |target, each| {
            if base.begin_ms < each.time_ms {
                common(&target, &each.position.union(&base.gtid_low))
            } else if base.gtid_low.contains(&each.position) {
                target
            } else {
                common(&target, &base.gtid_low)
            }
        })
    }

    /// The segment ranges that lead from `from` to `target` in commit order, each with the transactions that it
    /// supplies. The error is the furthest GTID set that can be reached.
    pub fn route(
        &self,
        from: &GtidSet,
        target: &GtidSet,
    ) -> Result<Vec<(&Stretch, GtidSet)>, GtidSet> {
        let (mut route, mut wanted) = (Vec::new(), target.subtract(from));
        while !wanted.is_empty() {
            let found = route.len();
            for stretch in &self.stretches {
                let take = common(&wanted, &stretch.after);
                if !take.is_empty() && common(&wanted, &stretch.before).is_empty() {
                    wanted = wanted.subtract(&take);
                    route.push((stretch, take));
                }
            }
            if route.len() == found {
                return Err(target.subtract(&wanted));
            }
        }
        Ok(route)
    }

    pub fn coverage(&self) -> Coverage {
        let (archived, latest) = (self.archived(), self.latest());
        let beginning = self
            .stretches
            .first()
            .map(|stretch| stretch.before.clone())
            .unwrap_or_default();
        let mut coverage = Coverage {
            gaps: self.missing(&archived.subtract(&beginning)),
            archived,
            diverged_backups: self.diverged.clone(),
            log_bytes: self
                .stretches
                .iter()
                .flat_map(|stretch| &stretch.sizes)
                .sum(),
            ..Coverage::default()
        };
        if let Some(newest) = self.backups.last() {
            let latest = self.short_of_breaks(newest, &latest);
            let end = self
                .route(&newest.gtid_low, &latest)
                .err()
                .unwrap_or(latest);
            let oldest = self.backups.iter().find(|backup| {
                self.short_of_breaks(backup, &end) == end
                    && self.route(&backup.gtid_low, &end).is_ok()
            });
            let reached = self
                .stretches
                .iter()
                .filter(|stretch| end.contains(&stretch.after) && !stretch.holds().is_empty());
            coverage.from_ms = oldest.map(|backup| backup.end_ms);
            coverage.until_ms = reached
                .map(|stretch| stretch.until_us / 1000)
                .chain([newest.end_ms])
                .max();
        }
        coverage
    }
}
