//! The waits before a statement is sent or retried: for a new primary, or for its turn while writes are throttled
//! before a switchover.
//!
//! It never chooses a server and holds no connection.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{Request, Worker};
use crate::backend::hold::HoldPlace;
use crate::error::RouterError;
use crate::pool::place::ServerPlace;
use crate::state::{Role, State};

/// A held statement is retried this often even without a topology change, because the server may come back without one.
const RETRY_PERIOD: Duration = Duration::from_millis(50);

/// The retries and waits of one statement so far.
#[derive(Debug, Default)]
pub struct Retries {
    held: Option<HoldPlace>,
    /// A connection has broken. The first may just have been stale, so it is replaced without waiting.
    pub was_broken: bool,
    /// The statement has already waited its turn under the throttling before a switchover.
    pub had_turn: bool,
    /// The statement must go to the primary: no replica can answer it, or none has the session's writes.
    pub at_primary: bool,
    /// A server crashed, or appeared to, while running the statement.
    was_lost: bool,
    /// The statement was abandoned on a server that had been replaced.
    was_given_up: bool,
    /// The server has already reported the prepared statement as unknown once. A second time is an error.
    pub was_forgotten: bool,
    /// The primary that had no account for the session's user yet.
    pub stranger_at: Option<String>,
}

impl Retries {
    /// Records that an attempt lost or abandoned its server, and returns whether that has happened before. Unlimited
    /// retries would let a statement that crashes or hangs one server do so to all.
    pub fn was_so_before(&mut self, has_ended: bool) -> bool {
        let before = if has_ended {
            &mut self.was_lost
        } else {
            &mut self.was_given_up
        };
        std::mem::replace(before, true)
    }

    /// The statement's permit to be held, which is acquired on first use.
    fn place(
        &mut self,
        worker: &Worker,
        replica_set: &str,
        request: &Request,
    ) -> Result<&HoldPlace, RouterError> {
        Ok(match &mut self.held {
            Some(place) => place,
            none => none.insert(worker.hold.enter(replica_set, request.wire.len())?),
        })
    }
}

/// Whether to throttle the request: a write or BEGIN outside a transaction, to a primary about to switch over.
pub fn must_slow_down(
    place: &ServerPlace,
    state: &State,
    request: &Request,
    retries: &Retries,
) -> bool {
    place.is_slowed && !retries.had_turn && !request.is_read_only && !state.is_in_transaction()
}

fn count_held(worker: &Worker, request: &Request, since: Instant) {
    let held = since.elapsed();
    worker.metrics.held_seconds.inc_by(held.as_secs_f64());
    if let Some(span) = &request.span {
        span.hold(held);
    }
}

/// Waits for the statement's turn or a topology change. It counts as held, with the same time limit.
pub async fn slow_down(
    worker: &Worker,
    state: &mut State,
    place: &ServerPlace,
    request: &Request,
    retries: &mut Retries,
) -> Result<(), RouterError> {
    state.forget_places();
    let replica_set = place.replica_set.to_string();
    let deadline = retries.place(worker, &replica_set, request)?.deadline();
    let mut changes = worker.topology.subscribe();
    let since = Instant::now();
    let outcome = tokio::select! {
        () = worker.hold.turn() => {
            retries.had_turn = true;
            Ok(())
        }
        _ = changes.changed() => Ok(()),
        () = sleep_until(deadline) => {
            retries.had_turn = true;
            Ok(())
        }
        () = state.process.interrupted() => Err(RouterError::Interrupted),
    };
    count_held(worker, request, since);
    outcome.and_then(|()| check_routing(worker, state, request))
}

/// Holds the statement until the topology changes or it is time to retry. Fails when the hold time limit is reached.
pub async fn wait(
    worker: &Worker,
    state: &mut State,
    replica_set: &str,
    request: &Request,
    retries: &mut Retries,
    role: Role,
) -> Result<(), RouterError> {
    // With `@split`, a read does not wait for a replica.
    if (role, state.role()) == (Role::Replica, Role::Split) {
        retries.at_primary = true;
        return Ok(());
    }
    state.forget_places();
    let stranger_at = retries.stranger_at.take();
    let place = retries.place(worker, replica_set, request)?;
    let now = Instant::now();
    if now >= place.deadline() {
        let replica_set = replica_set.to_owned();
        let waited_ms = place.time_limit().as_millis() as u64;
        return Err(match (role, stranger_at) {
            (Role::Primary, Some(endpoint)) => RouterError::UserUnknownThere {
                user: state.user.clone(),
                endpoint,
                waited_ms,
            },
            (Role::Primary, None) => RouterError::NoPrimary {
                replica_set,
                waited_ms,
            },
            (role, _) => RouterError::NoReplica {
                replica_set,
                kind: role.name(),
            },
        });
    }
    let mut changes = worker.topology.subscribe();
    state.process.set_state("Waiting for a server");
    let outcome = tokio::select! {
        _ = changes.changed() => Ok(()),
        () = sleep_until(place.deadline().min(now + RETRY_PERIOD)) => Ok(()),
        () = state.process.interrupted() => Err(RouterError::Interrupted),
    };
    state.process.set_state("");
    count_held(worker, request, now);
    outcome.and_then(|()| check_routing(worker, state, request))
}

/// Fails if the keyspace's routing has changed since the command began, when its SQL and target were chosen.
fn check_routing(worker: &Worker, state: &State, request: &Request) -> Result<(), RouterError> {
    let Some(account) = state.common.account_for_replan() else {
        return Ok(());
    };
    let (before, now) = (&account.snapshot, worker.topology.load());
    // Reduce each shard's schema name, `KEYSPACE$FROM_TO`, to its keyspace name.
    let named = request.schemas.iter().filter_map(|it| it.split('$').next());
    let mut keyspaces = named.chain([state.database_name()]);
    match keyspaces.find(|it| before.keyspace(it) != now.keyspace(it)) {
        Some(keyspace) => Err(RouterError::RoutingChanged(keyspace.to_owned())),
        None => Ok(()),
    }
}
