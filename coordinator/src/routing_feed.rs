//! The newest routing snapshot and a window of the updates that led to it, for routers to subscribe to.
//!
//! A subscriber has a version instead of a queue; its next update is looked up when it is ready for one. Updates are
//! encoded once for all subscribers. This module does not decide what is published, and its versions never decrease.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

mod selections;

use prost::{Message, bytes::Bytes};
use tokio::sync::watch;
use vt_proto::{
    routing::{RoutingDelta, RoutingSnapshot, RoutingUpdate, RoutingVersion},
    wire::{self, routing_update::Update},
};

pub use selections::{Selection, Selections};

/// How many deltas are kept for lagging subscribers. That covers some minutes in a quiet cluster.
const DELTAS_MAX: usize = 1_024;
/// The size limit of the kept deltas. A subscriber that is further behind is better served by a full snapshot.
const DELTA_BYTES_MAX: usize = 4 << 20;
/// How many merged deltas are kept.
const MERGED_MAX: usize = 16;
/// Deltas up to this size are always sent instead of encoding a new full snapshot.
const SMALL_BYTES: usize = 64 << 10;

/// One update, and the version that its receiver has afterwards.
#[derive(Clone, Debug)]
pub struct FeedMessage {
    pub to: RoutingVersion,
    pub update: wire::RoutingUpdate,
}

/// The newest routing snapshot and the deltas that led to it.
#[derive(Default)]
pub struct RoutingFeed {
    inner: Mutex<Inner>,
    /// The encoded full snapshot. Readers hold this lock longer than `inner`.
    full: Mutex<Option<Full>>,
    changed: watch::Sender<Option<RoutingVersion>>,
    pub selections: Selections,
}

#[derive(Default)]
struct Inner {
    current: Option<Arc<RoutingSnapshot>>,
    window: VecDeque<EncodedDelta>,
    window_bytes: usize,
    /// Merged deltas to the newest version, by the version that they start from. Under load, subscribers are at a few
    /// different ones.
    merged: VecDeque<EncodedDelta>,
}

#[derive(Clone)]
struct EncodedDelta {
    delta: Arc<RoutingDelta>,
    body: Bytes,
}

#[derive(Clone)]
struct Full {
    version: RoutingVersion,
    body: Bytes,
}

impl EncodedDelta {
    fn of(delta: Arc<RoutingDelta>) -> Self {
        let body = wire::RoutingDelta::from(&*delta).encode_to_vec().into();
        Self { delta, body }
    }

    fn piece(&self) -> FeedMessage {
        FeedMessage {
            to: self.delta.to,
            update: wire::RoutingUpdate {
                update: Some(Update::Delta(self.body.clone())),
                is_large: false,
            },
        }
    }
}

impl Full {
    fn of(snapshot: &RoutingSnapshot) -> Self {
        Self {
            version: snapshot.version,
            body: wire::RoutingSnapshot::from(snapshot).encode_to_vec().into(),
        }
    }

    fn piece(&self) -> FeedMessage {
        FeedMessage {
            to: self.version,
            update: wire::RoutingUpdate {
                update: Some(Update::Full(self.body.clone())),
                is_large: false,
            },
        }
    }
}

impl RoutingFeed {
    pub fn current(&self) -> Option<Arc<RoutingSnapshot>> {
        self.lock().current.clone()
    }

    /// Watches the version of the newest snapshot.
    pub fn versions(&self) -> watch::Receiver<Option<RoutingVersion>> {
        self.changed.subscribe()
    }

    /// Stores an update, unless it is not newer than the current snapshot.
    pub fn take(&self, update: RoutingUpdate) {
        let RoutingUpdate { snapshot, delta } = update;
        let version = snapshot.version;
        let (mut inner, mut news) = (self.lock(), None);
        if let Some(current) = &inner.current {
            if snapshot.version <= current.version {
                return;
            }
            // A new leader's delta may not start at the version that this member has.
            let delta = delta.filter(|delta| delta.from == current.version);
            let delta =
                delta.unwrap_or_else(|| Arc::new(RoutingDelta::between(current, &snapshot)));
            news = Some(delta.clone()).filter(|it| !selections::concerns_all(current, it));
            inner.push(EncodedDelta::of(delta));
        }
        self.selections.count(&snapshot);
        inner.current = Some(snapshot);
        drop(inner);
        self.changed.send_replace(Some(version));
        self.selections.wake(news.as_deref());
    }

