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

/// While held, a statement tries again this often even if no news came: the server may be back
/// without any change of the topology.
const RETRY_PERIOD: Duration = Duration::from_millis(50);

/// How often and how long a statement was put off already.
#[derive(Debug, Default)]
pub struct Retries {
    held: Option<HoldPlace>,
    /// A broken connection may be a stale one, and the server well: the first is replaced at once.
    pub was_broken: bool,
    /// It was its turn to write to a primary that hands over soon.
    pub had_turn: bool,
    /// No replica can answer it, or none has what the session wrote.
    pub at_primary: bool,
    /// A server ended while it ran it, or seemed to.
    pub was_lost: bool,
    /// It was taken from a server that is replaced.
    was_given_up: bool,
    /// The server had forgotten the prepared statement once; twice is an error.
    pub was_forgotten: bool,
    /// The primary that did not know the session's user yet.
    pub stranger_at: Option<String>,
}

impl Retries {
    /// Notes a loss, and tells whether it is the second of its kind: what ends one server, or makes it hang, may do so with the next as well, and
    /// so with all of them.
    pub fn was_so_before(&mut self, has_ended: bool) -> bool {
        let before = match has_ended {
            true => &mut self.was_lost,
            false => &mut self.was_given_up,
        };
        std::mem::replace(before, true)
    }

    /// The statement's place among those that wait.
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

/// A write outside of a transaction, and the beginning of one, to a primary that hands over soon.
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

/// Lets the statement wait for its turn, or until the topology changes. It counts as held, and never waits longer than one.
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

/// Holds the statement until the topology changes or it is time to try again; fails when it was held
/// for as long as it may be.
pub async fn wait(
    worker: &Worker,
    state: &mut State,
    replica_set: &str,
    request: &Request,
    retries: &mut Retries,
    role: Role,
) -> Result<(), RouterError> {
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

/// Fails if the statement's SQL or target may be outdated: they were chosen when its command began.
fn check_routing(worker: &Worker, state: &State, request: &Request) -> Result<(), RouterError> {
    let Some(account) = state.common.account_for_replan() else {
        return Ok(());
    };
    let (before, now) = (&account.snapshot, worker.topology.load());
    // The schema of a shard is `KEYSPACE$FROM_TO`.
    let named = request.schemas.iter().filter_map(|it| it.split('$').next());
    let mut keyspaces = named.chain([state.database_name()]);
    match keyspaces.find(|it| before.keyspace(it) != now.keyspace(it)) {
        Some(keyspace) => Err(RouterError::RoutingChanged(keyspace.to_owned())),
        None => Ok(()),
    }
}
