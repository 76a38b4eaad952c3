//! The loop of one router thread: it waits for its sockets with epoll, and polls the sessions that they wake.
//!
//! tokio's scheduler and I/O driver took a third of a statement's instructions, so they are not on that path. A tokio
//! runtime on a helper thread still serves timers, DNS and the sockets of binary log streams, and tasks of
//! `spawn_local` run here in a `LocalSet`.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, Timespec, eventfd};
use rustix::io::Errno;
use tokio::task::LocalSet;

/// The most events that one wait returns.
const EVENTS_MAX: usize = 256;
/// How often tasks may wake each other before the loop looks at its sockets again.
const ROUNDS_MAX: usize = 8;
/// How much work a task may do in one poll. Without a limit, one large result could keep the thread for itself.
const BUDGET: u32 = 1_024;
/// The share of [`BUDGET`] that a system call costs.
pub(super) const SYSTEM_CALL: u32 = 32;
/// The epoll token of the eventfd by which other threads wake the loop.
const BELL: u64 = u64::MAX;
/// The index of the future that [`run`] was given.
const MAIN: usize = usize::MAX;
/// Readiness for writing is asked for only after a write would have blocked. A Unix socket would otherwise report it,
/// and wake the thread, each time that the server reads a statement.
const READING: EventFlags = EventFlags::IN
    .union(EventFlags::RDHUP)
    .union(EventFlags::ET);

thread_local! {
    static CURRENT: RefCell<Option<Rc<EventLoop>>> = const { RefCell::new(None) };
}

/// What is known about a socket's readiness, and the task that waits for it.
#[derive(Default)]
pub(super) struct Readiness {
    pub may_read: Cell<bool>,
    pub may_write: Cell<bool>,
    /// The peer has closed or reset the connection. No further event will say so.
    pub is_closed: Cell<bool>,
    is_awaited: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

/// A vector whose free places are used again.
struct Slots<T> {
    all: Vec<Option<T>>,
    free: Vec<usize>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    state: Arc<TaskWaker>,
    waker: Waker,
}

struct TaskWaker {
    index: usize,
    is_queued: AtomicBool,
    queue: Arc<Queue>,
}

/// The tasks that were woken, by this thread or another.
struct Queue {
    woken: Mutex<Woken>,
    bell: OwnedFd,
}

#[derive(Default)]
struct Woken {
    tasks: Vec<usize>,
    /// The loop waits in epoll, so the next task that is woken must ring the bell.
    is_asleep: bool,
}

pub(super) struct EventLoop {
    epoll: OwnedFd,
    queue: Arc<Queue>,
    sockets: RefCell<Slots<Rc<Readiness>>>,
    tasks: RefCell<Slots<Box<Task>>>,
    budget: Cell<u32>,
    /// The tasks that have used up their budget. They go on after the next look at the sockets.
    paused: RefCell<Vec<Waker>>,
    /// A task has passed [`after_sessions`] since the last look at the sockets.
    has_run_login: Cell<bool>,
}

/// Runs `main` on this thread until it ends, and then drops the tasks that are left.
pub fn run<T>(main: impl Future<Output = T>) -> io::Result<T> {
    let helper = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("router-timers")
        .enable_io()
        .enable_time()
        .build()?;
    let _timers = helper.enter();
    let local = LocalSet::new();
    let _local = local.enter();
    let events = Rc::new(EventLoop::new()?);
    CURRENT.set(Some(Rc::clone(&events)));
    let result = events.block_on(pin!(local.run_until(main)));
    // The tasks' sockets refer to the loop, so they would otherwise stay open.
    let tasks = events.tasks.take();
    drop(tasks);
    CURRENT.set(None);
    result
}

/// Starts a task on this thread's loop. It costs less to wake than one of `spawn_local`, but has no handle.
pub fn spawn(future: impl Future<Output = ()> + 'static) -> io::Result<()> {
    let events = EventLoop::current()?;
    let mut tasks = events.tasks.borrow_mut();
    let index = tasks.reserve();
    let state = events.waker_for(index);
    let waker = Waker::from(Arc::clone(&state));
    waker.wake_by_ref();
    let future = Box::pin(future);
    tasks.all[index] = Some(Box::new(Task {
        future,
        state,
        waker,
    }));
    Ok(())
}

/// Lets the thread's other sessions run now and then. For loops that may go on for long without using a client's socket.
pub fn share_thread() -> impl Future<Output = ()> {
    std::future::poll_fn(|context| {
        CURRENT.with_borrow(|events| match events {
            Some(events) => events.spend(1, context),
            None => Poll::Ready(()),
        })
    })
}

/// Lets one step of a login run for each look at the sockets. A step of a TLS handshake takes as long as dozens of
/// statements, so a session must not wait for several. `Pending`: the task is woken after the sessions.
pub(super) fn after_sessions(context: &Context<'_>) -> Poll<()> {
    CURRENT.with_borrow(|events| match events {
        Some(events) if events.has_run_login.replace(true) => events.pause(context),
        _ => Poll::Ready(()),
    })
}

impl EventLoop {
    fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let bell = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // With an edge trigger each write is an event, so the counter need never be read.
        let ringing = EventFlags::IN | EventFlags::ET;
        epoll::add(&epoll, &bell, EventData::new_u64(BELL), ringing)?;
        let woken = Mutex::default();
        Ok(Self {
            epoll,
            queue: Arc::new(Queue { woken, bell }),
            sockets: RefCell::default(),
            tasks: RefCell::default(),
            budget: Cell::new(BUDGET),
            paused: RefCell::default(),
            has_run_login: Cell::new(false),
        })
    }

