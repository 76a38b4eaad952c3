//! The last check before a request is sent: it must not reach a copy that a move has left behind. MySQL refuses only
//! the writes to such a copy.

use std::sync::Arc;

use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};

use super::moving::SwitchWait;
use super::{Request, Worker};
use crate::error::{RouterError, WorkflowError};
use crate::pool::place::ServerPlace;
use crate::state::State;

/// A keyspace for which a request must wait until the routing is newer than `routing`.
pub struct Obstacle {
    keyspace: String,
    routing: Arc<RoutingSnapshot>,
    /// A server knows of a switch that the router has not heard of. Otherwise the shards are closed for one, which may
    /// have been decided by now.
    is_outdated: bool,
}

impl Obstacle {
    /// Finds a keyspace that is `used`, and that has switched for all that this router knows.
    pub fn outdated(worker: &Worker, used: impl Fn(&KeyspaceRoute) -> bool) -> Option<Self> {
        let routing = worker.topology.load();
        let mut outdated = worker.topology.fence().outdated(&routing).into_iter();
        let keyspace = outdated.find(|it| routing.keyspace(it.as_str()).is_some_and(&used))?;
        Some(Self {
            keyspace: keyspace.to_string(),
            routing,
            is_outdated: true,
        })
    }

    pub async fn wait(
        self,
        worker: &Worker,
        state: &State,
        wait: &mut SwitchWait,
    ) -> Result<(), RouterError> {
        while worker.topology.load().version.revision <= self.routing.version.revision {
            match wait.for_news(worker, state, &self.keyspace, 0).await {
                Err(RouterError::Workflow(WorkflowError::SwitchTooLong { keyspace, .. }))
                    if self.is_outdated =>
                {
                    return Err(WorkflowError::OutdatedRouter(keyspace).into());
                }
                waited => waited?,
            }
        }
        Ok(())
    }
}

/// A client's request, and the server that it is about to go to.
pub struct Sending<'a> {
    pub state: &'a State,
    pub request: &'a Request,
    pub place: &'a ServerPlace,
}

impl Sending<'_> {
    /// Fails if the shards have left the server since the request was planned.
    pub async fn obstacle(&self, worker: &Worker) -> Result<Option<Obstacle>, RouterError> {
        let account = self.state.common.account.as_ref();
        let Some(planned) = account.filter(|_| !self.request.only_ends) else {
            return Ok(None);
        };
        if let Some(outdated) = Obstacle::outdated(worker, |it| self.may_use(it, None)) {
            return Ok(Some(outdated));
        }
        let (routing, set) = (worker.topology.load(), &self.place.replica_set);
        for keyspace in &routing.keyspaces {
            let name = || keyspace.name.to_string();
            let mut handovers = keyspace.handovers_since(&planned.snapshot).iter();
            if handovers.any(|it| it.from == *set && self.may_use(keyspace, Some(&it.schemas))) {
                return Err(if self.state.common.may_replan {
                    RouterError::RoutingChanged(name())
                } else {
                    WorkflowError::SwitchedInStatement(name()).into()
                });
            }
            // Open transactions are not held, so that they can end. One that has not read the shards yet does not keep
            // them from closing.
            let moving = keyspace.moving().filter(|_| keyspace.is_handing_over());
            if let Some(schemas) = moving.map(|it| &it.moving_schemas)
                && (keyspace.shards.iter())
                    .any(|it| it.replica_set == *set && schemas.contains(&it.schema))
                && self.may_use(keyspace, Some(schemas))
                && self.are_closed(worker, &routing, schemas).await
            {
                return Ok(Some(Obstacle {
                    keyspace: name(),
                    routing: Arc::clone(&routing),
                    is_outdated: false,
                }));
            }
        }
        Ok(None)
    }

    /// Whether the request may use the keyspace, or only these `schemas` of it.
    fn may_use(&self, keyspace: &KeyspaceRoute, schemas: Option<&[String]>) -> bool {
        let (request, name) = (self.request, keyspace.name.as_str());
        if let (Some(_), Some(schemas)) = (&request.target, schemas) {
            return super::moving::uses_schemas(request, keyspace, schemas);
        }
        let is_default = self
            .place
            .schema
            .as_deref()
            .is_some_and(|own| match schemas {
                Some(schemas) => schemas.iter().any(|it| it == own),
                None => own.split('$').next() == Some(name),
            });
        is_default
            || request.schemas.iter().any(|it| it == name)
            || request.target.is_some()
                && keyspace.shards.iter().any(|it| request.names(&it.schema))
            || request.may_write && self.state.prepared_keyspaces.contains(name)
    }

    /// No switch is decided before all its schemas are read-only. True also if the primary cannot tell.
    async fn are_closed(
        &self,
        worker: &Worker,
        routing: &RoutingSnapshot,
        schemas: &[String],
    ) -> bool {
        let set = routing.replica_set(&self.place.replica_set);
        let Some((_, primary)) = set.and_then(|it| it.primary.as_ref()) else {
            return true;
        };
        let closed = worker.pool.closed_schemas(primary).await;
        closed.is_none_or(|closed| {
            let is_closed =
                |schema: &String| closed.iter().any(|it| it.eq_ignore_ascii_case(schema));
            schemas.iter().all(is_closed)
        })
    }
}
