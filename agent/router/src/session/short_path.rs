//! The short path: serves the common statement by one plain function, without a future or an allocation.
//!
//! That is a query, DML, BEGIN, COMMIT or ROLLBACK for one server, as text or prepared, whose answer arrives in one
//! piece. The function never waits for anything but the two sockets, and never reports an error. At anything unusual it
//! hands the statement to the full path as far as it has come, so failovers, retries and errors are handled only there.

mod known;
mod recognise;
mod shard_statements;

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::time::{Sleep, sleep_until};
use vt_wire::scanner::Summary;

pub use self::known::KnownStatements;
use self::known::Scope;
use super::memory::COUNTED_LENGTH_MIN;
use super::{End, Incoming, Session};
use crate::backend::attempt::Progress;
use crate::backend::settle::settle;
use crate::backend::{Begun, Request, at_once};
use crate::execute::record;
use crate::net::socket::give_back;
use crate::observe::metrics::QueryKind;
use crate::observe::processlist::Kill;
use crate::state::{Lease, State};

/// Why the short path cannot go on, and with what the full path continues.
pub(super) enum Handover {
    /// Nothing was begun: the full path waits for the next command, or finds it in the client's input.
    Waiting,
    /// As `Waiting`, after a read from the client that failed, found the end or brought much.
    Read(io::Result<usize>),
    /// The client has sent nothing for its `wait_timeout`.
    Idle,
    Statement(Box<Statement>),
    /// The statement is over, but the client's socket has not taken all of its answer.
    Unwritten(Vec<u8>),
    Ended(End),
}

/// A client's command that was admitted, with its request to a server.
pub(super) struct Statement {
    pub incoming: Incoming,
    pub request: Request,
    pub kind: QueryKind,
}

/// Where the statement was sent, whose answer is awaited.
struct Running {
    lease: Lease,
    started: Instant,
    was_unused: bool,
}

/// What the short path keeps between two polls of a session.
pub(super) struct ShortPath {
    known: Rc<KnownStatements>,
    /// The statements known for the session's user, database and settings. The full path may change all of these.
    scope: Option<Rc<Scope>>,
    /// It stays here from its admission to its end, because it is large, and each move copies it.
    statement: Option<Statement>,
    running: Option<Running>,
    alarm: Option<Pin<Box<Sleep>>>,
    /// The `wait_timeout` that the session has set, and the time at which it expires.
    idle_limit: Option<(Duration, Instant)>,
}

impl ShortPath {
    pub(super) fn new(known: Rc<KnownStatements>) -> Self {
        Self {
            known,
            scope: None,
            statement: None,
            running: None,
            alarm: None,
            idle_limit: None,
        }
    }

    /// Continues after the full path, which may have changed anything about the session.
    pub(super) fn resume(&mut self, state: &State) {
        self.scope = None;
        let seconds = state.number_setting(b"wait_timeout");
        let limit = seconds.map(Duration::from_secs);
        self.idle_limit = limit.and_then(|it| Some((it, Instant::now().checked_add(it)?)));
    }