    pub(super) fn current() -> io::Result<Rc<Self>> {
        let current = CURRENT.with_borrow(Clone::clone);
        current.ok_or_else(|| io::Error::other("this thread has no event loop"))
    }

    pub(super) fn unwatch(&self, socket: BorrowedFd<'_>) {
        // This fails only if it is not watched.
        let _ = epoll::delete(&self.epoll, socket);
    }

    fn waker_for(&self, index: usize) -> Arc<TaskWaker> {
        Arc::new(TaskWaker {
            index,
            is_queued: AtomicBool::new(false),
            queue: Arc::clone(&self.queue),
        })
    }

    fn block_on<T>(&self, mut main: Pin<&mut impl Future<Output = T>>) -> io::Result<T> {
        let state = self.waker_for(MAIN);
        let waker = Waker::from(Arc::clone(&state));
        waker.wake_by_ref();
        let (mut events, mut batch) = (Vec::with_capacity(EVENTS_MAX), Vec::new());
        loop {
            let mut may_sleep = false;
            for _ in 0..ROUNDS_MAX {
                let mut woken = self.queue.lock();
                if woken.tasks.is_empty() {
                    may_sleep = self.paused.borrow().is_empty();
                    woken.is_asleep = may_sleep;
                    break;
                }
                std::mem::swap(&mut woken.tasks, &mut batch);
                drop(woken);
                for index in batch.drain(..) {
                    self.budget.set(BUDGET);
                    if index != MAIN {
                        self.poll_task(index);
                    } else if let Poll::Ready(result) = state.poll(main.as_mut(), &waker) {
                        return Ok(result);
                    }
                }
            }
            self.wait(&mut events, may_sleep)?;
        }
    }

    fn poll_task(&self, index: usize) {
        // A socket may still have the waker of a task that has ended.
        let Some(mut task) = self.tasks.borrow_mut().all[index].take() else {
            return;
        };
        if task
            .state
            .poll(task.future.as_mut(), &task.waker)
            .is_ready()
        {
            drop(task);
            self.tasks.borrow_mut().free.push(index);
        } else {
            self.tasks.borrow_mut().all[index] = Some(task);
        }
    }

