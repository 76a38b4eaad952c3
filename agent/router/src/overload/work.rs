//! A session's running statement or, inside a transaction, the whole transaction. That belongs to the class of its first
//! statement after BEGIN and settings, and includes the time in which the client does nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use vt_proto::query_rule::StatementId;

use super::Class;
use super::gate::{Gate, Pass};
use crate::error::RouterError;
use crate::observe::digests::DigestId;
use crate::observe::processlist::Process;

/// What may be done to a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sort {
    /// A query outside a transaction that changes nothing. Only these are stopped without an operator's rule.
    PlainRead,
    /// Any other statement that a rule may stop.
    Stoppable,
    /// A rule can only refuse it: DDL, which must not stop between two shards, and a write that would go on with the
    /// result of an interrupted SLEEP().
    Unstoppable,
    /// SET TRANSACTION, which keeps its connection for the next transaction.
    Prelude,
    /// No rule applies to the following ones.
    Begin,
    /// COMMIT and ROLLBACK.
    End,
    /// Savepoints, XA, UNLOCK TABLES and KILL.
    Control,
    /// A SET that reads no table. Drivers send these when they connect, so they belong to no class and are never held back.
    Setting,
}

/// Counts the statements and transactions that have ended on one server, since the last sample.
#[derive(Debug, Default)]
pub struct Ended {
    watched: RefCell<BTreeMap<Class, u32>>,
    others: Cell<u32>,
}

impl Ended {
    pub(super) fn take(&self) -> (BTreeMap<Class, u32>, u32) {
        (self.watched.take(), self.others.take())
    }

    pub(super) fn watch(&self, classes: &[Class]) {
        self.watched
            .borrow_mut()
            .extend(classes.iter().map(|it| (*it, 0)));
    }

    #[inline]
    fn count(&self, class: Option<Class>) {
        match class.and_then(|it| {
            self.watched
                .borrow_mut()
                .get_mut(&it)
                .map(|count| *count += 1)
        }) {
            Some(()) => {}
            None => self.others.update(|it| it.wrapping_add(1)),
        }
    }
}

#[derive(Debug)]
pub struct Work {
    pub process: Arc<Process>,
    class: Cell<Option<Class>>,
    /// The class is not that of a BEGIN.
    is_named: Cell<bool>,
    /// The transaction had a connection before it had a class.
    began_unnamed: Cell<bool>,
    /// The running statement, while it may still be stopped.
    statement: Cell<Option<(StatementId, Sort)>>,
    is_ending: Cell<bool>,
    /// The counter of the server that gave the work its first connection.
    counter: RefCell<Option<Rc<Ended>>>,
    /// It has had a connection and a class, so it may hold locks.
    is_admitted: Cell<bool>,
    /// What only slow work, or work under a rule, needs.
    rare: RefCell<Option<Box<Rare>>>,
}

#[derive(Debug, Default)]
pub struct Rare {
    passes: Vec<Pass>,
    /// Another part of the same statement, which waits for a gate.
    waiting: Option<Waker>,
    first_sampled: Option<Instant>,
    was_stopped: bool,
    /// The rules that have matched a statement of this work by its whole text.
    pub matched: Vec<u64>,
    /// Those of them that match the running statement.
    pub matching: Vec<u64>,
    /// The dry runs that have counted the running statement, or the pause after it.
    pub counted: Vec<u64>,
    /// The rule whose time limit the idle transaction has exceeded, and that limit in milliseconds.
    pub overdue: Option<(u64, u64)>,
}

impl Work {
    #[must_use]
    pub fn new(process: Arc<Process>) -> Self {
        Self {
            process,
            class: Cell::new(None),
            is_named: Cell::new(false),
            began_unnamed: Cell::new(false),
            statement: Cell::new(None),
            is_ending: Cell::new(false),
            counter: RefCell::default(),
            is_admitted: Cell::new(false),
            rare: RefCell::default(),
        }
    }

    /// `is_transaction`: the statement runs in a transaction, or will begin one.
    #[inline]
    pub fn begin_statement(&self, digest: DigestId, sort: Sort, is_transaction: bool) {
        // A BEGIN commits the transaction before it.
        let is_ending = sort == Sort::End || sort == Sort::Begin && self.is_named.get();
        if !self.is_named.get() && (sort != Sort::Setting || is_transaction) {
            let opens = matches!(sort, Sort::Begin | Sort::Prelude);
            self.class.set(Some(Class {
                digest,
                is_transaction: is_transaction || opens,
            }));
            self.is_named.set(!opens && sort != Sort::Setting);
        }
        self.is_ending.set(is_ending);
        self.statement.set(Some((digest.statement, sort)));
    }

