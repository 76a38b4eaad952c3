//! Holds the requests for shards that are switching to another replica set. Requests for other shards pass.
//!
//! This only saves clients from errors and waits: MySQL refuses writes that reach the wrong server, and `fence` the reads.

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};

use super::hold::HoldPlace;
use super::{Request, Worker};
use crate::catalog::is_sharded;
use crate::error::{RouterError, WorkflowError};
use crate::state::State;

/// Whether a planned request may use these schemas of the keyspace. For a sharded keyspace, the SQL is searched for
/// them, because the request's default schema is the same for all shards of a replica set.
pub(super) fn uses_schemas(
    request: &Request,
    keyspace: &KeyspaceRoute,
    schemas: &[String],
) -> bool {
    request.target.as_ref().is_some_and(|target| {
        let is_target = |schema: &str| !is_sharded(keyspace) && *schema == *target.schema;
        schemas.iter().any(|it| request.names(it) || is_target(it))
    })
}

fn moving_keyspace<'a>(
    snapshot: &'a RoutingSnapshot,
    request: &Request,
) -> Option<&'a KeyspaceRoute> {
    let mut all = snapshot.keyspaces.iter().map(|it| &**it);
    all.find(|keyspace| {
        let moving = keyspace.moving();
        moving.is_some_and(|it| uses_schemas(request, keyspace, &it.moving_schemas))
    })
}

/// One statement's wait for a workflow's switch. It has one time limit, however often the routing changes meanwhile.
pub struct SwitchWait {
    changes: watch::Receiver<u64>,
    place: Option<HoldPlace>,
}

impl SwitchWait {
    /// Call it before looking at the routing, so that no change is missed.
    #[must_use]
    pub fn new(worker: &Worker) -> Self {
        Self {
            changes: worker.topology.subscribe(),
            place: None,
        }
    }

    /// Waits for the next change of routing. `length` is that of the request, which is kept in memory meanwhile.
    pub async fn for_news(
        &mut self,
        worker: &Worker,
        state: &State,
        keyspace: &str,
        length: usize,
    ) -> Result<(), RouterError> {
        let place = match &mut self.place {
            Some(place) => place,
            none => none.insert(worker.hold.enter(keyspace, length)?),
        };
        state.process.set_state("Waiting for a workflow to switch");
        let since = Instant::now();
        let outcome = tokio::select! {
            _ = self.changes.changed() => Ok(()),
            () = state.process.interrupted() => Err(RouterError::Interrupted),
            () = sleep_until(place.deadline()) => Err(WorkflowError::SwitchTooLong {
                keyspace: keyspace.to_owned(),
                waited_ms: place.time_limit().as_millis() as u64,
            }.into()),
        };
        state.process.set_state("");
        let waited = since.elapsed().as_secs_f64();
        worker.metrics.held_seconds.inc_by(waited);
        outcome
    }
}

/// Fails with `RoutingChanged` if the shards have moved since the statement was planned.
pub(super) async fn wait_for_shards(
    worker: &Worker,
    state: &State,
    request: &Request,
) -> Result<(), RouterError> {
    let mut wait = SwitchWait::new(worker);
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
        let (name, length) = (keyspace.name.as_str(), request.wire.len());
        wait.for_news(worker, state, name, length).await?;
    }
    Ok(())
}
