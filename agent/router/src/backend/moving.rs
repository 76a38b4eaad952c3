//! Holds the requests for shards that are switching to another replica set. Requests for other shards pass.
//!
//! This only saves clients from errors and waits: MySQL itself refuses writes that reach the wrong server.

use tokio::time::{Instant, sleep_until};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};

use super::{Request, Worker};
use crate::catalog::is_sharded;
use crate::error::{RouterError, WorkflowError};
use crate::state::State;

/// The keyspace with moving shards that a planned request may use. For a sharded keyspace, the SQL is searched for the
/// shards' schemas, because the request's default schema is the same for all shards of a replica set.
fn moving_keyspace<'a>(
    snapshot: &'a RoutingSnapshot,
    request: &Request,
) -> Option<&'a KeyspaceRoute> {
    let target = request.target.as_ref()?;
    let names = |name: &str| {
        request
            .wire
            .windows(name.len())
            .any(|it| it == name.as_bytes())
    };
    let mut all = snapshot.keyspaces.iter().map(|it| &**it);
    all.find(|keyspace| {
        keyspace.moving().is_some_and(|it| {
            let is_target = |schema: &str| !is_sharded(keyspace) && *schema == *target.schema;
            it.moving_schemas
                .iter()
                .any(|it| names(it) || is_target(it))
        })
    })
}

/// Fails with `RoutingChanged` if the shards have moved since the statement was planned.
pub async fn wait_for_shards(
    worker: &Worker,
    state: &State,
    request: &Request,
) -> Result<(), RouterError> {
    let (mut changes, mut place) = (worker.topology.subscribe(), None);
    // A transaction that already uses the moving shards is not held: the workflow's switch waits for it to end.
    while !state.common.uses_moving_shards.get() {
        let snapshot = worker.topology.load();
        let Some(keyspace) = moving_keyspace(&snapshot, request) else {
            break;
        };
        let planned = state.common.account_for_replan();
        if planned.is_some_and(|it| !keyspace.handovers_since(&it.snapshot).is_empty()) {
            return Err(RouterError::RoutingChanged(keyspace.name.to_string()));
        }
        if planned.is_none() || !keyspace.moving().is_some_and(|it| it.holds_moving) {
            state.common.uses_moving_shards.set(true);
            break;
        }
        let place = match &mut place {
            Some(place) => place,
            none => none.insert(
                worker
                    .hold
                    .enter(keyspace.name.as_str(), request.wire.len())?,
            ),
        };
        state.process.set_state("Waiting for a workflow to switch");
        let since = Instant::now();
        let outcome = tokio::select! {
            _ = changes.changed() => Ok(()),
            () = state.process.interrupted() => Err(RouterError::Interrupted),
            () = sleep_until(place.deadline()) => Err(WorkflowError::SwitchTooLong {
                keyspace: keyspace.name.to_string(),
                waited_ms: place.time_limit().as_millis() as u64,
            }.into()),
        };
        state.process.set_state("");
        worker
            .metrics
            .held_seconds
            .inc_by(since.elapsed().as_secs_f64());
        outcome?;
    }
    Ok(())
}
