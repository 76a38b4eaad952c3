//! A session that has logged in to `KEYSPACE@rehearsal` reads the new shards of a workflow before its switch.
//!
//! It gets a worker of its own, whose routing says that the switch has happened. So it plans exactly as all sessions will.

use std::rc::Rc;
use std::sync::Arc;

use vt_proto::keyrange::KeyRange;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ShardRoute};
use vt_sql::{Kind, Traits, classify};
use vt_wire::command::Command;

use super::Session;
use super::worker::new_worker;
use crate::backend::Worker;
use crate::error::{RouterError, WorkflowError};
use crate::topology::Topology;

pub(super) struct Rehearsal {
    /// The cluster's real routing, and its state when the session's worker was made.
    topology: Topology,
    seen: Arc<RoutingSnapshot>,
}

/// The keyspace as it will be after the switch of its sharding, split or merge.
fn after_switch(route: &KeyspaceRoute) -> Option<KeyspaceRoute> {
    let workflow = route
        .workflows
        .iter()
        .find(|it| !it.other_vschema.is_empty())?;
    let overlap = |one: &KeyRange, other: &KeyRange| {
        let (from, to) = other.short_bounds();
        one.meets(from, to)
    };
    let mut shards = Vec::new();
    for schema in &workflow.other_schemas {
        let bounds = schema
            .strip_prefix(route.name.as_str())?
            .strip_prefix('$')?;
        let range: KeyRange = bounds.replace('_', "-").parse().ok()?;
        let old = route.shards.iter().find(|it| overlap(&it.range, &range))?;
        shards.push(ShardRoute {
            range,
            schema: schema.clone(),
            replica_set: old.replica_set.clone(),
        });
    }
    let stays = |old: &&ShardRoute| !shards.iter().any(|it| overlap(&it.range, &old.range));
    shards.extend(Vec::from_iter(route.shards.iter().filter(stays).cloned()));
    shards.sort_by(|one, other| one.range.cmp(&other.range));
    Some(KeyspaceRoute {
        shards,
        vschema: Some(workflow.other_vschema.clone()),
        workflows: Vec::new(),
        ..route.clone()
    })
}

/// Whether the command leaves the new shards as they are. A stored function might write.
fn only_reads(command: &Command<'_>, session: &Session) -> bool {
    let Command::Query(sql) = command else {
        return matches!(command, Command::Ping | Command::Quit);
    };
    let statement = classify(sql, &session.state.common.lex);
    statement.rest.is_none()
        && !statement.traits.contains(Traits::STORED_FUNCTION)
        && matches!(
            statement.kind,
            Kind::Select | Kind::Set(_) | Kind::Show(_) | Kind::Explain { analyze: false }
        )
}

impl Session {
    /// Refuses the command unless it only reads, and brings the session's own routing up to date.
    pub(super) fn rehearse(&mut self, command: &Command<'_>) -> Result<(), RouterError> {
        if !only_reads(command, self) {
            return Err(RouterError::construct(
                "anything but SELECT, SET, SHOW and EXPLAIN without stored functions, in a rehearsal; connect to the keyspace itself",
            ));
        }
        let topology = match &self.rehearsal {
            Some(it) if it.topology.is_current(&it.seen) => return Ok(()),
            Some(it) => it.topology.clone(),
            None => self.worker.topology.clone(),
        };
        let (seen, name) = (topology.load(), self.state.database_name());
        let mut snapshot = RoutingSnapshot::clone(&seen);
        let route = snapshot
            .keyspaces
            .iter_mut()
            .find(|it| it.name.as_str() == name);
        let changed = route.and_then(|route| {
            *route = Arc::new(after_switch(route)?);
            Some(())
        });
        if changed.is_none() && !matches!(command, Command::Quit) {
            return Err(WorkflowError::NothingToRehearse(name.to_owned()).into());
        }
        let own = Topology::new(snapshot);
        let like = |old: &Worker| Worker {
            topology: own.clone(),
            ..new_worker(
                &self.shared,
                Rc::clone(&old.pool),
                (&old.digests, &old.metrics),
            )
        };
        self.worker = Rc::new(Worker {
            side: Some(Box::new(like(self.worker.side()))),
            ..like(&self.worker)
        });
        self.rehearsal = Some(Box::new(Rehearsal { topology, seen }));
        self.state.forget_places();
        Ok(())
    }
}
