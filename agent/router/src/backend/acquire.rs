//! Gets the connection for a statement: the one that the session holds, or a pooled one set to the session's state.
//!
//! It waits for a primary, a replica or a free connection, but does not send the statement.

use std::pin::pin;
use std::rc::Rc;

use vt_sql::Traits;
use vt_wire::error_code::{self, ErrorCode};

use super::attempt::endpoint_text;
use super::fence::Sending;
use super::moving::{SwitchWait, wait_for_shards};
use super::reads::{awaited, has_own_writes, may_go_to_primary};
use super::relay::given_up;
use super::retry::{Retries, must_slow_down, slow_down, wait};
use super::route::{Resolution, resolve};
use super::settle::{keep_if_whole, put_back_unbound, release_diagnostics, survive_loss};
use super::{Request, Worker};
use crate::error::RouterError;
use crate::pool::CheckoutError;
use crate::pool::align::{AlignError, WantedState, align};
use crate::pool::bucket::Bucket;
use crate::pool::connection::{ConnectError, Connection};
use crate::pool::place::ServerPlace;
use crate::state::{Lease, Role, State, Xa};

/// Returns a connection for the statement, set to the session's state. Waits for a primary if necessary.
pub async fn acquire(
    worker: &Worker,
    state: &mut State,
    request: &Request,
    retries: &mut Retries,
) -> Result<Lease, RouterError> {
    if worker.topology.has_holds() {
        Box::pin(wait_for_shards(worker, state, request)).await?;
    }
    let mut lease = pin!(find(worker, state, request, retries)).await?;
    // Only now, because a new connection may have told of a switch.
    if worker.topology.has_holds() {
        lease = Box::pin(pass_fence(worker, state, (request, retries), lease)).await?;
    }
    if let Some(usage) = &lease.place.bucket.limit.usage {
        state.work.admit(&usage.ended);
    }
    // Row counts must come from the connection that ran the previous statement, with nothing run on it since.
    if request.traits.intersects(Traits::COUNTS)
        && state.answered > 0
        && !state.is_counted_by(&lease.connection)
    {
        keep_if_whole(worker, state, lease.connection, lease.place);
        return Err(RouterError::DiagnosticsLost);
    }
    Ok(lease)
}

/// Returns the lease, or a later one, once the request cannot reach the old copy of moved shards.
async fn pass_fence(
    worker: &Worker,
    state: &mut State,
    (request, retries): (&Request, &mut Retries),
    mut lease: Lease,
) -> Result<Lease, RouterError> {
    let mut wait = SwitchWait::new(worker);
    loop {
        let sending = Sending {
            state,
            request,
            place: &lease.place,
        };
        let Some(obstacle) = sending.obstacle(worker).await.transpose() else {
            return Ok(lease);
        };
        keep_if_whole(worker, state, lease.connection, lease.place);
        obstacle?.wait(worker, state, &mut wait).await?;
        lease = find(worker, state, request, retries).await?;
    }
}

