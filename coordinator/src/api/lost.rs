//! The admin API for lost transactions that hosts have saved. Requests go to the agent over its stream to the leader.
//! Users' rows pass through here, and are neither stored nor logged.

use tonic::{Response, Status};
use vt_coordinator_core::{Core, event::Now, intent};
use vt_proto::{
    gtid::GtidSet,
    ids::TabletAlias,
    wire::{self, agent_request::What},
};

use super::{
    error, require_leader,
    streams::Streams,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::Handle;

/// The size limit of one chunk of saved lost transactions, well below the gRPC message size limit.
const PIECE_BYTES_MAX: u32 = 1 << 20;

/// Reads a piece of a tablet's saved lost transactions.
pub(super) async fn read(
    node: &Handle,
    streams: &Streams,
    request: wire::ReadLostRequest,
) -> Result<Response<wire::ReadLostResponse>, Status> {
    require_leader(&node.status().borrow())?;
    let alias = error::field("tablet", &request.tablet)?;
    let piece = wire::ReadLost {
        offset: request.offset,
        length_max: PIECE_BYTES_MAX,
        directory: request.directory,
    };
    let answer = streams.ask(&alias, What::ReadLost(piece)).await?;
    Ok(Response::new(wire::ReadLostResponse {
        content: answer.content,
        total_bytes: answer.total_bytes,
    }))
}

/// Deletes saved lost transactions. The audit event is written first, so that no deletion goes unrecorded.
pub(super) async fn forget(
    node: &Handle,
    streams: &Streams,
    request: wire::ForgetLostRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let alias: TabletAlias = error::field("tablet", &request.tablet)?;
    let gtids: GtidSet = error::field("gtids", &request.gtids)?;
    let (tablet, directory) = (alias.clone(), request.directory.clone());
    let make = move |core: &Core, id: &str, now: Now| {
        intent::forget_lost(core.state(), &tablet, &directory, &gtids, id, now)
    };
    let written = write(node, request.request_id, CONFLICTS_MAX, make).await?;
    let what = What::ForgetLost(wire::ForgetLost {
        gtids: request.gtids,
        directory: request.directory,
    });
    streams.ask(&alias, what).await?;
    answer(written)
}
