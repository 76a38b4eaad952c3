//! The registry of this router's sessions and their current statements, used by SHOW PROCESSLIST and KILL.
//!
//! It does not close sessions: it signals a session, which then closes itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use atomic_waker::AtomicWaker;
use vt_proto::topology::Endpoint;

use crate::error::RouterError;

/// The most bytes of a running statement that are kept for display.
const TEXT_LENGTH_MAX: usize = 1024;

/// The command shown for an idle session.
const IDLE: &str = "Sleep";

/// The values of [`Process::deadlock`].
const NO_VICTIM: u8 = 0;
const CHOSEN: u8 = 1;
const REPORTED: u8 = 2;

/// What a KILL ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kill {
    /// The running statement.
    Query,
    /// The whole session.
    Connection,
}

/// The sessions of one router, over all its threads.
#[derive(Debug, Default)]
pub struct Processlist {
    /// The sessions by id. Bounded by the limit on client connections.
    processes: Mutex<BTreeMap<u32, Arc<Process>>>,
}

/// The state of one session that other sessions can see.
#[derive(Debug)]
pub struct Process {
    /// The number that CONNECTION_ID() shows.
    pub id: u32,
    pub peer: SocketAddr,
    pub entered: Instant,
    /// The pending kill: 0 for none, otherwise the [`Kill`] value plus 1.
    order: AtomicU8,
    /// Wakes the session's task.
    waker: AtomicWaker,
    /// Why the router has interrupted the statement: the error that replaces MySQL's "query interrupted".
    stop_reason: Mutex<Option<Box<RouterError>>>,
    /// Whether the statement was chosen as a deadlock victim, and whether the client has been told.
    deadlock: AtomicU8,
    /// The number given to the session's newest additional server connection ([`Slot`]).
    slots: AtomicU32,
    activity: Mutex<Activity>,
}

/// A guard that lists one of a session's additional connections until it is dropped.
#[derive(Debug)]
pub struct Slot {
    process: Arc<Process>,
    number: u32,
}

impl Slot {
    #[must_use]
    pub fn new(process: &Arc<Process>) -> Self {
        Self {
            number: process.slots.fetch_add(1, Ordering::Relaxed),
            process: Arc::clone(process),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let connections = &mut self.process.lock().connections;
        connections.retain(|it| it.slot != Some(self.number));
    }
}

pub struct ShownState<'a>(&'a Process);

impl Drop for ShownState<'_> {
    fn drop(&mut self) {
        self.0.set_state("");
    }
}

/// A connection to a server that a session holds or uses.
#[derive(Debug, Clone)]
pub struct UsedConnection {
    /// `None` for the session's main connection.
    slot: Option<u32>,
    pub server: Arc<Endpoint>,
    /// The connection id on the server.
    pub number: u32,
}

/// Why the next statement of a session needs the connection of its last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeptFor {
    pub transaction: bool,
    pub state: bool,
    pub next_transaction: bool,
    pub cursor: bool,
    pub diagnostics: bool,
}

impl KeptFor {
    pub fn reasons(self) -> impl Iterator<Item = &'static str> {
        let reasons = [
            (self.transaction, "an open transaction"),
            (
                self.state,
                "session state that exists only on that connection",
            ),
            (
                self.next_transaction,
                "SET TRANSACTION for the next transaction",
            ),
            (self.cursor, "an open cursor"),
            (
                self.diagnostics,
                "warnings or errors that the client may still read",
            ),
        ];
        let reasons = reasons.into_iter();
        reasons.filter_map(|(holds, why)| holds.then_some(why))
    }
}

/// What a session is currently doing.
#[derive(Debug, Clone)]
pub struct Activity {
    pub user: String,
    pub database: Option<String>,
    /// The command, under MySQL's name for it, such as `Query` or `Sleep`.
    pub command: &'static str,
    pub since: Instant,
    /// What the session is waiting for. Empty if nothing is known.
    pub state: &'static str,
    /// The running statement, truncated to `TEXT_LENGTH_MAX`.
    pub text: Vec<u8>,
    /// The text of the last command that left a transaction open. It may hold the locks that others wait for.
    pub last_text: Vec<u8>,
    /// Why the session kept its connection after its last command.
    pub kept_for: KeptFor,
    /// When the transaction began that the last command left open.
    pub transaction_since: Option<Instant>,
    pub connections: Vec<UsedConnection>,
}

