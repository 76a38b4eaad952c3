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
pub struct Seat {
    work: RefCell<Option<Rc<Work>>>,
    /// For whom the connection was taken from the pool's reserve. A session may go on to other work with it.
    reserved: Cell<Option<Claim>>,
}

/// A class, or `None` for all transactions that have only begun.
type Claim = Option<Class>;

fn claim_of(work: &Work) -> Claim {
    work.class().filter(|_| !work.has_only_begun())
}

impl Seat {
    #[inline]
    pub fn take(&self, work: &Rc<Work>, is_of_reserve: bool) {
        *self.work.borrow_mut() = Some(Rc::clone(work));
        self.reserved
            .set((is_of_reserve && work.class().is_some()).then(|| claim_of(work)));
    }

    #[inline]
    pub fn leave(&self) {
        *self.work.borrow_mut() = None;
        self.reserved.set(None);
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
    has_slow: Cell<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Share {
    Small,
    /// Enough for transactions while a class is slow. Its clients may come back with another first statement after they were
    /// refused, and nothing could stop them afterwards.
    Enough,
    /// It must wait until the pool has more than its reserve.
    Large,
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
            has_slow: Cell::new(false),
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

    /// How much of a pool of this size the work's class has.
    #[must_use]
    pub fn share_of(&self, work: &Work, pool_size: usize) -> Share {
        let Some(class) = work.class() else {
            return Share::Small;
        };
        let (seats, has_slow) = (self.seats.borrow(), self.has_slow.get());
        let count = |is: &dyn Fn(&Seat) -> bool| {
            seats
                .iter()
                .filter_map(Weak::upgrade)
                .filter(|it| is(it))
                .count()
        };
        // Until a class is known to be slow, transactions that have only begun count for every class of transactions.
        let is_of_class = |it: &Rc<Work>| {
            it.class() == Some(class) || class.is_transaction && it.has_only_begun() && !has_slow
        };
        let claim = Some(claim_of(work));
        let has_enough = || count(&|it| it.reserved.get() == claim) >= pool_size.div_ceil(64);
        if count(&|it| it.work.borrow().as_ref().is_some_and(is_of_class)) >= pool_size / 4 {
            Share::Large
        } else if has_slow && class.is_transaction && has_enough() {
            Share::Enough
        } else if work.has_only_begun() && has_enough() {
            Share::Large
        } else {
            Share::Small
        }
    }

    /// The work of each connection that is in use for a statement or a transaction.
    #[must_use]
    pub fn holders(&self) -> Vec<(Class, Rc<Work>)> {
        let mut seats = self.seats.borrow_mut();
        seats.retain(|it| it.strong_count() > 0);
        let works = seats
            .iter()
            .filter_map(|it| it.upgrade()?.work.borrow().clone());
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
        self.has_slow.set(verdict.has_slow);
        self.has_confined.set(!verdict.confined.is_empty());
        let before = self.confined.replace(verdict.confined.clone());
        verdict.confined.iter().any(|it| !before.contains(it))
    }
}
