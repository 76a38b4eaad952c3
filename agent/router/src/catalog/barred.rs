//! What a thread knows of the stored programs that must not run.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::Mutex;
use vt_planner::ddl::Barred;
use vt_proto::epoch::Revision;

use super::HashMap;

#[derive(Default)]
pub struct Cache(RefCell<HashMap<String, Rc<Known>>>);

/// Of one keyspace, and those that its programs name.
#[derive(Default)]
pub struct Known {
    /// It holds with this revision, until this time. `None` if it was never read.
    pub holds: Cell<Option<(Revision, Instant)>>,
    pub found: RefCell<Option<Rc<Barred>>>,
    /// Held by the statement that reads it.
    pub turn: Mutex<()>,
}

impl Cache {
    /// The caller must know that there is such a keyspace.
    pub fn of(&self, keyspace: &str) -> Rc<Known> {
        let known = self.0.borrow().get(keyspace).cloned();
        known.unwrap_or_else(|| {
            Rc::clone(self.0.borrow_mut().entry(keyspace.to_owned()).or_default())
        })
    }
}

impl Known {
    #[inline]
    pub fn is_fresh(&self, revision: Revision, now: Instant) -> bool {
        let holds = self.holds.get();
        holds.is_some_and(|it| it.0 >= revision && now < it.1)
    }

    /// Whether any statement may run without a check.
    #[inline]
    pub fn is_clear(&self, revision: Revision, now: Instant) -> bool {
        self.is_fresh(revision, now) && self.found.borrow().is_none()
    }
}