impl Activity {
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.command == IDLE
    }

    #[must_use]
    pub fn has_run_for(&self, time: Duration) -> bool {
        self.command != IDLE && self.since.elapsed() >= time
    }

    fn hold(&mut self, kept_for: KeptFor, transaction_since: Option<Instant>) {
        self.kept_for = kept_for;
        self.transaction_since = transaction_since;
        if kept_for == KeptFor::default() {
            self.connections.clear();
        }
    }
}

/// A guard that keeps a session in the process list until it is dropped.
#[derive(Debug)]
pub struct Listed {
    list: Arc<Processlist>,
    process: Arc<Process>,
}

impl Processlist {
    /// Adds a session to the list.
    #[must_use]
    pub fn enter(self: &Arc<Self>, id: u32, peer: SocketAddr) -> Listed {
        let process = Arc::new(Process {
            id,
            peer,
            entered: Instant::now(),
            order: AtomicU8::new(0),
            waker: AtomicWaker::new(),
            stop_reason: Mutex::default(),
            deadlock: AtomicU8::new(NO_VICTIM),
            slots: AtomicU32::new(0),
            activity: Mutex::new(Activity {
                user: String::new(),
                database: None,
                command: "Connect",
                since: Instant::now(),
                state: "",
                text: Vec::new(),
                last_text: Vec::new(),
                kept_for: KeptFor::default(),
                transaction_since: None,
                connections: Vec::new(),
            }),
        });
        self.lock().insert(id, Arc::clone(&process));
        Listed {
            list: Arc::clone(self),
            process,
        }
    }

    #[must_use]
    pub fn find(&self, id: u32) -> Option<Arc<Process>> {
        self.lock().get(&id).cloned()
    }

