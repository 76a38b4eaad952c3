//! Chooses the server for GET_LOCK(). A lock excludes only sessions on the same server, so all sessions of a keyspace
//! take their locks on the replica set of its first shard. A session whose own connection must stay on another replica
//! set gets a second connection for them.

use vt_proto::ids::ReplicaSetName;
use vt_proto::user::Rights;
use vt_sql::Traits;
use vt_wire::scanner::Summary;

use super::Transaction;
use super::participants::{Joining, join, lend};
use crate::backend::route::{find_replica_set, find_set};
use crate::backend::sink::Sink;
use crate::backend::{Failure, PreparedUse, Request, Worker, internal, settle, single};
use crate::error::RouterError;
use crate::state::{LockChange, State, Visibility};

/// Whether a statement takes a lock, releases one or asks about one.
#[must_use]
pub fn concerns_lock(traits: Traits) -> bool {
    traits.intersects(Traits::ADVISORY_LOCK | Traits::ASKS_FOR_LOCK)
}

/// Refuses a lock that would not exclude the sessions of one of the user's keyspaces.
fn check_place_without_database(
    worker: &Worker,
    state: &State,
    request: &Request,
) -> Result<(), RouterError> {
    let snapshot = worker.topology.load();
    let (place, _) = find_set(&snapshot, state, request)?;
    let is_users = |name: &str| {
        state
            .known_user()
            .is_none_or(|it| it.rights_within(name) != Rights::NONE)
    };
    let mut keyspaces = snapshot
        .keyspaces
        .iter()
        .filter(|it| is_users(it.name.as_str()));
    match keyspaces.find(|it| {
        it.shards
            .first()
            .is_some_and(|it| it.replica_set != place.name)
    }) {
        Some(other) => Err(RouterError::LockWithoutDatabase(other.name.to_string())),
        None => Ok(()),
    }
}

impl Transaction {
    /// Whether the session may hold a named lock on this replica set.
    #[must_use]
    pub fn has_locks_at(&self, own: &State, set: &ReplicaSetName) -> bool {
        let own = Some(own).filter(|it| !it.pins.locks.is_empty());
        let holders = own.into_iter().chain(self.lock_holder.as_deref());
        holders
            .filter_map(|it| it.lease.as_ref())
            .any(|it| it.place.replica_set == *set)
    }

    /// Records the request's effect on named locks. Returns whether it must run on the session's second connection.
    pub(super) fn place_lock(
        &self,
        worker: &Worker,
        state: &State,
        request: &mut Request,
    ) -> Result<bool, RouterError> {
        let has_trait = concerns_lock(request.traits);
        if !has_trait && state.pins.locks.is_empty() && self.lock_holder.is_none() {
            return Ok(false);
        }
        if has_trait && state.database().is_none() && request.schemas.is_empty() {
            check_place_without_database(worker, state, request)?;
        }
        let sql = request.short_sql(state.common.capabilities);
        request.lock = sql
            .and_then(|it| LockChange::of(it, &state.common.lex))
            .map(Box::new);
        // In a sharded keyspace, a statement that uses tables already has a target shard from its plan.
        let is_sharded = has_trait && worker.catalog_for(state, &[], false).is_some();
        let statement = request.prepared.map(PreparedUse::id);
        let statement = statement.and_then(|id| state.statements.get(&id));
        let is_unplanned = is_sharded && statement.is_some_and(|it| it.over_shards.is_none());
        if request.lock.is_some() || is_unplanned {
            // The target was only the current server of the session's connection, and must not route the lock.
            request.target = None;
        }
        let has_no_tables = request.lock.is_some()
            || is_sharded && request.target.is_none() && request.schemas.is_empty();
        if !has_no_tables || self.lock_holder.is_none() && !is_bound_away_from_locks(worker, state)
        {
            return Ok(false);
        }
        let own =
            Traits::READS_USER_VARIABLE | Traits::ASSIGNS_USER_VARIABLE | Traits::INTO_VARIABLE;
        if request.traits.intersects(own) || request.visibility == Visibility::Nothing {
            let what = "a named lock together with user variables, after the session has used a replica set other than that of the \
                        first shard; send SELECT GET_LOCK('name', n) without variables";
            return Err(RouterError::construct(what));
        }
        Ok(true)
    }

    /// Runs a request on the session's extra connection for GET_LOCK(), which is kept while it may hold a lock.
    pub(super) async fn run_at_lock_holder(
        &mut self,
        worker: &Worker,
        own: &mut State,
        sink: &mut Sink<'_>,
        request: &mut Request,
    ) -> Result<Summary, Failure> {
        let known = self.lock_holder.take();
        let mut holder = known.unwrap_or_else(|| Box::new(own.fork()));
        lend(own, &mut holder, request);
        holder.forget_places();
        // Drivers read the in-transaction flag from each response, so this connection needs an open transaction too.
        let mut beginning = Joining::default();
        if own.is_in_transaction() {
            beginning.statements.push(b"START TRANSACTION".to_vec());
        }
        let result = match join(worker, &mut holder, request.target.as_ref(), &beginning).await {
            Ok(()) => single::run(worker, &mut holder, sink, request).await,
            Err(failure) => Err(failure),
        };
        own.statements.append(&mut holder.statements);
        if let Some(broken) = holder.broken.take() {
            // The client is told that its transaction is gone.
            self.abort(worker, own, broken);
        } else if holder.is_in_transaction() {
            own.stop_interrupts();
            // If the connection is lost here, the next statement about a lock gets the error.
            let end = b"ROLLBACK AND NO CHAIN";
            let _ = internal::run_here(worker, &mut holder, end).await;
        }
        self.last = None;
        own.answered += 1;
        if holder.pins.has_state() {
            self.lock_holder = Some(holder);
        } else {
            settle::release(worker, &mut holder);
        }
        result
    }
}

/// Whether the session's connection is pinned to a replica set other than the one for its keyspace's named locks.
fn is_bound_away_from_locks(worker: &Worker, state: &State) -> bool {
    let snapshot = worker.topology.load();
    // Locks that the session already holds on this connection must be released on it.
    let may_hold =
        !state.pins.locks.is_empty() || state.pins.state && state.common.database.is_none();
    let lease = state
        .lease
        .as_ref()
        .filter(|_| state.is_bound() && !may_hold);
    match (lease, find_replica_set(&snapshot, state.database(), &[])) {
        (Some(lease), Ok((set, _))) => set.name != lease.place.replica_set,
        _ => false,
    }
}
