//! Runs a command on one server: waits during a change of primary, retries what certainly did not run, and otherwise
//! reports an unknown outcome.
//!
//! A statement that may have run is retried only if running it twice is harmless, and then only once.

use std::io::ErrorKind;
use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;
use vt_proto::topology::TabletKind;
use vt_wire::ServerStatus;
use vt_wire::scanner::Summary;

use super::acquire::acquire;
use super::attempt::{Attempt, Exchange, Obstacle, Progress};
use super::retry::{Retries, wait};
use super::settle::{after_loss, keep_if_whole, settle, survive_loss};
use super::sink::Sink;
use super::{Failure, Request, Worker, internal};
use crate::error::RouterError;
use crate::pool::connection::Connection;
use crate::pool::place::ServerPlace;
use crate::spans::Server;
use crate::state::{Lease, Role, State};

/// Runs `request` and sends its response to `sink`.
pub async fn run(
    worker: &Worker,
    state: &mut State,
    sink: &mut Sink<'_>,
    request: &mut Request,
) -> Result<Summary, Failure> {
    let mut retries = Retries::default();
    loop {
        let since = request.span.is_some().then(Instant::now);
        let (lease, started, progress) = match request.begun.take() {
            Some(begun) => (begun.lease, Some(begun.started.into()), begun.progress),
            None => {
                let acquired = pin!(acquire(worker, state, request, &mut retries));
                let lease = pin!(unless_closed(sink, acquired)).await?;
                (lease, None, Progress::Unsent)
            }
        };
        let (mut connection, place) = (lease.connection, lease.place);
        note_attempt(request, since, (&place, &connection));
        let mut exchange = Exchange {
            worker,
            place: &place,
            connection: &mut connection,
            sink,
            state,
        };
        let attempt = pin!(exchange.run(request, started, progress)).await;
        let why = match attempt {
            Attempt::Answered(summary) => {
                let lease = Lease { connection, place };
                settle(worker, state, lease, request, &summary);
                return Ok(summary);
            }
            Attempt::Client(error) => {
                worker.pool.abandon(place.endpoint(), connection);
                return Err(Failure::Client(error));
            }
            Attempt::Refused(error) => {
                connection.note_error(error.code());
                keep_if_whole(worker, state, connection, place);
                return Err(error.into());
            }
            Attempt::NotRun(Obstacle::UnknownStatement) if !retries.was_forgotten => {
                retries.was_forgotten = true;
                state.lease = Some(Lease { connection, place });
                continue;
            }
            Attempt::NotRun(Obstacle::UnknownStatement) => {
                keep_if_whole(worker, state, connection, place);
                return Err(RouterError::UnknownStatement(0).into());
            }
            Attempt::NotRun(_) | Attempt::Lost { .. } if connection.deferred.begins => {
                Box::pin(begin_again(worker, state, Lease { connection, place })).await?;
                continue;
            }
            Attempt::NotRun(why) => {
                drop(connection);
                survive_loss(state, place.replica_set.to_string(), request)?;
                why
            }
            Attempt::Lost { sent_any, boundary } => {
                let lost = (connection, &*place);
                check_repeat(state, lost, request, (sent_any, boundary), &mut retries)?;
                Obstacle::Broken
            }
        };
        let next = before_next(worker, state, &place, request, &mut retries, why);
        Box::pin(next).await?;
    }
}

/// Stops waiting when the client leaves, or an overloaded server would work only for clients that have given up.
async fn unless_closed(
    sink: &mut Sink<'_>,
    acquired: impl Future<Output = Result<Lease, RouterError>>,
) -> Result<Lease, Failure> {
    tokio::select! {
        biased;
        lease = acquired => Ok(lease?),
        () = sink.closed() => Err(Failure::Client(ErrorKind::ConnectionReset.into())),
    }
}

/// Begins a transaction on another connection, after the first was lost before it had confirmed the beginning.
async fn begin_again(worker: &Worker, state: &mut State, mut lost: Lease) -> Result<(), Failure> {
    let statements = std::mem::take(&mut lost.connection.deferred.statements);
    // The idle connections to the same server are probably broken too.
    drop(lost.place.bucket.take_stale(Instant::now(), Duration::ZERO));
    state.lease = Some(lost);
    let target = state.lease_target();
    state.lease = None;
    let open = ServerStatus::IN_TRANSACTION.with(ServerStatus::IN_TRANSACTION_READONLY);
    state.status = state.status.without(open);
    state.pins.next_transaction = false;
    for sql in &statements {
        let mut begin = internal::beginning(sql, state, target.as_ref())?;
        internal::run(worker, state, &mut begin).await?;
    }
    Ok(())
}

/// Closes a connection whose response was lost. Fails unless the request may run again.
fn check_repeat(
    state: &mut State,
    (mut connection, place): (Box<Connection>, &ServerPlace),
    request: &Request,
    (sent_any, boundary): (bool, Option<u8>),
    retries: &mut Retries,
) -> Result<(), Failure> {
    // If the connection is intact, the router itself abandoned it because the server was replaced.
    let has_ended = connection.channel.is_disturbed();
    drop(connection);
    let replica_set = place.replica_set.to_string();
    after_loss(state, replica_set.clone(), request, sent_any, boundary)?;
    if retries.was_so_before(has_ended) {
        return Err(RouterError::OutcomeUnknown { replica_set }.into());
    }
    Ok(())
}

/// Adds an attempt to the request's tracing span, if it has one: its server, and its wait for a connection.
fn note_attempt(
    request: &mut Request,
    since: Option<Instant>,
    (place, connection): (&ServerPlace, &Connection),
) {
    let (Some(span), Some(since)) = (&mut request.span, since) else {
        return;
    };
    span.attempts += 1;
    span.waited += since.elapsed();
    span.server = Some(Server {
        endpoint: place.endpoint().clone(),
        role: match place.kind {
            None => Role::Primary.name(),
            Some(TabletKind::Replica) => Role::Replica.name(),
            Some(TabletKind::Rdonly) => Role::Rdonly.name(),
        },
        connection: connection.number,
    });
}

/// Prepares for the retry of an attempt, and waits if necessary.
async fn before_next(
    worker: &Worker,
    state: &mut State,
    place: &ServerPlace,
    request: &Request,
    retries: &mut Retries,
    why: Obstacle,
) -> Result<(), RouterError> {
    if why == Obstacle::ReadOnly && !place.is_primary() {
        // The statement looked read-only but tried to write, so retry it on the primary.
        retries.at_primary = true;
        return Ok(());
    }
    if why == Obstacle::Broken {
        // The idle connections to the same server are probably broken too.
        drop(place.bucket.take_stale(Instant::now(), Duration::ZERO));
        if !std::mem::replace(&mut retries.was_broken, true) {
            return Ok(());
        }
        if !place.is_primary() {
            worker.shun(place.endpoint());
            return Ok(());
        }
    }
    wait(
        worker,
        state,
        &place.replica_set.to_string(),
        request,
        retries,
        Role::Primary,
    )
    .await
}