    /// Returns whether the router has stopped the statement.
    #[inline]
    pub fn end_statement(&self, is_in_transaction: bool) -> bool {
        self.statement.set(None);
        let was_stopped = self.rare.borrow().is_some() && self.end_rare_statement();
        if self.is_ending.take() || !is_in_transaction {
            self.end();
            self.began_unnamed.set(is_in_transaction);
        }
        was_stopped
    }

    /// A statement whose client has left says nothing of how long its class takes, so it does not count as ended.
    #[cold]
    pub fn cut_short(&self) {
        self.counter.take();
    }

    #[cold]
    fn end_rare_statement(&self) -> bool {
        self.process.forget_stop_reason();
        self.with_rare(|rare| {
            rare.matching.clear();
            rare.counted.clear();
            std::mem::take(&mut rare.was_stopped)
        })
    }

    #[inline]
    pub fn end(&self) {
        let class = self.class.take();
        self.is_named.set(false);
        self.began_unnamed.set(false);
        self.is_admitted.set(false);
        if let Some(ended) = self.counter.take() {
            ended.count(class);
        }
        drop(self.rare.take());
    }

    /// Notes that the work has a connection. One that has only begun holds no locks, so its first statement may still wait.
    #[inline]
    pub fn admit(&self, server: &Rc<Ended>) {
        if self.is_admitted() || self.class.get().is_none() {
            return;
        }
        *self.counter.borrow_mut() = Some(Rc::clone(server));
        if !self.is_named.get() {
            return self.began_unnamed.set(true);
        }
        self.is_admitted.set(true);
        if let Some(waiting) = self
            .rare
            .borrow_mut()
            .as_mut()
            .and_then(|it| it.waiting.take())
        {
            waiting.wake();
        }
    }

    #[inline]
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.is_admitted.get()
    }

    /// Returns when another part of the statement has got a connection. Two such statements could otherwise each hold
    /// one server's gate and wait for the other's.
    pub fn admitted_elsewhere(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            if self.is_admitted() {
                return Poll::Ready(());
            }
            self.with_rare(|it| it.waiting = Some(context.waker().clone()));
            Poll::Pending
        })
    }

    #[inline]
    #[must_use]
    pub fn class(&self) -> Option<Class> {
        self.class.get()
    }

    #[must_use]
    pub fn has_only_begun(&self) -> bool {
        self.class.get().is_some() && !self.is_named.get()
    }

    #[inline]
    #[must_use]
    pub fn began_unnamed(&self) -> bool {
        self.began_unnamed.get()
    }

    /// The running statement, unless it has been stopped or is about to commit.
    #[must_use]
    pub fn statement(&self) -> Option<(StatementId, Sort)> {
        self.statement.get()
    }

    /// From now on nothing may stop the statement.
    pub fn spare_statement(&self) {
        self.statement.set(None);
    }

    pub fn stop(&self, reason: RouterError) {
        self.statement.set(None);
        self.with_rare(|it| it.was_stopped = true);
        self.process.stop(reason);
    }

    #[must_use]
    pub fn was_stopped(&self) -> bool {
        self.rare.borrow().as_ref().is_some_and(|it| it.was_stopped)
    }

    /// Notes that a sample has seen the work, and returns the time since the first one.
    pub fn sampled(&self, now: Instant) -> Duration {
        now - self.with_rare(|it| *it.first_sampled.get_or_insert(now))
    }

    #[must_use]
    pub fn has_pass(&self, gate: &Arc<Gate>) -> bool {
        let rare = self.rare.borrow();
        rare.as_ref()
            .is_some_and(|it| it.passes.iter().any(|it| it.is_for(gate)))
    }

    /// Keeps a pass until the work ends.
    pub fn keep(&self, pass: Pass) {
        self.with_rare(|it| it.passes.push(pass));
    }

    pub fn give_up(&self, gate: &Arc<Gate>) {
        self.with_rare(|it| it.passes.retain(|pass| !pass.is_for(gate)));
    }

    #[inline]
    #[must_use]
    pub fn overdue(&self) -> Option<(u64, u64)> {
        self.rare.borrow().as_ref()?.overdue
    }

    pub fn with_rare<T>(&self, change: impl FnOnce(&mut Rare) -> T) -> T {
        change(self.rare.borrow_mut().get_or_insert_default())
    }
}
