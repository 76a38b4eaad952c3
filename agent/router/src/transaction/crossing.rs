//! Lets a transaction go on in an unsharded keyspace of another replica set. Such a statement has no plan that would name
//! its replica set.

use std::rc::Rc;

use vt_planner::sharding::NEUTRAL_SCHEMA;
use vt_sql::Traits;

use super::Transaction;
use crate::analysis::Analysis;
use crate::backend::route::{find_replica_set, find_set, needs_keyspace};
use crate::backend::{Request, Target, Worker};
use crate::state::{State, Visibility};

/// Whether the statements of one query may have to run on several replica sets.
pub fn may_cross(worker: &Worker, state: &State, named: &[String]) -> bool {
    let snapshot = worker.topology.load();
    let set_of = |named| find_replica_set(&snapshot, state.database(), named).map(|it| &it.0.name);
    let Ok(set) = set_of(named) else {
        return true;
    };
    let held = state.lease.as_ref().filter(|_| state.is_in_transaction());
    held.is_some_and(|it| it.place.replica_set != *set) || set_of(&[]).is_ok_and(|it| it != set)
}

/// The target for SHOW WARNINGS and the like, if a further participant ran the last statement.
pub fn target_of_diagnostics(transaction: &Transaction, analysis: &Analysis) -> Option<Target> {
    transaction
        .last
        .filter(|_| analysis.only_asks_back())
        .and_then(|_| transaction.last_target())
}

/// The target for a request whose keyspace is not on the replica set where the transaction has begun. `None` also if
/// it needs what only the session's own connection has.
pub(super) fn target_elsewhere(
    transaction: &Transaction,
    worker: &Worker,
    own: &State,
    request: &Request,
) -> Option<Target> {
    let lease = own.lease.as_ref()?;
    let snapshot = worker.topology.load();
    let (set, schema) = find_set(&snapshot, own, request).ok()?;
    let portable = Traits::LOCKING_READ
        | Traits::PLACEHOLDER
        | Traits::DIRECTIVES
        | Traits::SLEEPS
        | Traits::LAST_INSERT_ID
        | Traits::IDENTITY;
    if set.name == lease.place.replica_set
        || !needs_keyspace(&snapshot, own, request)
        || !request.traits.without(portable).is_empty()
        || request.ends_transaction.is_some()
        || request.uploads
    {
        return None;
    }
    if request.savepoint.is_some() || request.visibility == Visibility::Nothing {
        return own.lease_target().filter(|_| request.schemas.is_empty());
    }
    // A snapshot that began later there would make a dump of both keyspaces inconsistent.
    (!transaction.start.has_snapshot).then(|| Target {
        replica_set: Rc::new(set.name.clone()),
        schema: schema.unwrap_or(NEUTRAL_SCHEMA).into(),
    })
}