    /// Looks at the sockets, and wakes the tasks that wait for them.
    fn wait(&self, events: &mut Vec<Event>, may_sleep: bool) -> io::Result<()> {
        let at_once = Timespec::default();
        let timeout = (!may_sleep).then_some(&at_once);
        let waited = epoll::wait(&self.epoll, spare_capacity(events), timeout);
        self.queue.lock().is_asleep = false;
        self.has_run_login.set(false);
        match waited {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let sockets = self.sockets.borrow();
        for Event { flags, data, .. } in events.drain(..) {
            if let Some(Some(readiness)) = sockets.all.get(data.u64() as usize) {
                readiness.note(flags);
            }
        }
        if !may_sleep {
            self.paused.take().into_iter().for_each(Waker::wake);
        }
        Ok(())
    }

    /// Adds a socket, and returns its token. It leaves epoll when it is closed.
    pub(super) fn add(&self, socket: BorrowedFd<'_>, state: &Rc<Readiness>) -> io::Result<usize> {
        let mut sockets = self.sockets.borrow_mut();
        let token = sockets.reserve();
        let data = EventData::new_u64(token as u64);
        if let Err(error) = epoll::add(&self.epoll, socket, data, READING) {
            sockets.free.push(token);
            return Err(error.into());
        }
        sockets.all[token] = Some(Rc::clone(state));
        Ok(token)
    }

    pub(super) fn remove(&self, token: usize) {
        let mut sockets = self.sockets.borrow_mut();
        sockets.all[token] = None;
        sockets.free.push(token);
    }

    /// Turns the events for a socket that has become writable on or off.
    pub(super) fn watch_writing(
        &self,
        (socket, token): (BorrowedFd<'_>, usize),
        is_wanted: bool,
    ) -> io::Result<()> {
        let mut flags = READING;
        flags.set(EventFlags::OUT, is_wanted);
        let data = EventData::new_u64(token as u64);
        Ok(epoll::modify(&self.epoll, socket, data, flags)?)
    }

    /// Charges work to the running task. `Pending`: it has to let the others run first, and is woken after them.
    #[inline]
    pub(super) fn spend(&self, work: u32, context: &Context<'_>) -> Poll<()> {
        match self.budget.get().checked_sub(work) {
            Some(left) => {
                self.budget.set(left);
                Poll::Ready(())
            }
            None => self.pause(context),
        }
    }

    #[cold]
    fn pause(&self, context: &Context<'_>) -> Poll<()> {
        self.paused.borrow_mut().push(context.waker().clone());
        Poll::Pending
    }
}

impl Readiness {
    /// Has the task woken at the socket's next event.
    #[inline]
    pub fn wake_later(&self, context: &Context<'_>) {
        self.is_awaited.set(true);
        let mut waker = self.waker.borrow_mut();
        if !waker
            .as_ref()
            .is_some_and(|it| it.will_wake(context.waker()))
        {
            *waker = Some(context.waker().clone());
        }
    }

    fn note(&self, flags: EventFlags) {
        let has_failed = flags.intersects(EventFlags::HUP | EventFlags::ERR);
        let is_closed = has_failed || flags.contains(EventFlags::RDHUP);
        if is_closed {
            self.is_closed.set(true);
        }
        if is_closed || flags.contains(EventFlags::IN) {
            self.may_read.set(true);
        }
        if has_failed || flags.contains(EventFlags::OUT) {
            self.may_write.set(true);
        }
        if self.is_awaited.replace(false)
            && let Some(waker) = &*self.waker.borrow()
        {
            waker.wake_by_ref();
        }
    }
}

impl TaskWaker {
    #[inline]
    fn poll<F: Future + ?Sized>(&self, future: Pin<&mut F>, waker: &Waker) -> Poll<F::Output> {
        // A swap, so that the poll sees what was written before a wake that found the task already queued.
        self.is_queued.swap(false, Ordering::AcqRel);
        future.poll(&mut Context::from_waker(waker))
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut woken = self.queue.lock();
        woken.tasks.push(self.index);
        let is_asleep = std::mem::take(&mut woken.is_asleep);
        drop(woken);
        if is_asleep {
            // This fails only after 2^64 writes.
            let _ = rustix::io::write(&self.queue.bell, &1_u64.to_ne_bytes());
        }
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Woken> {
        self.woken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        let (all, free) = (Vec::new(), Vec::new());
        Self { all, free }
    }
}

impl<T> Slots<T> {
    fn reserve(&mut self) -> usize {
        self.free.pop().unwrap_or_else(|| {
            self.all.push(None);
            self.all.len() - 1
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn tasks_are_woken_by_timers_local_tasks_and_other_threads() {
        let (to_thread, in_thread) = oneshot::channel::<oneshot::Sender<u8>>();
        let thread = std::thread::spawn(|| in_thread.blocking_recv().unwrap().send(7).unwrap());
        let found = run(async {
            let (done, result) = oneshot::channel();
            let task = async {
                tokio::time::sleep(Duration::from_millis(2)).await;
                let (answer, answered) = oneshot::channel();
                to_thread.send(answer).unwrap();
                let local = tokio::task::spawn_local(answered);
                done.send(local.await.unwrap().unwrap()).unwrap();
            };
            spawn(task).unwrap();
            result.await.unwrap()
        });
        assert_eq!(found.unwrap(), 7);
        thread.join().unwrap();
    }

    #[test]
    fn a_task_that_never_waits_lets_others_run_and_is_dropped_with_the_loop() {
        let count = Rc::new(Cell::new(0));
        let counted = Rc::clone(&count);
        let endless = async move {
            loop {
                share_thread().await;
                counted.update(|it| it + 1);
            }
        };
        let main = async {
            spawn(endless).unwrap();
            while count.get() < 10 * BUDGET {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        run(main).unwrap();
        assert_eq!(Rc::strong_count(&count), 1);
    }
}
