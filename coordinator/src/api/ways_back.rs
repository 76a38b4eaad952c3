//! The way back to an old server: records the operator's request, and has the primary close or open the databases.

use tonic::Status;
use vt_coordinator_core::{Core, intent};
use vt_proto::{
    ids::ReplicaSetName,
    wire::{self, WayBackAction as Action, agent_request::What},
};

use super::{
    error,
    streams::Streams,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::Handle;

pub(super) async fn change(
    node: &Handle,
    streams: &Streams,
    request: wire::ChangeWayBackRequest,
) -> Result<wire::ChangeWayBackResponse, Status> {
    let set: ReplicaSetName = error::field("replica_set", &request.replica_set)?;
    let (name, action) = (set.clone(), request.action());
    let make = move |core: &Core, id: &str, now| {
        let leader = core.leader_view(now);
        if action == wire::WayBackAction::Open && !request.accept_read_only {
            leader.require_super_read_only(&name)?;
        }
        leader.change_way_back(&name, action, id)
    };
    let written = write(node, request.request_id, CONFLICTS_MAX, make).await?;
    let mut response = wire::ChangeWayBackResponse {
        revision: answer(written)?.into_inner().revision,
        databases: None,
    };
    if action == Action::Open {
        streams.passwords.forget(&set);
    } else if action != Action::GiveUp {
        let look = move |core: &Core, _: &_| {
            let way = intent::ways_back::way_back(core.state(), &set)?;
            intent::holder(core.state(), &set).map(|primary| (primary, way.value.clone()))
        };
        let found = node.read(true, look).await.map_err(error::of_read)?;
        let (primary, way) = found.map_err(|refusal| error::of_refusal(&refusal))?;
        // A retried request writes nothing, so another one may have come between.
        if way.is_closed != (action == Action::Return) {
            return Err(Status::aborted("another command has changed the way back"));
        }
        let what = What::CloseDatabases(wire::CloseDatabases {
            databases: way.databases.iter().map(ToString::to_string).collect(),
            is_closed: way.is_closed,
        });
        response.databases = streams.ask(&primary, what).await?.closed_databases;
    }
    Ok(response)
}