async fn find(
    worker: &Worker,
    state: &mut State,
    request: &Request,
    retries: &mut Retries,
) -> Result<Lease, RouterError> {
    loop {
        let resolution = resolve(worker, state, request, retries.at_primary);
        if let Some(set) = resolution.stale_set(worker) {
            Box::pin(worker.topology.used().wait_until_current(set)).await;
            continue;
        }
        if state.lease.is_none() && state.is_pinned() {
            // The session's pinned connection was found to be unusable between two statements.
            survive_loss(state, resolution.replica_set(), request)?;
        }
        if let Resolution::Ready(place) = &resolution {
            enter_successor(worker, state, place);
            if must_slow_down(place, state, request, retries) {
                Box::pin(slow_down(worker, state, place, request, retries)).await?;
                continue;
            }
            if is_held_back(state) {
                Box::pin(wait_with_connection(worker, state, request)).await?;
                continue;
            }
        }
        if let Some(lease) = state.lease.take() {
            let kept = pin!(keep_lease(worker, state, lease, &resolution, request)).await?;
            match kept {
                Kept::Yes(it) => {
                    match pin!(check_reads(worker, state, it, request, retries)).await? {
                        Some(lease) => return Ok(lease),
                        None => continue,
                    }
                }
                Kept::No => continue,
                Kept::Later => {}
            }
        }
        let place = match resolution {
            Resolution::Ready(place) => place,
            Resolution::Refuse(error) => return Err(error),
            Resolution::Wait {
                replica_set, role, ..
            } => {
                Box::pin(wait(worker, state, &replica_set, request, retries, role)).await?;
                continue;
            }
        };
        let lent = {
            // `pin!` these large futures here, because `select!` would otherwise copy them.
            let lent = pin!(checkout(worker, state, &place));
            let given_up = pin!(given_up(worker, &place));
            tokio::select! {
                biased;
                lent = lent => lent?,
                () = state.process.interrupted() => return Err(RouterError::Interrupted),
                // The server was replaced, so choose again: if its host is down, every connection attempt would hang.
                () = given_up => continue,
            }
        };
        match lent {
            Ok(connection) => {
                let lease = Lease { connection, place };
                if let Some(it) = pin!(check_reads(worker, state, lease, request, retries)).await? {
                    return Ok(it);
                }
            }
            Err(absent) => Box::pin(go_on(worker, state, &place, absent, request, retries)).await?,
        }
    }
}

/// Whether a slow statement has to wait for an overloaded server although its session has kept a connection.
#[inline]
pub(super) fn is_held_back(state: &State) -> bool {
    let usage = state
        .lease
        .as_ref()
        .and_then(|it| it.place.bucket.limit.usage.as_ref());
    // Others may be waiting for the locks of such a session.
    usage.is_some_and(|it| it.holds_back(&state.work))
        && (!state.is_in_transaction() || state.work.began_unnamed())
        && !state.pins.has_table_locks
        && state.pins.locks.is_empty()
}

async fn wait_with_connection(
    worker: &Worker,
    state: &mut State,
    request: &Request,
) -> Result<(), RouterError> {
    if !request.traits.intersects(Traits::ASKS_BACK) {
        release_diagnostics(worker, state);
    }
    let Some(usage) = state
        .lease
        .as_ref()
        .and_then(|it| it.place.bucket.limit.usage.as_ref())
    else {
        return Ok(());
    };
    let mut deadline = None;
    tokio::select! {
        entered = worker.pool.enter_gate(usage, &state.work, &mut deadline) => Ok(entered?),
        () = state.process.interrupted() => Err(RouterError::Interrupted),
    }
}

/// Logs the session in at the next primary in advance. Otherwise all sessions would log in at once, delaying writes.
fn enter_successor(worker: &Worker, state: &mut State, place: &ServerPlace) {
    let is_known = |successor: &Rc<Bucket>| {
        let known = state.successor.as_ref();
        known.is_some_and(|known| Rc::ptr_eq(known, successor))
    };
    let Some(successor) = place.successor.as_ref().filter(|it| !is_known(it)) else {
        return;
    };
    worker
        .pool
        .open_ahead(successor, state.id, place.schema.as_ref());
    state.successor = Some(Rc::clone(successor));
}

/// Makes a read wait until its replica has applied the session's writes. `None`: another server has to answer.
async fn check_reads(
    worker: &Worker,
    state: &mut State,
    mut lease: Lease,
    request: &Request,
    retries: &mut Retries,
) -> Result<Option<Lease>, RouterError> {
    if awaited(state, request, &lease.place).is_none() {
        return Ok(Some(lease));
    }
    let has = tokio::select! {
        biased;
        has = Box::pin(has_own_writes(worker, state, &mut lease, request)) => has,
        // The connection is still waiting on the server, so it is dropped and not reused.
        () = state.process.interrupted() => return Err(RouterError::Interrupted),
    };
    if has == Ok(true) {
        return Ok(Some(lease));
    }
    if !may_go_to_primary(state, request) {
        let replica_set = lease.place.replica_set.to_string();
        let waited_ms = state.common.variables.read_wait(&worker.reads).as_millis() as u64;
        keep_if_whole(worker, state, lease.connection, lease.place);
        return Err(RouterError::ReplicaBehind {
            replica_set,
            waited_ms,
        });
    }
    if has.is_ok() {
        worker.pool.put_back(&lease.place.bucket, lease.connection);
    }
    retries.at_primary = true;
    Ok(None)
}

