//! Reads from replicas: decides which statements may go to a replica, and lets a session read its own writes there.
//!
//! It does not send the read; it waits for the replica to catch up, on the connection that will send it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use vt_proto::topology::{Endpoint, TabletKind};
use vt_sql::Traits;
use vt_wire::command::encode_query;
use vt_wire::packet::put_packet;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;

use super::{PreparedUse, Request, Worker};
use crate::observe::metrics::ReadOutcome;
use crate::pool::connection::Connection;
use crate::pool::place::ServerPlace;
use crate::state::{Lease, Role, State, Visibility, Written};

/// The default time that a read waits for a replica to apply the session's writes. Healthy replicas need a few
/// milliseconds, and waiting longer gains nothing over reading from the primary.
pub const READ_WAIT_DEFAULT: Duration = Duration::from_millis(200);
/// Allowance for the network round trip, on top of the server's wait.
const ANSWER_TIME: Duration = Duration::from_millis(500);
/// How long a replica's applied GTID is cached. Only replacing the replica's data, which takes longer, can undo it.
const APPLIED_TIME: Duration = Duration::from_secs(1);

/// The tablet role that should run this statement, if the session's database name specifies `declared`.
pub fn role_for(state: &State, request: &Request, declared: Role, at_primary: bool) -> Role {
    match declared {
        Role::Primary | Role::Rdonly => declared,
        Role::Replica | Role::Split if at_primary || state.common.prefers_primaries => {
            Role::Primary
        }
        Role::Replica => Role::Replica,
        // A statement that asks about the previous one, such as SHOW WARNINGS, must run on the same server.
        Role::Split
            if meant(state, request)
                .1
                .intersects(Traits::DEPENDS_ON_PREVIOUS) =>
        {
            let at_replica = match &state.lease {
                Some(lease) => !lease.place.is_primary(),
                None => state.was_at_replica && meant(state, request).1.intersects(Traits::COUNTS),
            };
            if at_replica {
                Role::Replica
            } else {
                Role::Primary
            }
        }
        Role::Split if may_leave_primary(state, request) => Role::Replica,
        Role::Split => Role::Primary,
    }
}

/// Whether the statement is read-only, and its traits. A PREPARE uses those of the statement that it prepares.
fn meant(state: &State, request: &Request) -> (bool, Traits) {
    match request.prepared {
        Some(PreparedUse::Prepare(id)) => state
            .statements
            .get(&id)
            .map_or((false, Traits::NONE), |it| (it.is_read_only, it.traits)),
        _ => (request.is_read_only, request.traits),
    }
}

/// Whether a replica may run the statement: it must not depend on the connection, a transaction or earlier ones.
fn may_leave_primary(state: &State, request: &Request) -> bool {
    let (is_read_only, traits) = meant(state, request);
    is_read_only
        && !traits.intersects(
            Traits::DEPENDS_ON_PREVIOUS
                | Traits::READS_USER_VARIABLE
                | Traits::CONNECTION_ID
                | Traits::SETS_LAST_INSERT_ID
                | Traits::ASKS_FOR_LOCK,
        )
        && request.ends_transaction.is_none()
        && state.is_autocommit()
        && !state.is_bound()
}

/// The session's writes that a replica must apply first. `None` if there are none, or the statement cannot see them.
#[must_use]
pub fn awaited(state: &State, request: &Request, place: &ServerPlace) -> Option<Written> {
    if place.kind != Some(TabletKind::Replica) {
        return None;
    }
    let sees = match request.visibility {
        Visibility::Nothing => request.ends_transaction.is_some() && state.chains(),
        Visibility::WithTemporaryTables => state.is_bound(),
        Visibility::All => true,
    };
    let written = state
        .common
        .written
        .borrow()
        .get(&place.replica_set)
        .cloned();
    written.filter(|_| sees && !state.is_in_transaction())
}

/// Whether the primary may answer instead of a lagging replica. Only plain reads qualify: anything else could write or
/// open a transaction on the primary, which the client did not ask for.
#[must_use]
pub fn may_go_to_primary(state: &State, request: &Request) -> bool {
    request.is_read_only && state.is_autocommit() && !state.is_bound()
}

