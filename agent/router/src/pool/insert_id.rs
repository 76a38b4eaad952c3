//! Tracks LAST_INSERT_ID(): the value that a session expects, and the value that a connection has.
//!
//! Responses do not always contain it. Only the connection on which it last changed has it for certain, so that
//! connection is queried before it goes to another session.

use std::cell::Cell;
use std::rc::Rc;

/// What a session's answers said, and how often it has changed.
#[derive(Debug, Default)]
pub struct LastInsertId {
    value: Cell<u64>,
    changes: Cell<u64>,
}

impl LastInsertId {
    #[must_use]
    pub fn new(value: u64) -> Rc<Self> {
        let changes = Cell::default();
        let value = Cell::new(value);
        Rc::new(Self { value, changes })
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.value.get()
    }

    /// A statement changed it, to `told` unless that is 0. Returns what its connection has now.
    pub fn change(self: &Rc<Self>, told: u64) -> InsertId {
        if told != 0 {
            self.value.set(told);
        }
        let change = self.changes.get() + 1;
        self.changes.set(change);
        InsertId::Changed {
            session: Rc::clone(self),
            change,
        }
    }
}

/// What a connection has.
#[derive(Debug, Clone)]
pub enum InsertId {
    Known(u64),
    /// What this session's statements left there when they changed it for the so manieth time.
    Changed {
        session: Rc<LastInsertId>,
        change: u64,
    },
}

impl InsertId {
    /// Is it what the session expects?
    #[must_use]
    pub fn is_for(&self, wanted: &Rc<LastInsertId>) -> bool {
        match self {
            Self::Known(value) => *value == wanted.get(),
            Self::Changed { session, .. } => Rc::ptr_eq(session, wanted) && self.is_newest(),
        }
    }

    /// Has nobody else what the session of the last change expects?
    #[must_use]
    pub fn is_newest(&self) -> bool {
        match self {
            Self::Known(_) => false,
            Self::Changed { session, change } => session.changes.get() == *change,
        }
    }

    /// Lets that session know what the connection answered, unless it has changed elsewhere since.
    pub fn tell(&self, value: u64) {
        if let Self::Changed { session, .. } = self
            && self.is_newest()
        {
            session.value.set(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_change_counts() {
        let (session, other) = (LastInsertId::new(0), LastInsertId::new(0));
        let first = session.change(5);
        assert!(first.is_for(&session) && !first.is_for(&other));
        let second = session.change(9);
        assert!(!first.is_for(&session) && second.is_for(&session));
        first.tell(5);
        assert_eq!(session.get(), 9);
        second.tell(8);
        assert_eq!(session.get(), 8);
        assert!(InsertId::Known(8).is_for(&session) && !InsertId::Known(8).is_newest());
        // It changed, and the answer did not say to what.
        let third = session.change(0);
        assert!(third.is_for(&session) && !second.is_for(&session));
        assert_eq!(session.get(), 8);
    }
}
