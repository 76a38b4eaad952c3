//! Admission control for calls of operators and tools: a limit per connection, a total limit, and fair turns between
//! connections. Calls beyond the limits are refused at once and may be retried. Agents, routers and members bypass it,
//! so that a flood of calls cannot delay their few streams.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, Request, Response},
    middleware::Next,
};
use tokio::{sync::oneshot, time::timeout};
use tonic::{Status, transport::server::TcpConnectInfo};

use super::{error, roles::right};
use crate::node::Handle;

/// The limit of concurrent calls for one connection: as many as benefit from being written in one batch.
const RUNNING_PER_CONNECTION_MAX: usize = 128;
/// The limit of queued calls for one connection.
const WAITING_PER_CONNECTION_MAX: usize = 64;
/// The limit of concurrent calls for all connections. It is far below the capacity of the main loop's queue, so that
/// agents' reports still fit into that queue and wait only a few iterations.
const RUNNING_MAX: usize = 1_024;
/// How long a call may wait in the queue before it is refused.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// The request header with the caller's timeout.
const TIMEOUT_HEADER: &str = "grpc-timeout";

tokio::task_local! {
    /// The deadline of the current call, on the node's monotonic clock.
    static DEADLINE_MS: Option<u64>;
}

/// The deadline of the call that this task serves. None if it has no timeout.
pub(super) fn deadline_ms() -> Option<u64> {
    DEADLINE_MS
        .try_with(|deadline_ms| *deadline_ms)
        .ok()
        .flatten()
}

/// Middleware for calls of operators and viewers: waits until the call is admitted, and stores its deadline.
pub(super) async fn admit(
    State(admission): State<Admission>,
    request: Request<Body>,
    next: Next,
) -> Response<Body> {
    // The table of roles decides which calls are limited, so that no service can be forgotten here.
    let method = request.uri().path().trim_start_matches('/');
    if !right(method).is_some_and(|(_, right)| right.audited()) {
        return next.run(request).await;
    }
    let deadline_ms = timeout_of(request.headers()).map(Handle::deadline_in);
    let info = request.extensions().get::<TcpConnectInfo>();
    // Callers with an unknown address share one queue.
    let connection = info.and_then(TcpConnectInfo::remote_addr);
    let turn = match admission.enter(connection) {
        Ok(turn) => turn,
        Err(status) => return status.into_http(),
    };
    match timeout(TURN_TIMEOUT, turn.come()).await {
        Ok(_place) => DEADLINE_MS.scope(deadline_ms, next.run(request)).await,
        Err(_) => busy("the coordinator is overloaded").into_http(),
    }
}

fn busy(why: &str) -> Status {
    error::exhausted(format!("{why}: try again in a moment"))
}

/// Parses the gRPC timeout header: up to eight digits and a unit.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT_HEADER)?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = number.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.saturating_mul(3_600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

type Connection = Option<SocketAddr>;

/// The running and queued calls of one connection.
#[derive(Default)]
struct ConnectionQueue {
    running: usize,
    waiting: VecDeque<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Turns {
    running: usize,
    lines: BTreeMap<Connection, ConnectionQueue>,
    /// The connections that have queued calls, in round-robin order.
    order: VecDeque<Connection>,
}

/// Tracks the running and queued calls of all connections.
#[derive(Clone, Default)]
pub struct Admission {
    turns: Arc<Mutex<Turns>>,
}

impl Admission {
    /// Queues a call. Fails if its connection has too many queued calls already.
    fn enter(&self, connection: Connection) -> Result<WaitingCall, Status> {
        let (sender, receiver) = oneshot::channel();
        let mut turns = self.lock();
        let line = turns.lines.entry(connection).or_default();
        if line.waiting.len() >= WAITING_PER_CONNECTION_MAX {
            return Err(busy("this connection has too many calls in progress"));
        }
        line.waiting.push_back(sender);
        if line.waiting.len() == 1 {
            turns.order.push_back(connection);
        }
        turns.start();
        drop(turns);
        Ok(WaitingCall {
            admission: self.clone(),
            connection,
            receiver,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn leave(&self, connection: Connection) {
        let mut turns = self.lock();
        turns.leave(connection);
        turns.start();
    }
}

impl Turns {
    /// Admits queued calls up to the limits, round-robin over the connections.
    fn start(&mut self) {
        let mut passed = 0;
        while self.running < RUNNING_MAX
            && passed < self.order.len()
            && let Some(connection) = self.order.pop_front()
        {
            let Some(line) = self.lines.get_mut(&connection) else {
                continue;
            };
            if line.running >= RUNNING_PER_CONNECTION_MAX {
                self.order.push_back(connection);
                passed += 1;
                continue;
            }
            let next = line.waiting.pop_front();
            if !line.waiting.is_empty() {
                self.order.push_back(connection);
            }
            // The queued call may have been cancelled.
            if next.is_some_and(|sender| sender.send(()).is_ok()) {
                line.running += 1;
                self.running += 1;
            }
            self.forget(connection);
            passed = 0;
        }
    }

    fn leave(&mut self, connection: Connection) {
        self.running -= 1;
        if let Some(line) = self.lines.get_mut(&connection) {
            line.running -= 1;
        }
        self.forget(connection);
    }

    /// Removes the entry of a connection that has no calls.
    fn forget(&mut self, connection: Connection) {
        let line = self.lines.get(&connection);
        if line.is_some_and(|line| line.running == 0 && line.waiting.is_empty()) {
            self.lines.remove(&connection);
        }
    }
}

/// A call that is queued, or has just been admitted.
struct WaitingCall {
    admission: Admission,
    connection: Connection,
    receiver: oneshot::Receiver<()>,
}

impl WaitingCall {
    async fn come(mut self) -> RunningCall {
        // This cannot fail: the sender is never dropped before it has sent.
        drop((&mut self.receiver).await);
        RunningCall {
            admission: self.admission.clone(),
            connection: self.connection,
        }
    }
}

impl Drop for WaitingCall {
    /// Frees the slot if the call was admitted but cancelled before it began.
    fn drop(&mut self) {
        self.receiver.close();
        if self.receiver.try_recv().is_ok() {
            self.admission.leave(self.connection);
        }
    }
}

/// The slot of a running call. Dropping it admits the next call.
struct RunningCall {
    admission: Admission,
    connection: Connection,
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.admission.leave(self.connection);
    }
}

#[cfg(test)]
mod tests;
