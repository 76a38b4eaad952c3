//! Decides how often tablets report. In a large cluster, a replica set in which nothing is happening reports only changes,
//! and otherwise every few seconds. It is *watched* again as soon as one of its tablets sees something wrong.
//!
//! No proof of a death gets weaker by this. A death needs the word of the ackers, whose set is then watched, and the
//! primary's silence counts only from that moment.

use std::collections::BTreeSet;

use vt_proto::{
    ids::{ReplicaSetName, TabletAlias},
    topology::Phase,
    wire::ReportPace,
};

use super::Core;
use crate::{effect::Effect, event::Now};

/// A cluster is large from this many tablets on, whose frequent reports would take a few percent of a core.
pub const QUIET_FROM_TABLETS: usize = 100;
/// The tablets of a large cluster that see nothing wrong spread their return to a new leader over this time.
const RETURN_MS: u64 = 5_000;
/// A new leader takes in at least this many of them in a millisecond.
const ARRIVALS_PER_MS: u64 = 2;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paces {
    pub quiet_from_tablets: usize,
    pub watched: BTreeSet<ReplicaSetName>,
}

impl Default for Paces {
    fn default() -> Self {
        Self {
            quiet_from_tablets: QUIET_FROM_TABLETS,
            watched: BTreeSet::new(),
        }
    }
}

impl Core {
    #[must_use]
    pub fn with_quiet_from(mut self, tablets: usize) -> Self {
        self.paces.quiet_from_tablets = tablets;
        self
    }

    /// Tablets that have yet to be registered count too.
    pub(super) fn is_large(&self) -> bool {
        self.state.tablets.len().max(self.health.count()) >= self.paces.quiet_from_tablets
    }

    /// How much longer than in a small cluster the tablets may take to reach a new leader.
    pub(super) fn crowding_ms(&self) -> u64 {
        let needed_ms = RETURN_MS + self.state.tablets.len() as u64 / ARRIVALS_PER_MS;
        if self.is_large() { needed_ms } else { 0 }
    }

    pub(super) fn pace_of(&self, set: &ReplicaSetName) -> ReportPace {
        if !self.is_large() {
            ReportPace::Unspecified
        } else if self.paces.watched.contains(set) {
            ReportPace::Watched
        } else {
            ReportPace::Quiet
        }
    }

    /// Begins or ends the watch of a replica set, and tells its tablets.
    pub(super) fn keep_pace(&mut self, now: Now, set: &ReplicaSetName, effects: &mut Vec<Effect>) {
        let must_watch = self.is_large() && self.is_eventful(set);
        if must_watch == self.paces.watched.contains(set) {
            return;
        }
        if must_watch {
            self.paces.watched.insert(set.clone());
        } else {
            self.paces.watched.remove(set);
        }
        let pace = self.pace_of(set);
        for alias in self.members.of_set(set) {
            if must_watch {
                self.health.expect_report(alias, now);
            }
            if self.health.get(alias).is_some() {
                let alias = alias.clone();
                effects.push(Effect::SendPace { alias, pace });
            }
        }
    }

    fn is_eventful(&self, set: &ReplicaSetName) -> bool {
        let record = self.state.replica_sets.get(set).map(|it| &it.value);
        let phase = record.map(|it| &it.phase);
        // Such a primary is replaced if it falls silent, unless its ackers tell of writes in time.
        let is_closed = record
            .filter(|it| it.phase == Phase::Stable)
            .and_then(|it| self.health.get(it.primary.as_ref()?))
            .is_some_and(|it| it.report.super_read_only == Some(true));
        let sees_trouble = |alias: &TabletAlias| {
            let tablet = self.health.get(alias);
            tablet.is_some_and(|it| !it.report.is_calm()) && self.health.is_heard(alias)
        };
        matches!(
            phase,
            Some(Phase::Switching { .. } | Phase::Revoking { .. })
        ) || is_closed
            || self.members.of_set(set).any(sees_trouble)
    }
}