    /// Serves the session's statements until one needs the full path.
    pub(super) fn poll(
        &mut self,
        session: &mut Session,
        context: &mut Context<'_>,
    ) -> Poll<Handover> {
        session.state.process.wake_at_news(context.waker());
        loop {
            let step = match self.running {
                None => self.begin(session, context),
                Some(_) => self.finish(session, context),
            };
            match step {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(handover)) => return Poll::Ready(handover),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Reads the next command, and sends it to its server.
    fn begin(
        &mut self,
        session: &mut Session,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Handover>> {
        let deadline = session.transaction_deadline();
        if !session.shared.is_serving.load(Ordering::Acquire)
            || session.state.process.order() == Some(Kill::Connection)
            || session.state.work.overdue().is_some()
            || deadline.is_some_and(|it| has_passed(&mut self.alarm, it, context))
        {
            return Poll::Ready(Err(Handover::Waiting));
        }
        let client = &mut session.client.channel;
        if client.input().is_empty() {
            match client.poll_fill(context) {
                Poll::Ready(Ok(1..COUNTED_LENGTH_MIN)) => {}
                Poll::Ready(read) => return Poll::Ready(Err(Handover::Read(read))),
                Poll::Pending => match self.idle_limit {
                    Some((_, end)) if has_passed(&mut self.alarm, end, context) => {
                        return Poll::Ready(Err(Handover::Idle));
                    }
                    _ => return Poll::Pending,
                },
            }
        }
        let started = Instant::now();
        let is_in_time = deadline.is_none_or(|it| started < it);
        let Some(request) = is_in_time.then(|| self.admit(session, started)).flatten() else {
            return Poll::Ready(Err(Handover::Waiting));
        };
        let state = &mut session.state;
        // Only the full path fills in a span, and checks snapshots.
        let is_simple = request.span.is_none()
            && session
                .transaction
                .may_read_at_once(&session.worker, state, request);
        let lease = is_simple
            .then(|| at_once::acquire(&session.worker, state, request))
            .flatten();
        let Some(mut lease) = lease else {
            return Poll::Ready(Err(self.hand_over(None)));
        };
        let was_unused = session.transaction.before_request(state, request);
        let progress = at_once::send(state, &mut lease, request, context);
        let running = Running {
            lease,
            started,
            was_unused,
        };
        if progress != Progress::Sent {
            return Poll::Ready(Err(self.hand_over(Some(running.begun(progress)))));
        }
        self.running = Some(running);
        Poll::Ready(Ok(()))
    }

    /// Reads the answer of the running statement, and forwards it.
    fn finish(
        &mut self,
        session: &mut Session,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Handover>> {
        let (Some(running), Some(statement)) = (&mut self.running, &mut self.statement) else {
            return Poll::Ready(Ok(()));
        };
        let (state, client) = (&mut session.state, &mut session.client.channel);
        let (lease, request) = (&mut running.lease, &statement.request);
        let relayed = match lease.connection.channel.poll_fill(context) {
            Poll::Ready(Ok(1..)) => at_once::relay(state, (lease, request), client, context),
            Poll::Ready(_) => None,
            Poll::Pending => {
                let deadline = session
                    .worker
                    .statement_time_max
                    .map(|it| running.started + it);
                let has_news = state.process.order().is_some()
                    || !session.worker.topology.is_current(&lease.place.snapshot)
                    || client.has_closed(context)
                    || deadline.is_some_and(|it| has_passed(&mut self.alarm, it, context));
                if !has_news {
                    return Poll::Pending;
                }
                None
            }
        };
        let Some(running) = self.running.take() else {
            return Poll::Ready(Ok(()));
        };
        let Some((summary, rest)) = relayed else {
            return Poll::Ready(Err(self.hand_over(Some(running.begun(Progress::Sent)))));
        };
        let now = running.end(session, statement, &summary);
        self.statement = None;
        if let Some((limit, end)) = &mut self.idle_limit {
            *end = now + *limit;
        }
        Poll::Ready(match rest {
            Ok(None) => Ok(()),
            Ok(Some(rest)) => Err(Handover::Unwritten(rest)),
            Err(error) => Err(Handover::Ended(error.into())),
        })
    }

    #[cold]
    fn hand_over(&mut self, begun: Option<Begun>) -> Handover {
        let Some(mut statement) = self.statement.take() else {
            return Handover::Waiting;
        };
        statement.request.begun = begun.map(Box::new);
        Handover::Statement(Box::new(statement))
    }
}

impl Running {
    fn begun(self, progress: Progress) -> Begun {
        Begun {
            lease: self.lease,
            started: self.started,
            progress,
        }
    }

    /// Does what the full path does after an answer. Returns the current time.
    fn end(self, session: &mut Session, statement: &mut Statement, summary: &Summary) -> Instant {
        let Statement {
            incoming,
            request,
            kind,
        } = statement;
        let (worker, state) = (&*session.worker, &mut session.state);
        settle(worker, state, self.lease, request, summary);
        session
            .transaction
            .note_start(worker, state, request, self.was_unused, true);
        let now = Instant::now();
        worker.metrics.count_query(*kind);
        worker.metrics.own.short_path.add(1);
        record(worker, state, request, Ok(summary), now - self.started);
        if request.ends_transaction.is_some() {
            session.transaction_since = None;
        }
        session.context.diagnostics = None;
        session.client.answered_error = summary.error;
        give_back(std::mem::take(&mut request.wire));
        incoming.finish();
        session.end_command(&Ok(()), now);
        now
    }
}

/// Whether `deadline` has passed. If not, the task is woken by then. An earlier alarm is left to ring first, so that
/// statements with a time limit need not set a timer each.
fn has_passed(
    alarm: &mut Option<Pin<Box<Sleep>>>,
    deadline: Instant,
    context: &mut Context<'_>,
) -> bool {
    let deadline = deadline.into();
    let alarm = alarm.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
    if alarm.deadline() > deadline {
        alarm.as_mut().reset(deadline);
    }
    while alarm.as_mut().poll(context).is_ready() {
        if alarm.deadline() == deadline {
            return true;
        }
        alarm.as_mut().reset(deadline);
    }
    false
}