/// Whether the session can keep using the connection that it holds.
enum Kept {
    Yes(Lease),
    /// The connection was released; another one is needed.
    No,
    /// The primary is changing: the session keeps the connection, and the statement waits.
    Later,
}

/// Whether the request may read an insert id that has come from a sequence or another replica set.
pub(super) fn lacks_insert_id(
    worker: &Worker,
    state: &State,
    lease: &Lease,
    request: &Request,
) -> bool {
    (request.traits.intersects(Traits::LAST_INSERT_ID)
        || worker.catalog.programs_read_insert_id.get() && !request.only_ends)
        && !lease.connection.insert_id.is_for(&state.common.insert_id)
}

async fn keep_lease(
    worker: &Worker,
    state: &mut State,
    lease: Lease,
    resolution: &Resolution,
    request: &Request,
) -> Result<Kept, RouterError> {
    let in_transaction = state.is_in_transaction();
    let may_finish = in_transaction || finishes_lock(worker, state, &lease, resolution);
    let lacks_id = lacks_insert_id(worker, state, &lease, request);
    let (replica_set, schema) = match resolution {
        Resolution::Ready(place) if is_outdated(state, &lease, place, request) => {
            return Ok(Kept::No);
        }
        Resolution::Ready(place) if Rc::ptr_eq(place, &lease.place) && !lacks_id => {
            return Ok(Kept::Yes(lease));
        }
        _ if in_transaction && request.only_ends => return Ok(Kept::Yes(lease)),
        Resolution::Ready(place) => (place.replica_set.as_str(), &place.schema),
        // Work already in progress may finish while the primary is changing.
        Resolution::Wait {
            replica_set,
            schema,
            ..
        } if may_finish => (replica_set.as_str(), schema),
        Resolution::Wait { .. } => {
            state.lease = Some(lease);
            return Ok(Kept::Later);
        }
        Resolution::Refuse(error) => {
            state.lease = Some(lease);
            return Err(error.clone());
        }
    };
    let same_set = replica_set == lease.place.replica_set.as_str();
    let there = match resolution {
        Resolution::Ready(place) if place.is_same_server(&lease.place) => Some(Rc::clone(place)),
        // The transaction continues on its connection, in the schema that this request needs.
        _ if may_finish && same_set => Some(Rc::new(ServerPlace {
            schema: schema.clone(),
            ..(*lease.place).clone()
        })),
        _ => None,
    };
    if let Some(place) = there {
        return Box::pin(turn(worker, state, lease, place)).await;
    }
    if in_transaction || (state.pins.has_state() && !same_set) {
        let first = lease.place.replica_set.to_string();
        let second = replica_set.to_owned();
        state.lease = Some(lease);
        return Err(RouterError::SeveralReplicaSets { first, second });
    }
    if state.is_bound() {
        // Dropping the lease closes the connection, so session state that only it held is lost.
        return Ok(Kept::No);
    }
    put_back_unbound(worker, state, lease);
    Ok(Kept::No)
}

/// Whether the session holds a GET_LOCK() lock on a primary that is about to switch over. The switchover waits briefly
/// for the lock's release, so the router must let this session's statements through.
fn finishes_lock(worker: &Worker, state: &State, lease: &Lease, resolution: &Resolution) -> bool {
    matches!(
        resolution,
        Resolution::Wait {
            role: Role::Primary,
            ..
        }
    ) && !state.pins.locks.is_empty()
        && lease.place.is_primary()
        && !lease.place.is_replaced(&worker.topology.load())
}

