//! In a large cluster, wakes only the subscribers that a change of routing concerns.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use vt_coordinator_core::QUIET_FROM_TABLETS;
use vt_proto::routing::{ReplicaSetRoute, RoutingDelta, RoutingSnapshot, ServingState};

/// How often subscribers get the changes of the replica sets that they have not selected.
const ROUND_SECONDS: u64 = 5;

pub struct Selections {
    large_from_tablets: AtomicUsize,
    tablets: AtomicUsize,
    by_set: Mutex<BTreeMap<String, Vec<Weak<Notify>>>>,
    for_all: watch::Sender<()>,
    started: Instant,
}

pub struct Selection {
    own: Arc<Notify>,
    for_all: watch::Receiver<()>,
    started: Instant,
}

impl Default for Selections {
    fn default() -> Self {
        Self {
            large_from_tablets: QUIET_FROM_TABLETS.into(),
            tablets: 0.into(),
            by_set: Mutex::default(),
            for_all: watch::Sender::default(),
            started: Instant::now(),
        }
    }
}

impl Selections {
    pub fn set_large_from(&self, tablets: usize) {
        self.large_from_tablets.store(tablets, Ordering::Relaxed);
    }

    pub fn is_large(&self) -> bool {
        self.tablets.load(Ordering::Relaxed) >= self.large_from_tablets.load(Ordering::Relaxed)
    }

    pub(super) fn count(&self, snapshot: &RoutingSnapshot) {
        let sets = snapshot.replica_sets.iter();
        let tablets = sets.map(|it| it.replicas.len() + usize::from(it.primary.is_some()));
        self.tablets.store(tablets.sum(), Ordering::Relaxed);
    }

    /// Names that the snapshot lacks are left out, so that callers cannot fill the memory.
    pub fn select(&self, snapshot: &RoutingSnapshot, mut names: Vec<String>) -> Selection {
        names.retain(|it| {
            it.parse()
                .is_ok_and(|it| snapshot.replica_set(&it).is_some())
        });
        let (own, mut by_set) = (Arc::new(Notify::new()), self.lock());
        for name in names {
            let subscribers = by_set.entry(name).or_default();
            if subscribers.len() == subscribers.capacity() {
                subscribers.retain(|it| it.strong_count() > 0);
            }
            subscribers.push(Arc::downgrade(&own));
        }
        Selection {
            own,
            for_all: self.for_all.subscribe(),
            started: self.started,
        }
    }

    /// None: the change concerns all.
    pub(super) fn wake(&self, delta: Option<&RoutingDelta>) {
        let Some(delta) = delta else {
            return self.for_all.send_replace(());
        };
        let by_set = self.lock();
        let sets = delta.replica_sets.iter();
        let subscribers = sets.filter_map(|it| by_set.get(it.name.as_str())).flatten();
        subscribers
            .filter_map(Weak::upgrade)
            .for_each(|it| it.notify_one());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Weak<Notify>>>> {
        self.by_set.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All routers must know a new primary at once: one that missed it would read from the old one for as long as it cannot
/// reach a coordinator.
pub(super) fn concerns_all(before: &RoutingSnapshot, delta: &RoutingDelta) -> bool {
    let keeps_primary = |new: &Arc<ReplicaSetRoute>| {
        let is_moving = |it: &ReplicaSetRoute| it.state == ServingState::Moving;
        before.replica_set(&new.name).is_some_and(|old| {
            (old.epoch, &old.primary, old.lineage, is_moving(old))
                == (new.epoch, &new.primary, new.lineage, is_moving(new))
        })
    };
    !changes_only_replica_sets(delta) || !delta.replica_sets.iter().all(keeps_primary)
}

fn changes_only_replica_sets(delta: &RoutingDelta) -> bool {
    let RoutingDelta {
        cluster_id: _,
        from: _,
        to: _,
        replica_sets: _,
        keyspaces,
        removed_keyspaces,
        removed_replica_sets,
        users,
        removed_users,
        revoked,
        query_rules,
        cell_policies,
    } = delta;
    keyspaces.len()
        + removed_keyspaces.len()
        + removed_replica_sets.len()
        + users.len()
        + removed_users.len()
        == 0
        && revoked.is_none()
        && query_rules.is_none()
        && cell_policies.is_none()
}

impl Selection {
    /// Waits for a change that concerns the subscriber, or for the next round. All subscribers have the same rounds, so
    /// that most need the same update.
    pub async fn due(&mut self) {
        let round = (self.started.elapsed().as_secs() / ROUND_SECONDS + 1) * ROUND_SECONDS;
        tokio::select! {
            () = self.own.notified() => {}
            Ok(()) = self.for_all.changed() => {}
            () = tokio::time::sleep_until(self.started + Duration::from_secs(round)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::routing_feed::tests::snapshot;

    #[tokio::test]
    async fn a_subscriber_is_woken_for_its_replica_sets_for_new_primaries_and_for_other_records() {
        let (selections, before) = (Selections::default(), snapshot(2, 10));
        let mut both = ["rs-3", "rs-7"].map(|it| selections.select(&before, vec![it.to_owned()]));
        let mut woken = |delta: &RoutingDelta| {
            selections.wake(Some(delta).filter(|it| !concerns_all(&before, it)));
            both.each_mut().map(|it| it.due().now_or_never().is_some())
        };
        assert_eq!(
            woken(&RoutingDelta::between(&before, &snapshot(3, 10))),
            [true, true]
        );
        let mut slowed = RoutingSnapshot::clone(&before);
        Arc::make_mut(&mut slowed.replica_sets[3]).state = ServingState::Slowed;
        let mut delta = RoutingDelta::between(&before, &slowed);
        assert_eq!(woken(&delta), [true, false]);
        delta.query_rules = Some(Arc::default());
        assert_eq!(woken(&delta), [true, true]);
    }
}