/// Whether the replica of `lease` has applied the session's writes, waiting up to the configured time. After an error,
/// the connection cannot be used any more.
pub async fn has_own_writes(
    worker: &Worker,
    state: &State,
    lease: &mut Lease,
    request: &Request,
) -> Result<bool, ()> {
    let Some(written) = &awaited(state, request, &lease.place) else {
        return Ok(true);
    };
    let endpoint = lease.place.endpoint();
    let wait = state.common.variables.read_wait(&worker.reads);
    // Skip the check for SHOW WARNINGS and the like: it would clear the warnings, and the last statement has waited.
    let goes_on = meant(state, request).1.intersects(Traits::ASKS_BACK)
        && state.is_counted_by(&lease.connection);
    if wait.is_zero() || goes_on || worker.applied.has(endpoint, written) {
        return Ok(true);
    }
    let limit = wait + ANSWER_TIME;
    let asked = timeout(limit, ask(&mut lease.connection, written, wait)).await;
    let has = asked.unwrap_or(Err(()));
    let outcome = match has {
        Ok(true) => {
            worker.applied.note(endpoint, written);
            ReadOutcome::awaited
        }
        Ok(false) | Err(()) => ReadOutcome::behind,
    };
    worker.metrics.count_read(outcome);
    has
}

async fn ask(connection: &mut Connection, written: &Written, wait: Duration) -> Result<bool, ()> {
    let sql = format!(
        "SELECT WAIT_FOR_EXECUTED_GTID_SET('{}', {:.3}) LIMIT 1",
        written.text(),
        wait.as_secs_f64()
    );
    let payload = encode_query(sql.as_bytes(), connection.capabilities);
    let mut commands = std::mem::take(&mut connection.outstanding);
    put_packet(&mut commands, 0, &payload);
    let answers = connection.exchange(&commands, &[Answer::Results]).await;
    let answer = answers.map_err(drop)?.into_iter().next().ok_or(())?;
    if answer.error.is_some() {
        return Ok(false);
    }
    let result = TextResult::parse(&answer.wire, connection.capabilities).map_err(drop)?;
    let value = result.rows.first().and_then(|row| row.first());
    Ok(matches!(value, Some(Some(value)) if value == b"0"))
}

/// Caches the last GTID that each replica is known to have applied, so that earlier GTIDs need no check.
#[derive(Debug, Default)]
pub struct Applied {
    catalog: RefCell<BTreeMap<Endpoint, StatementCatalog>>,
}

#[derive(Debug)]
struct StatementCatalog {
    source: Vec<u8>,
    number: u64,
    at: Instant,
}

impl Applied {
    fn has(&self, endpoint: &Endpoint, written: &Written) -> bool {
        let Some((source, number)) = written.last() else {
            return false;
        };
        self.catalog.borrow().get(endpoint).is_some_and(|catalog| {
            catalog.source == source
                && catalog.number >= number
                && catalog.at.elapsed() < APPLIED_TIME
        })
    }

    fn note(&self, endpoint: &Endpoint, written: &Written) {
        let Some((source, number)) = written.last() else {
            return;
        };
        let mut all = self.catalog.borrow_mut();
        all.retain(|_, catalog| catalog.at.elapsed() < APPLIED_TIME);
        let is_newer =
            |catalog: &StatementCatalog| catalog.source == source && catalog.number > number;
        if !all.get(endpoint).is_some_and(is_newer) {
            let catalog = StatementCatalog {
                source: source.to_vec(),
                number,
                at: Instant::now(),
            };
            all.insert(endpoint.clone(), catalog);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> Written {
        Written::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn a_gtid_known_to_be_applied_on_a_replica_is_not_checked_again() {
        let applied = Applied::default();
        let endpoint = |port| Endpoint {
            host: "db".to_owned(),
            port,
        };
        applied.note(&endpoint(1), &written("a-b:7"));
        applied.note(&endpoint(1), &written("a-b:5"));
        for (port, text, expected) in [
            (1, "a-b:7", true),
            (1, "a-b:1", true),
            (1, "a-b:8", false),
            (1, "c:1", false),
            (1, "a-b:1-3,c:1", false),
            (2, "a-b:1", false),
        ] {
            assert_eq!(
                applied.has(&endpoint(port), &written(text)),
                expected,
                "{text}"
            );
        }
    }
}
