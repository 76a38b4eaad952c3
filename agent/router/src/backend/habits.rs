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
    classes: RefCell<BTreeMap<Class, Habit>>,
    /// When snapshots have last differed.
    differed: Cell<Option<Instant>>,
}

#[derive(Debug)]
struct Habit {
    /// That it needs no further replica set, and which ones it has needed.
    trust: Trust,
    sets: Vec<Target>,
    /// That it reads no further keyspace.
    keeps_to_keyspaces: Trust,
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
            Some(Habit { trust, sets, .. }) => (!trust.is_given()).then(|| sets.clone()),
            None => (!Trust::new(class.is_transaction).is_given()).then(Vec::new),
        }
    }

    pub fn keeps_to_keyspaces(&self, class: Option<Class>) -> bool {
        let all = self.classes.borrow();
        let habit = class.and_then(|it| all.get(&it));
        habit.is_some_and(|it| it.keeps_to_keyspaces.is_given())
    }

    /// One of them has ended, after reads of these further replica sets. `has_left`: it went on to a further keyspace.
    pub fn note(&self, class: Class, later: &[Target], has_left: Option<bool>) {
        let mut all = self.classes.borrow_mut();
        if all.len() >= CLASSES_MAX {
            all.clear();
        }
        let new = Trust::new(class.is_transaction);
        let Habit {
            trust,
            sets,
            keeps_to_keyspaces,
        } = all.entry(class).or_insert(Habit {
            trust: new,
            sets: Vec::new(),
            keeps_to_keyspaces: new,
        });
        has_left.inspect(|it| keeps_to_keyspaces.note(*it));
        trust.note(!later.is_empty());
        for target in later {
            if sets.len() < SETS_MAX && !sets.contains(target) {
                sets.push(target.clone());
            }
        }
    }
}