    /// The update for a subscriber at version `after`: a delta or a full snapshot. None if nothing is newer.
    pub fn next(&self, after: Option<RoutingVersion>) -> Option<FeedMessage> {
        let current = {
            let mut inner = self.lock();
            let current = inner.current.clone()?;
            if let Some(after) = after {
                if after >= current.version {
                    return None;
                }
                if let Some(step) = inner.since(after) {
                    return Some(step.piece());
                }
            }
            current
        };
        Some(self.whole(&current, after).piece())
    }

    /// The full snapshot: the cached one if the deltas since then are small, or else encoded now. The cached one is
    /// used only if it is newer than `after`, the subscriber's version, or the subscriber would reject it.
    fn whole(&self, current: &RoutingSnapshot, after: Option<RoutingVersion>) -> Full {
        let mut full = self.full.lock().unwrap_or_else(PoisonError::into_inner);
        let leads_on = |kept: &&Full| after.is_none_or(|after| kept.version > after);
        if let Some(kept) = full.as_ref().filter(leads_on) {
            let inner = self.lock();
            let is_newest = kept.version >= current.version;
            let small = kept.body.len().max(SMALL_BYTES);
            if is_newest
                || inner
                    .bytes_since(kept.version)
                    .is_some_and(|bytes| bytes < small)
            {
                return kept.clone();
            }
        }
        let new = Full::of(current);
        *full = Some(new.clone());
        new
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn push(&mut self, step: EncodedDelta) {
        self.window_bytes += step.body.len();
        self.window.push_back(step);
        self.merged.clear();
        while self.window.len() > DELTAS_MAX || self.window_bytes > DELTA_BYTES_MAX {
            let Some(oldest) = self.window.pop_front() else {
                return;
            };
            self.window_bytes -= oldest.body.len();
        }
    }

    fn position(&self, from: RoutingVersion) -> Option<usize> {
        self.window
            .binary_search_by(|step| step.delta.from.cmp(&from))
            .ok()
    }

    fn bytes_since(&self, from: RoutingVersion) -> Option<usize> {
        let steps = self.window.range(self.position(from)?..);
        Some(steps.map(|step| step.body.len()).sum())
    }

    /// All deltas since version `from`, merged into one.
    fn since(&mut self, from: RoutingVersion) -> Option<EncodedDelta> {
        let position = self.position(from)?;
        if position + 1 == self.window.len() {
            return self.window.back().cloned();
        }
        if let Some(merged) = self.merged.iter().find(|it| it.delta.from == from) {
            return Some(merged.clone());
        }
        let deltas = self.window.range(position..).map(|step| &*step.delta);
        let step = EncodedDelta::of(Arc::new(RoutingDelta::merged(deltas)?));
        self.merged.truncate(MERGED_MAX - 1);
        self.merged.push_front(step.clone());
        Some(step)
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::{
        epoch::{Epoch, Revision},
        routing::{ReplicaSetRoute, ServingState},
    };

    use super::*;

    /// The test snapshot of a revision. Two of the `sets` replica sets change at a time, in rotation.
    pub(super) fn snapshot(revision: u64, sets: u64) -> Arc<RoutingSnapshot> {
        let mut names: Vec<String> = (0..sets).map(|n| format!("rs-{n}")).collect();
        names.sort();
        let set = |name: String| {
            let number: u64 = name[3..].parse().unwrap();
            let turn = (revision + sets - number) / sets;
            Arc::new(ReplicaSetRoute {
                name: name.parse().unwrap(),
                epoch: Epoch(turn),
                state: ServingState::Serving,
                primary: None,
                replicas: Vec::new(),
                candidate: None,
                atomic_commits: Default::default(),
                lineage: 0,
                busy: Vec::new(),
            })
        };
        Arc::new(RoutingSnapshot {
            cluster_id: "c".to_owned(),
            version: RoutingVersion {
                revision: Revision(revision),
                health: 0,
            },
            keyspaces: Vec::new(),
            replica_sets: names.into_iter().map(set).collect(),
            users: Vec::new(),
            revoked: Arc::default(),
            query_rules: Arc::default(),
            cell_policies: Arc::default(),
        })
    }

    fn publish(feed: &RoutingFeed, from: Option<u64>, revision: u64, sets: u64) {
        let snapshot = snapshot(revision, sets);
        let delta = from.map(|from| {
            let from = self::snapshot(from, sets);
            Arc::new(RoutingDelta::between(&from, &snapshot))
        });
        feed.take(RoutingUpdate { snapshot, delta });
    }

    /// Applies the next update to `known`. Returns whether it was a full snapshot.
    fn read(feed: &RoutingFeed, known: &mut Option<RoutingSnapshot>) -> Option<bool> {
        let piece = feed.next(known.as_ref().map(|known| known.version))?;
        let (is_full, next) = match piece.update.update.unwrap() {
            Update::Full(body) => {
                let message = wire::RoutingSnapshot::decode(body).unwrap();
                (true, RoutingSnapshot::try_from(message).unwrap())
            }
            Update::Delta(body) => {
                let message = wire::RoutingDelta::decode(body).unwrap();
                let delta = RoutingDelta::try_from(message).unwrap();
                (false, known.as_ref().unwrap().apply(&delta).unwrap())
            }
        };
        assert_eq!(next.version, piece.to);
        *known = Some(next);
        Some(is_full)
    }

    #[test]
    fn subscribers_reach_the_newest_version_however_far_behind_they_are() {
        let sets = 50;
        let feed = RoutingFeed::default();
        assert!(feed.next(None).is_none());
        let mut readers = Vec::new();
        for revision in 1..=3_000_u64 {
            let before = (revision > 1).then_some(revision - 1);
            publish(&feed, before, revision, sets);
            if revision % 100 == 0 {
                let mut reader = None;
                while read(&feed, &mut reader).is_some() {}
                readers.push((revision, reader));
            }
        }
        for (revision, mut reader) in readers {
            let pieces: Vec<bool> = std::iter::from_fn(|| read(&feed, &mut reader)).collect();
            let in_window = revision + DELTAS_MAX as u64 >= 3_000;
            if revision == 3_000 {
                assert!(pieces.is_empty(), "nothing newer");
            } else if in_window {
                assert_eq!(
                    pieces,
                    [false],
                    "one message for all changes since {revision}"
                );
            } else {
                assert!(pieces[0] && pieces.len() <= 2, "{revision}: {pieces:?}");
            }
            assert_eq!(reader.unwrap(), *snapshot(3_000, sets));
        }
    }

    #[test]
    fn the_history_of_routing_deltas_is_limited_in_bytes() {
        let feed = RoutingFeed::default();
        for revision in 1..=200 {
            let snapshot = snapshot(revision * 4_000, 4_000);
            feed.take(RoutingUpdate {
                snapshot,
                delta: None,
            });
        }
        let inner = feed.lock();
        assert!(inner.window_bytes <= DELTA_BYTES_MAX);
        assert!(inner.window.len() < 199);
        let bytes: usize = inner.window.iter().map(|step| step.body.len()).sum();
        assert_eq!(bytes, inner.window_bytes);
    }

    #[test]
    fn versions_never_decrease_and_a_gap_gets_a_computed_delta() {
        let feed = RoutingFeed::default();
        publish(&feed, None, 5, 10);
        publish(&feed, Some(3), 4, 10);
        assert_eq!(*feed.current().unwrap(), *snapshot(5, 10));
        let mut reader = None;
        assert_eq!(read(&feed, &mut reader), Some(true));
        // The next leader's delta starts at a version that this member never received.
        publish(&feed, Some(7), 9, 10);
        assert_eq!(read(&feed, &mut reader), Some(false));
        assert_eq!(reader.unwrap(), *snapshot(9, 10));
        // A subscriber that is ahead of this member gets nothing until the member has caught up.
        let ahead = RoutingVersion {
            revision: Revision(11),
            health: 0,
        };
        assert!(feed.next(Some(ahead)).is_none());
    }

    /// The subscriber has a version from another leader that this member never saw. The cached full snapshot is older.
    #[test]
    fn a_subscriber_ahead_of_the_cached_snapshot_gets_a_newer_one() {
        let feed = RoutingFeed::default();
        publish(&feed, None, 1, 10);
        assert_eq!(read(&feed, &mut None), Some(true));
        publish(&feed, Some(1), 9, 10);
        let mut reader = Some((*snapshot(5, 10)).clone());
        assert_eq!(read(&feed, &mut reader), Some(true));
        assert_eq!(reader.unwrap(), *snapshot(9, 10));
    }

    #[test]
    fn the_full_snapshot_is_encoded_once_for_many_subscribers() {
        let feed = RoutingFeed::default();
        publish(&feed, None, 1, 10);
        let bodies: Vec<Bytes> = (2..5)
            .map(|revision| {
                let piece = feed.next(None).unwrap();
                publish(&feed, Some(revision - 1), revision, 10);
                match piece.update.update.unwrap() {
                    Update::Full(body) => body,
                    Update::Delta(_) => panic!("a reader without a version gets the whole"),
                }
            })
            .collect();
        assert!(
            bodies
                .iter()
                .all(|body| body.as_ptr() == bodies[0].as_ptr())
        );
    }
}