/// Whether the connection has outdated privileges, and is kept only for warnings that this request does not read. It
/// must be replaced, or each access error would make the session keep it again.
pub(super) fn is_outdated(
    state: &State,
    lease: &Lease,
    place: &ServerPlace,
    request: &Request,
) -> bool {
    state.pins.diagnostics
        && !state.is_bound()
        && state.pins.xa == Xa::None
        && !request.traits.intersects(Traits::ASKS_BACK)
        && !place.bucket.has_login_of(&lease.connection)
}

/// Switches the session's connection to another `ServerPlace`, such as another schema, on the same server.
async fn turn(
    worker: &Worker,
    state: &mut State,
    mut lease: Lease,
    place: Rc<ServerPlace>,
) -> Result<Kept, RouterError> {
    let held = WantedState {
        is_held: true,
        ..wanted(state, &place)
    };
    let error = match align(&mut lease.connection, held).await {
        Ok(()) => return Ok(Kept::Yes(Lease { place, ..lease })),
        // The caller then finds the session without its connection, and reports what was lost with it.
        Err(AlignError::Replace(_)) => return Ok(Kept::No),
        Err(AlignError::Refused { code, message }) => refused(&place, &state.user, code, &message),
    };
    // These errors leave the connection and its transaction unchanged. After others, its state is unknown.
    if let RouterError::UnknownDatabase(_) | RouterError::DatabaseDenied { .. } = error {
        keep_if_whole(worker, state, lease.connection, lease.place);
    }
    Err(error)
}

pub(super) fn wanted<'a>(state: &'a State, place: &'a ServerPlace) -> WantedState<'a> {
    WantedState {
        session: state.id,
        collation: state.common.collation,
        settings: &state.common.settings,
        schema: place.schema.as_ref(),
        capabilities: state.shared_capabilities(),
        insert_id: &state.common.insert_id,
        is_held: false,
    }
}

/// The error for the client when the server rejects the database as unknown or denies access to it.
fn refused_database(place: &ServerPlace, user: &str, code: ErrorCode) -> Option<RouterError> {
    let database = place.schema.as_deref().unwrap_or_default().to_owned();
    match code {
        error_code::BAD_DATABASE => Some(RouterError::UnknownDatabase(database)),
        error_code::DATABASE_ACCESS_DENIED => Some(RouterError::DatabaseDenied {
            user: user.to_owned(),
            database,
        }),
        _ => None,
    }
}

/// Whether the server denies a schema only because its agent has not granted it yet. A successful login does not rule
/// that out: the password is the same for a keyspace that was created again with other shards, and an account keeps
/// the password of its previous rights, which may be granted again.
fn lacks_grant(place: &ServerPlace, code: ErrorCode) -> bool {
    let wanted = place.bucket.key.login.as_ref().zip(place.schema.as_deref());
    code == error_code::DATABASE_ACCESS_DENIED
        && wanted.is_some_and(|(login, schema)| login.is_granted(schema, &place.snapshot))
}

/// The error for the client when the server refuses a command that sets the session's state.
fn refused(place: &ServerPlace, user: &str, code: ErrorCode, message: &str) -> RouterError {
    refused_database(place, user, code).unwrap_or_else(|| RouterError::BackendRefused {
        endpoint: endpoint_text(place),
        reason: format!("error {code}: {message}"),
    })
}

/// What is temporarily unavailable when connecting fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absent {
    Server,
    /// The server's agent has not yet created the user's account, or updated its privileges.
    User,
}