    /// All sessions, ordered by id.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Process>> {
        self.lock().values().cloned().collect()
    }

    /// Whether a session with several connections has been running its statement for `time`.
    #[must_use]
    pub fn has_long_statement_on_several(&self, time: Duration) -> bool {
        self.lock().values().any(|process| {
            let activity = process.lock();
            activity.connections.len() > 1 && activity.has_run_for(time)
        })
    }

    /// For each statement that has run for `time`: its database, and whether the router is holding it.
    #[must_use]
    pub fn long_statements(&self, time: Duration) -> Vec<(String, bool)> {
        let long = |process: &Arc<Process>| {
            let activity = process.lock();
            let is_statement = matches!(activity.command, "Query" | "Execute" | "Prepare");
            (is_statement && activity.has_run_for(time)).then(|| {
                let database = activity.database.clone().unwrap_or_default();
                (database, activity.state.starts_with("Waiting"))
            })
        };
        self.all().iter().filter_map(long).collect()
    }

    /// Wakes every session to recheck its wait condition; see [`Process::until`].
    pub fn wake_all(&self) {
        self.lock().values().for_each(|it| it.waker.wake());
    }

    /// Like `wake_all`, but only for sessions that are running a command.
    pub fn wake_busy(&self) {
        let all = self.lock();
        let busy = all.values().filter(|it| it.lock().command != IDLE);
        busy.for_each(|it| it.waker.wake());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Arc<Process>>> {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Listed {
    #[must_use]
    pub fn process(&self) -> &Arc<Process> {
        &self.process
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut processes = self.list.lock();
        // Ids wrap around after two billion sessions, so this one may have been reused.
        if processes
            .get(&self.process.id)
            .is_some_and(|listed| Arc::ptr_eq(listed, &self.process))
        {
            processes.remove(&self.process.id);
        }
    }
}

impl Process {
    /// Signals the session. A later KILL QUERY does not downgrade a pending KILL CONNECTION.
    pub fn kill(&self, kill: Kill) {
        self.order.fetch_max(kill as u8 + 1, Ordering::Release);
        self.waker.wake();
    }

    /// Interrupts the statement to end a deadlock. One that has run for less than `time` began later, and is spared.
    pub fn choose_as_victim(&self, time: Duration) {
        // Under the lock, so that no other statement begins in between.
        let activity = self.lock();
        if activity.has_run_for(time) {
            self.deadlock.store(CHOSEN, Ordering::Release);
            self.kill(Kill::Query);
        }
    }

    /// Whether the interrupted statement was a deadlock's victim. If so, the caller must tell the client.
    pub fn report_deadlock(&self) -> bool {
        let (write, read) = (Ordering::AcqRel, Ordering::Acquire);
        self.deadlock
            .compare_exchange(CHOSEN, REPORTED, write, read)
            .is_ok()
    }

    /// After a command: whether the client was told that a deadlock rolled its transaction back. Resets the flag.
    pub fn take_reported_deadlock(&self) -> bool {
        self.deadlock.load(Ordering::Acquire) != NO_VICTIM
            && self.deadlock.swap(NO_VICTIM, Ordering::AcqRel) == REPORTED
    }

    /// Interrupts the statement, which then fails with `reason`.
    pub fn stop(&self, reason: RouterError) {
        *self
            .stop_reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(Box::new(reason));
        self.kill(Kill::Query);
    }

    pub fn forget_stop_reason(&self) {
        *self
            .stop_reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = None;
    }

    #[must_use]
    pub fn stop_reason(&self) -> Option<RouterError> {
        let reason = self
            .stop_reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        reason.as_deref().cloned()
    }

    /// Has the session recheck its wait condition; see [`Self::until`].
    pub fn wake(&self) {
        self.waker.wake();
    }

    /// The pending kill, if any.
    #[must_use]
    pub fn order(&self) -> Option<Kill> {
        match self.order.load(Ordering::Acquire) {
            0 => None,
            1 => Some(Kill::Query),
            _ => Some(Kill::Connection),
        }
    }

    /// Waits until `holds` returns true. It is rechecked after a KILL, a change of the router's phase and, during a
    /// command, a routing change. Only the session's own task may wait, though in several places at once.
    pub fn until(&self, mut holds: impl FnMut() -> bool) -> impl Future<Output = ()> {
        std::future::poll_fn(move |context| {
            // Register the waker before checking the condition, so that no change in between is missed.
            self.wake_at_news(context.waker());
            if holds() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
    }

    /// Has the task woken at the next event of those that [`Self::until`] names.
    pub fn wake_at_news(&self, waker: &Waker) {
        self.waker.register(waker);
    }

    /// Returns when the running statement is killed.
    pub fn interrupted(&self) -> impl Future<Output = ()> {
        self.until(|| self.order().is_some())
    }

    /// Returns when the session is killed.
    pub fn ended(&self) -> impl Future<Output = ()> {
        self.until(|| self.order() == Some(Kill::Connection))
    }

    /// Clears a pending KILL QUERY, so that later work is not interrupted.
    pub fn go_on(&self) {
        let one_statement = Kill::Query as u8 + 1;
        // A pending KILL CONNECTION is left in place.
        let _ = self
            .order
            .compare_exchange(one_statement, 0, Ordering::Acquire, Ordering::Relaxed);
    }

    /// Records the start of a command, and clears a KILL QUERY that was meant for the previous one.
    pub fn begin(&self, command: &'static str, text: &[u8], now: Instant) {
        let mut activity = self.lock();
        self.go_on();
        self.deadlock.store(NO_VICTIM, Ordering::Release);
        activity.command = command;
        activity.since = now;
        activity.text.clear();
        activity
            .text
            .extend_from_slice(&text[..text.len().min(TEXT_LENGTH_MAX)]);
    }

    /// Records the end of a command, and what the session still holds.
    pub fn end(&self, kept_for: KeptFor, transaction_since: Option<Instant>, now: Instant) {
        let mut activity = self.lock();
        activity.command = IDLE;
        activity.since = now;
        if transaction_since.is_some() && !activity.text.is_empty() {
            let activity = &mut *activity;
            std::mem::swap(&mut activity.text, &mut activity.last_text);
        }
        activity.text.clear();
        activity.hold(kept_for, transaction_since);
    }

    /// Between two commands, updates why the session keeps its connection, and when its transaction began.
    pub fn hold(&self, kept_for: KeptFor, transaction_since: Option<Instant>) {
        self.lock().hold(kept_for, transaction_since);
    }

    /// Records the server that the command goes to, and the connection's id there.
    pub fn use_connection(&self, slot: Option<&Slot>, server: &Arc<Endpoint>, number: u32) {
        let (slot, connections) = (slot.map(|it| it.number), &mut self.lock().connections);
        let used = || UsedConnection {
            slot,
            server: Arc::clone(server),
            number,
        };
        match connections.iter_mut().find(|it| it.slot == slot) {
            Some(known) if Arc::ptr_eq(&known.server, server) => known.number = number,
            Some(known) => *known = used(),
            None => connections.push(used()),
        }
    }

    /// Sets what the session is shown as waiting for. An empty string clears it.
    pub fn set_state(&self, state: &'static str) {
        self.lock().state = state;
    }

    /// Like `set_state`, until the result is dropped.
    #[must_use]
    pub fn show_state(&self, state: &'static str) -> ShownState<'_> {
        self.set_state(state);
        ShownState(self)
    }

    pub fn set_user(&self, user: &str) {
        user.clone_into(&mut self.lock().user);
    }

    pub fn set_database(&self, database: Option<String>) {
        self.lock().database = database;
    }

    #[must_use]
    pub fn activity(&self) -> Activity {
        self.lock().clone()
    }

    #[must_use]
    pub fn is_of(&self, user: &str) -> bool {
        self.lock().user == user
    }

    fn lock(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn is_over(future: impl Future<Output = ()>) -> bool {
        pin!(future).poll(&mut Context::from_waker(Waker::noop())) == Poll::Ready(())
    }

    fn listed(list: &Arc<Processlist>, id: u32) -> Listed {
        list.enter(id, "127.0.0.1:1".parse().unwrap())
    }

    #[test]
    fn a_dropped_session_is_removed_from_the_list() {
        let list = Arc::new(Processlist::default());
        let (first, second) = (listed(&list, 1), listed(&list, 2));
        assert_eq!(list.all().len(), 2);
        drop(first);
        assert!(list.find(1).is_none());
        // An id that was reused belongs to the newer session.
        let newer = listed(&list, 2);
        drop(second);
        assert!(list.find(2).is_some());
        drop(newer);
        assert!(list.all().is_empty());
    }

    #[test]
    fn kill_query_interrupts_only_the_current_statement() {
        let list = Arc::new(Processlist::default());
        let listed = listed(&list, 1);
        let process = listed.process();
        process.begin("Query", b"SELECT SLEEP(9)", Instant::now());
        assert!(!is_over(process.interrupted()));
        process.kill(Kill::Query);
        assert!(is_over(process.interrupted()) && !is_over(process.ended()));
        process.end(KeptFor::default(), None, Instant::now());
        process.begin("Query", b"SELECT 1", Instant::now());
        assert!(!is_over(process.interrupted()));
        assert_eq!(process.activity().text, b"SELECT 1");
    }

    #[test]
    fn kill_connection_is_not_undone_by_kill_query_or_a_new_command() {
        let list = Arc::new(Processlist::default());
        let listed = listed(&list, 1);
        let process = listed.process();
        process.kill(Kill::Connection);
        process.kill(Kill::Query);
        process.begin("Query", &[b'x'; 2 * TEXT_LENGTH_MAX], Instant::now());
        assert!(is_over(process.interrupted()) && is_over(process.ended()));
        assert_eq!(process.activity().text.len(), TEXT_LENGTH_MAX);
    }
}
