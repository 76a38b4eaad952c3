//! The admin API for transactions that XA PREPARE has left on a primary. Requests go to the primary's agent over its
//! stream to the leader.

use tonic::{Response, Status};
use vt_coordinator_core::{Core, event::Now, intent};
use vt_proto::{
    ids::{ReplicaSetName, TabletAlias},
    wire::{self, agent_request::What},
};

use super::{
    error, require_leader,
    streams::Streams,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::Handle;

/// Lists the prepared transactions on a replica set's primary.
pub(super) async fn list(
    node: &Handle,
    streams: &Streams,
    request: wire::ListPreparedRequest,
) -> Result<Response<wire::ListPreparedResponse>, Status> {
    require_leader(&node.status().borrow())?;
    let primary = holder(node, &error::field("replica_set", &request.replica_set)?).await?;
    let what = What::ListPrepared(wire::ListPrepared {});
    let answer = streams.ask(&primary, what).await?;
    Ok(Response::new(wire::ListPreparedResponse {
        transactions: answer.prepared,
        tablet: primary.to_string(),
    }))
}

/// Writes the audit event, then ends the prepared transaction.
pub(super) async fn end(
    node: &Handle,
    streams: &Streams,
    request: wire::EndPreparedRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let set: ReplicaSetName = error::field("replica_set", &request.replica_set)?;
    let transaction = request
        .transaction
        .ok_or_else(|| Status::invalid_argument("the request names no transaction"))?;
    let (of, text, commit) = (set.clone(), transaction.to_string(), request.commit);
    let make = move |core: &Core, id: &str, now: Now| {
        intent::end_prepared(core.state(), &of, &text, commit, id, now)
    };
    let written = write(node, request.request_id, CONFLICTS_MAX, make).await?;
    let primary = holder(node, &set).await?;
    let what = What::EndPrepared(wire::EndPrepared {
        transaction: Some(transaction),
        commit,
    });
    streams.ask(&primary, what).await?;
    answer(written)
}

async fn holder(node: &Handle, set: &ReplicaSetName) -> Result<TabletAlias, Status> {
    let set = set.clone();
    let look = move |core: &Core, _: &_| intent::holder(core.state(), &set);
    let found = node.read(true, look).await.map_err(error::of_read)?;
    found.map_err(|refusal| error::of_refusal(&refusal))
}