/// Handles a failed connect: falls back to the routers' account, waits for the primary, or skips the replica.
async fn go_on(
    worker: &Worker,
    state: &mut State,
    place: &ServerPlace,
    absent: Absent,
    request: &Request,
    retries: &mut Retries,
) -> Result<(), RouterError> {
    let is_stranger = absent == Absent::User;
    if is_stranger && state.keyspace_account.is_none() && place.snapshot.user(&state.user).is_none()
    {
        if !state.is_of_file(&place.snapshot) {
            return Err(RouterError::UserDropped(state.user.clone()));
        }
        worker.note_stranger(place.endpoint(), &state.user);
        state.forget_places();
    } else if place.is_primary() {
        retries.stranger_at = is_stranger.then(|| endpoint_text(place));
        let set = place.replica_set.to_string();
        wait(worker, state, &set, request, retries, Role::Primary).await?;
    } else {
        worker.shun(place.endpoint());
    }
    Ok(())
}

/// Takes a connection from the pool and sets it to the session's state.
async fn checkout(
    worker: &Worker,
    state: &State,
    place: &Rc<ServerPlace>,
) -> Result<Result<Box<Connection>, Absent>, RouterError> {
    loop {
        let lent = pin!(
            worker
                .pool
                .checkout(place, (state.id, &state.work), state.waits_briefly)
        )
        .await;
        let mut connection = match lent {
            Ok(connection) => connection,
            Err(CheckoutError::Exhausted { size }) => {
                return Err(RouterError::PoolExhausted {
                    endpoint: endpoint_text(place),
                    size,
                    waited_ms: worker.pool.wait_ms(),
                });
            }
            Err(CheckoutError::Hopeless {
                size,
                waiting,
                expected,
            }) => {
                return Err(RouterError::QueueTooLong {
                    endpoint: endpoint_text(place),
                    size,
                    waiting,
                    expected_ms: expected.as_millis() as u64,
                    limit_ms: worker.pool.wait_ms(),
                });
            }
            Err(CheckoutError::Overload(error)) => return Err(error.into()),
            Err(CheckoutError::Connect(error)) => {
                return connect_failed(place, &state.user, error).map(Err);
            }
        };
        let aligned = pin!(align(&mut connection, wanted(state, place))).await;
        match aligned {
            Ok(()) => return Ok(Ok(connection)),
            // The pooled connection was stale. Try the next one, or open a new one.
            Err(AlignError::Replace(error)) => {
                tracing::debug!(%error, "replacing a stale pooled connection")
            }
            Err(AlignError::Refused { code, .. }) if lacks_grant(place, code) => {
                return Ok(Err(Absent::User));
            }
            Err(AlignError::Refused { code, message }) => {
                return Err(refused(place, &state.user, code, &message));
            }
        }
    }
}

fn connect_failed(
    place: &ServerPlace,
    user: &str,
    error: ConnectError,
) -> Result<Absent, RouterError> {
    if let ConnectError::Refused { code, .. } = error
        && let Some(error) = refused_database(place, user, code)
    {
        return lacks_grant(place, code)
            .then_some(Absent::User)
            .ok_or(error);
    }
    let has_account = place.bucket.key.login.is_some();
    let reason = match error {
        ConnectError::Unreachable(_) | ConnectError::TimedOut => return Ok(Absent::Server),
        ConnectError::Plugin
        | ConnectError::Refused {
            code: error_code::ACCESS_DENIED | error_code::ACCOUNT_LOCKED,
            ..
        } if has_account => return Ok(Absent::User),
        // These errors are temporary: the server is starting, stopping or out of connections.
        ConnectError::Refused {
            code:
                error_code::TOO_MANY_CONNECTIONS
                | error_code::TOO_MANY_USER_CONNECTIONS
                | error_code::SERVER_SHUTDOWN
                | error_code::OFFLINE_MODE,
            ..
        } => return Ok(Absent::Server),
        other => other.to_string(),
    };
    tracing::warn!(endpoint = %endpoint_text(place), %reason, "a server refuses the router's connection");
    Err(RouterError::BackendRefused {
        endpoint: endpoint_text(place),
        reason,
    })
}
