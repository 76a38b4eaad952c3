//! Tracks LAST_INSERT_ID(): the value that a session expects, and the value that a connection has.
//!
//! Responses do not always contain it. Only the connection on which it last changed has it for certain, so that
//! connection is queried before it goes to another session.

use std::cell::Cell;
use std::rc::Rc;

/// A session's last insert id as its responses reported it, and how often it has changed.
#[derive(Debug, Default)]
pub struct LastInsertId {
    value: Cell<u64>,
    changes: Cell<u64>,
    /// No response has told the latest value.
    is_unknown: Cell<bool>,
}

impl LastInsertId {
    #[must_use]
    pub fn new(value: u64) -> Rc<Self> {
        Rc::new(Self {
            value: Cell::new(value),
            ..Self::default()
        })
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.value.get()
    }

    /// Records that a statement changed LAST_INSERT_ID(), to `told` unless that is 0. Returns the connection's state.
    pub fn change(self: &Rc<Self>, told: u64) -> InsertId {
        if told != 0 {
            self.value.set(told);
        }
        self.is_unknown.set(told == 0);
        let change = self.changes.get() + 1;
        self.changes.set(change);
        InsertId::Changed {
            session: Rc::clone(self),
            change,
        }
    }
}

/// The value of LAST_INSERT_ID() on a connection.
#[derive(Debug, Clone)]
pub enum InsertId {
    Known(u64),
    /// The value left by this session's `change`-th change of LAST_INSERT_ID(), which ran on this connection.
    Changed {
        session: Rc<LastInsertId>,
        change: u64,
    },
}

impl InsertId {
    /// Whether this is the value that the session expects.
    #[must_use]
    pub fn is_for(&self, wanted: &Rc<LastInsertId>) -> bool {
        match self {
            Self::Known(value) => *value == wanted.get(),
            Self::Changed { session, .. } => Rc::ptr_eq(session, wanted) && self.is_newest(),
        }
    }

    /// Whether this connection made its session's latest change of LAST_INSERT_ID(), and so has the current value.
    #[must_use]
    pub fn is_newest(&self) -> bool {
        match self {
            Self::Known(_) => false,
            Self::Changed { session, change } => session.changes.get() == *change,
        }
    }

    /// Whether only this connection knows its session's value.
    #[must_use]
    pub fn is_unread(&self) -> bool {
        matches!(self, Self::Changed { session, .. } if session.is_unknown.get())
            && self.is_newest()
    }

    /// Passes the value read from the connection to its session, unless the id has since changed elsewhere.
    pub fn tell(&self, value: u64) {
        if let Self::Changed { session, .. } = self
            && self.is_newest()
        {
            session.value.set(value);
            session.is_unknown.set(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_change_determines_the_last_insert_id() {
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
        // The id changed, but the response did not include the new value.
        let third = session.change(0);
        assert!(third.is_for(&session) && !second.is_for(&session));
        assert_eq!(session.get(), 8);
    }
}
