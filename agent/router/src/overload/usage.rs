//! Which work has which of one thread's connections to one server. Statements only leave a mark here; all counting is
//! done when it is sampled, or when the pool is nearly used up.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use super::Class;
use super::server::{Sample, Server, Verdict};
use super::work::{Ended, Work};

/// The user of one connection, from the moment at which the pool begins to open it.
#[derive(Debug, Default)]
pub struct Seat(RefCell<Option<Rc<Work>>>);

impl Seat {
    #[inline]
    pub fn set(&self, work: Option<&Rc<Work>>) {
        *self.0.borrow_mut() = work.cloned();
    }
}

#[derive(Debug)]
pub struct Usage {
    pub server: Arc<Server>,
    pub ended: Rc<Ended>,
    seats: RefCell<Vec<Weak<Seat>>>,
    /// How many of each class wait for the pool.
    queued: RefCell<BTreeMap<Class, usize>>,
    confined: RefCell<Vec<Class>>,
    has_confined: Cell<bool>,
}

/// Counts a statement as waiting for the pool, until it is dropped.
pub struct Queued<'a>(&'a Usage, Class);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0
            .queued
            .borrow_mut()
            .entry(self.1)
            .and_modify(|it| *it -= 1);
    }
}

impl Usage {
    #[must_use]
    pub fn new(server: Arc<Server>) -> Self {
        Self {
            server,
            ended: Rc::default(),
            seats: RefCell::default(),
            queued: RefCell::default(),
            confined: RefCell::default(),
            has_confined: Cell::new(false),
        }
    }

    #[cold]
    pub fn new_seat(&self) -> Rc<Seat> {
        let seat = Rc::default();
        self.seats.borrow_mut().push(Rc::downgrade(&seat));
        seat
    }

    pub fn queue(&self, class: Class) -> Queued<'_> {
        *self.queued.borrow_mut().entry(class).or_default() += 1;
        Queued(self, class)
    }

    #[inline]
    #[must_use]
    pub fn has_confined(&self) -> bool {
        self.has_confined.get()
    }

    /// Whether the work has to wait for the server's gate. Once it has a connection it never does: it may hold locks.
    #[inline]
    #[must_use]
    pub fn holds_back(&self, work: &Work) -> bool {
        self.has_confined()
            && !work.is_admitted()
            && work
                .class()
                .is_some_and(|it| self.confined.borrow().contains(&it))
            && !work.has_pass(&self.server.gate)
    }

    /// The connections of a class. Transactions that have only begun count for every class of transactions.
    #[must_use]
    pub fn held_by(&self, class: Class) -> usize {
        let is_of_class = |work: &Rc<Work>| {
            work.class() == Some(class) || class.is_transaction && work.has_only_begun()
        };
        let seats = self.seats.borrow();
        let taken = seats.iter().filter_map(Weak::upgrade);
        taken
            .filter(|it| it.0.borrow().as_ref().is_some_and(is_of_class))
            .count()
    }

    /// The work of each connection that is in use for a statement or a transaction.
    #[must_use]
    pub fn holders(&self) -> Vec<(Class, Rc<Work>)> {
        let mut seats = self.seats.borrow_mut();
        seats.retain(|it| it.strong_count() > 0);
        let works = seats
            .iter()
            .filter_map(|it| it.upgrade()?.0.borrow().clone());
        works.filter_map(|it| Some((it.class()?, it))).collect()
    }

    /// Adds the statements that wait, and those that have ended since the last sample.
    pub fn complete(&self, sample: &mut Sample) {
        let mut queued = self.queued.borrow_mut();
        queued.retain(|_, count| *count > 0);
        for (class, count) in queued.iter() {
            sample.classes.entry(*class).or_default().queued = *count;
        }
        let (watched, others) = self.ended.take();
        sample.others_ended = others;
        for (class, count) in watched {
            sample.classes.entry(class).or_default().ended = count;
        }
    }

    /// Returns whether a class has been confined that was not before.
    pub fn follow(&self, verdict: &Verdict) -> bool {
        self.ended.watch(&verdict.watched);
        self.has_confined.set(!verdict.confined.is_empty());
        let before = self.confined.replace(verdict.confined.clone());
        verdict.confined.iter().any(|it| !before.contains(it))
    }
}
