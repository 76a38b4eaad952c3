//! The tables that a deleted keyspace has left in MySQL: a new keyspace of that name takes them over only if it is told to.

use tonic::Status;
use vt_coordinator_core::{
    Core,
    event::Now,
    intent,
    log::{
        command::{Command, RecordValue},
        refusal::Refusal,
    },
};
use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    wire::{self, agent_request::What},
};

use super::{
    error,
    routers::Routers,
    streams::Streams,
    table_sizes,
    write::{CONFLICTS_MAX, write},
};
use crate::node::{Handle, NodeStatus};

/// Fails if the keyspace that `make` creates would take over tables, which may be somebody else's.
pub(super) async fn check(
    node: &Handle,
    routers: &Routers,
    make: impl Fn(&Core, &str, Now) -> Result<Command, Refusal> + Send + 'static,
) -> Result<(), Status> {
    let look = move |core: &Core, status: &NodeStatus| {
        // The write itself reports a refusal.
        let changes = make(core, "", status.now)
            .map(|it| it.changes)
            .unwrap_or_default();
        let shards = Vec::from_iter(changes.iter().filter_map(|it| match &it.value {
            Some(RecordValue::Shard(shard)) => Some(shard),
            _ => None,
        }));
        let name = shards.first()?.keyspace.clone();
        Some((name, table_sizes::places(core.state(), shards.into_iter())))
    };
    let Ok(Some((name, places))) = node.read(false, look).await else {
        return Ok(());
    };
    let found = table_sizes::of_places(routers, places).await.tables;
    let Some(first) = found.keys().next() else {
        return Ok(());
    };
    let reason = format!(
        "the servers still have {} tables of a deleted keyspace {name}, such as {first}. Drop them with \
         `vtctl keyspace delete {name} --purge`, or keep them with `vtctl keyspace create {name} --take-over-tables`",
        found.len()
    );
    Err(error::of_refusal(&Refusal::Invalid { reason }))
}

pub(super) async fn purge(
    node: &Handle,
    streams: &Streams,
    request: wire::PurgeKeyspaceRequest,
) -> Result<wire::PurgeKeyspaceResponse, Status> {
    let name: KeyspaceName = error::field("keyspace", &request.name)?;
    let set: ReplicaSetName = error::field("replica_set", &request.replica_set)?;
    let (of, on) = (name.clone(), set.clone());
    let make =
        move |core: &Core, id: &str, now| intent::purge_keyspace(core.state(), &of, &on, id, now);
    write(node, request.request_id, CONFLICTS_MAX, make).await?;
    // Checked again: a retried request writes nothing, and the keyspace may have been recreated since the first try.
    let look = move |core: &Core, _: &_| intent::purger(core.state(), &name, &set);
    let primary = node.read(true, look).await.map_err(error::of_read)?;
    let primary = primary.map_err(|refusal| error::of_refusal(&refusal))?;
    let what = What::DropSchemas(wire::DropSchemas {
        keyspace: request.name,
    });
    let answer = streams.ask(&primary, what).await?;
    let done = answer.dropped_schemas.unwrap_or_default();
    Ok(wire::PurgeKeyspaceResponse {
        dropped: done.dropped,
        left: done.left,
        waits_for: done.waits_for,
    })
}
