//! The notices of DDL that a router has had, from its own threads or from other routers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::elsewhere::Elsewhere;

/// With more names than this, a notice counts for all keyspaces.
const NAMES_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub struct Notices {
    count: AtomicU64,
    last: Mutex<Last>,
    is_cut_off: AtomicBool,
}

/// The numbers of the last notice for all keyspaces, and of those for single ones since.
#[derive(Debug, Default)]
struct Last {
    of_all: u64,
    of_each: BTreeMap<String, u64>,
}

impl Notices {
    /// No names: for all keyspaces.
    pub fn add(&self, keyspaces: &[String]) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let number = self.count.fetch_add(1, Ordering::AcqRel) + 1;
        if keyspaces.is_empty() || last.of_each.len() + keyspaces.len() > NAMES_MAX {
            (last.of_all, last.of_each) = (number, BTreeMap::new());
        } else {
            let each = keyspaces.iter().map(|it| (it.clone(), number));
            last.of_each.extend(each);
        }
    }

    /// Without a leading coordinator no notices arrive, so its loss and its return each count as one for all keyspaces.
    pub async fn follow(self: Arc<Self>, elsewhere: Elsewhere) {
        let mut connection = elsewhere.connection();
        loop {
            let is_connected = *connection.borrow_and_update();
            self.is_cut_off.store(!is_connected, Ordering::Release);
            self.add(&[]);
            if connection.wait_for(|it| *it != is_connected).await.is_err() {
                return;
            }
        }
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Ordering::Acquire)
    }

    #[inline]
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    /// Whether the keyspace has had a notice after the first `count`.
    pub(super) fn concern(&self, keyspace: &str, count: u64) -> bool {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.of_all > count || last.of_each.get(keyspace).is_some_and(|it| *it > count)
    }
}
