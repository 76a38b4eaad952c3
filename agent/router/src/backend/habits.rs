//! What a thread has learned of each kind of transaction or statement: which replica sets it reads after its first read.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use vt_agent_core::snapshots::Trust;

use super::Target;
use crate::overload::Class;

/// Beyond this, all is forgotten. That is safe, because it ends the trust in transactions.
const CLASSES_MAX: usize = 20_000;
const SETS_MAX: usize = 16;
/// After a difference, snapshots are checked before their queries for this long.
const CAUTION: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub struct Habits {
    classes: RefCell<BTreeMap<Class, (Trust, Vec<Target>)>>,
    /// When snapshots have last differed.
    differed: Cell<Option<Instant>>,
}

impl Habits {
    pub fn note_difference(&self) {
        self.differed.set(Some(Instant::now()));
    }

    pub fn has_differed_lately(&self) -> bool {
        self.differed.get().is_some_and(|it| it.elapsed() < CAUTION)
    }

    /// Where its later reads have gone. `None` if it is trusted to need no further snapshot.
    pub fn sets_unless_trusted(&self, class: Option<Class>) -> Option<Vec<Target>> {
        let Some(class) = class else {
            return Some(Vec::new());
        };
        match self.classes.borrow().get(&class) {
            Some((trust, sets)) => (!trust.is_given()).then(|| sets.clone()),
            None => (!Trust::new(class.is_transaction).is_given()).then(Vec::new),
        }
    }

    /// One of them has ended, after reads of these further replica sets.
    pub fn note(&self, class: Class, later: &[Target]) {
        let mut all = self.classes.borrow_mut();
        if all.len() >= CLASSES_MAX {
            all.clear();
        }
        let (trust, sets) = all
            .entry(class)
            .or_insert_with(|| (Trust::new(class.is_transaction), Vec::new()));
        trust.note(!later.is_empty());
        for target in later {
            if sets.len() < SETS_MAX && !sets.contains(target) {
                sets.push(target.clone());
            }
        }
    }
}
