//! Lists the cells, and changes their policies and the preferred cells of replica sets.

use tonic::{Response, Status};
use vt_coordinator_core::{
    Core,
    findings::{ClusterView, cell_views},
    intent::cells,
};
use vt_proto::wire;

use super::{
    error,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::{Handle, NodeStatus};

pub(super) async fn list(node: &Handle) -> Result<Response<wire::ListCellsResponse>, Status> {
    let look = |core: &Core, status: &NodeStatus| cell_views(ClusterView { core, status });
    let cells = node.read(true, look).await.map_err(error::of_read)?;
    Ok(Response::new(wire::ListCellsResponse { cells }))
}

pub(super) async fn change(
    node: &Handle,
    asked: wire::ChangeCellRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let cell = error::field("cell", &asked.cell)?;
    let request = cells::Request {
        is_drained: asked.is_drained,
        is_excluded: asked.is_excluded,
        coordinators: asked.coordinators.map(|it| it.addresses),
        region: asked.region,
    };
    let make = move |core: &Core, id: &str, now| {
        cells::change(core.state(), core.members(), (&cell, &request), id, now)
    };
    answer(write(node, asked.request_id, CONFLICTS_MAX, make).await?)
}

pub(super) async fn prefer(
    node: &Handle,
    asked: wire::SetPreferredCellRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let set = error::field("replica_set", &asked.replica_set)?;
    let cell = (!asked.cell.is_empty()).then(|| error::field("cell", &asked.cell));
    let cell = cell.transpose()?;
    let make = move |core: &Core, id: &str, now| {
        cells::prefer(core.state(), core.members(), (&set, cell.as_ref()), id, now)
    };
    answer(write(node, asked.request_id, CONFLICTS_MAX, make).await?)
}
