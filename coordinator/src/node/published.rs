//! The newest orders for each tablet, as the leader publishes them for agents.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::watch;
use vt_proto::{desired::Desired, ids::TabletAlias, wire::ReportPace};

use super::changes::Changes;

/// What this leader wants of one agent.
#[derive(Clone, Debug, Default)]
pub struct Orders {
    /// None before this leader has sent one.
    pub desired: Option<Arc<Desired>>,
    pub pace: ReportPace,
}

/// The values that the node publishes. Subscribers see the newest and may miss intermediate ones.
#[derive(Default)]
pub(super) struct Published {
    orders: Mutex<BTreeMap<TabletAlias, watch::Sender<Orders>>>,
    pub(super) changes: Changes,
}

impl Published {
    pub(super) fn orders(&self, alias: &TabletAlias) -> watch::Receiver<Orders> {
        let mut all = self.lock();
        let sender = all.entry(alias.clone()).or_default();
        sender.subscribe()
    }

    pub(super) fn send_desired(&self, desired: Desired) {
        let mut all = self.lock();
        let sender = all.entry(desired.alias.clone()).or_default();
        sender.send_modify(|it| it.desired = Some(Arc::new(desired)));
    }

    pub(super) fn send_pace(&self, alias: TabletAlias, pace: ReportPace) {
        let mut all = self.lock();
        let sender = all.entry(alias).or_default();
        sender.send_if_modified(|it| std::mem::replace(&mut it.pace, pace) != pace);
    }

    /// Removes the entry of an alias if it has no subscriber, so that unknown aliases do not accumulate.
    pub(super) fn forget(&self, alias: &TabletAlias) {
        let mut all = self.lock();
        let unused = all
            .get(alias)
            .is_some_and(|sender| sender.receiver_count() == 0);
        if unused {
            all.remove(alias);
        }
    }

    /// Clears all orders when this member loses leadership, so that new subscribers do not get them.
    pub(super) fn withdraw(&self) {
        let mut all = self.lock();
        all.retain(|_, sender| sender.receiver_count() > 0);
        for sender in all.values() {
            // The streams are about to end, so nobody is woken.
            sender.send_if_modified(|it| {
                *it = Orders::default();
                false
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TabletAlias, watch::Sender<Orders>>> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
