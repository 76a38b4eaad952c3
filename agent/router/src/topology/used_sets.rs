//! The replica sets that this router has used. In a large cluster only their routes are updated at once, so the first
//! statement for another one waits a moment for its current route.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// After this time the statement goes by the route that the router has, as it would without any coordinator.
const WAIT_MAX: Duration = Duration::from_millis(250);

type Names = BTreeSet<String>;

#[derive(Debug, Default)]
pub struct UsedSets {
    is_selective: AtomicBool,
    /// Those whose routes are current.
    current: watch::Sender<Names>,
    wanted: watch::Sender<Names>,
}

impl UsedSets {
    /// Whether the replica set's route is current. If not, it is asked for.
    #[inline]
    pub fn is_current(&self, set: &str) -> bool {
        !self.is_selective.load(Ordering::Relaxed) || self.is_selected(set)
    }

    #[cold]
    fn is_selected(&self, set: &str) -> bool {
        let is_current = self.current.borrow().contains(set);
        if !is_current {
            self.wanted
                .send_if_modified(|all| all.insert(set.to_owned()));
        }
        is_current
    }

    pub async fn wait_until_current(&self, set: &str) {
        let mut current = self.current.subscribe();
        let has_come =
            current.wait_for(|all| all.contains(set) || !self.is_selective.load(Ordering::Relaxed));
        if timeout(WAIT_MAX, has_come).await.is_err() {
            self.current
                .send_if_modified(|all| all.insert(set.to_owned()));
        }
    }

    /// Asks for all changes so far, whatever they concern.
    pub fn refresh(&self) {
        self.wanted.send_modify(|_| {});
    }

    /// For the subscription to routing updates, which must be renewed after each change.
    #[must_use]
    pub fn wanted(&self) -> watch::Receiver<Names> {
        self.wanted.subscribe()
    }

    /// None: all routes are as current as they can be.
    pub fn note_current(&self, sets: Option<Names>) {
        let is_selective = sets.is_some();
        self.current.send_modify(|all| {
            *all = sets.unwrap_or_default();
            self.is_selective.store(is_selective, Ordering::Relaxed);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_route_is_asked_for_once_and_no_statement_depends_on_the_answer() {
        let used = UsedSets::default();
        assert!(used.is_current("a") && used.wanted().borrow().is_empty());
        used.note_current(Some(["a".to_owned()].into()));
        assert_eq!(["a", "b"].map(|it| used.is_current(it)), [true, false]);
        assert_eq!(*used.wanted().borrow(), ["b".to_owned()].into());
        used.wait_until_current("b").await;
        assert!(used.is_current("b") && !used.is_current("c"));
        used.note_current(None);
        assert!(used.is_current("c"));
    }
}
