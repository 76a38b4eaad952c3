//! The tables that a deleted keyspace has left in MySQL: a new keyspace of that name takes them over, unless they are dropped.

use tonic::Status;
use vt_coordinator_core::{Core, intent};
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
use crate::node::Handle;

/// A warning if a newly created keyspace has taken over existing tables.
pub(super) async fn warning(
    node: &Handle,
    routers: &Routers,
    name: KeyspaceName,
) -> Option<String> {
    let found = table_sizes::of_keyspace(node, routers, name.clone()).await;
    let (first, count) = (found.tables.keys().next()?, found.tables.len());
    Some(format!(
        "{name} is not empty: it has taken over {count} tables that were on the servers already, such as {first}. \
         To drop them, run `vtctl keyspace delete {name} --purge`, and create it again"
    ))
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
