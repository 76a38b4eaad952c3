//! The coordinator's gRPC services for operators, agents and routers. They read through the node's handle and propose
//! the commands that the core's intents build. They decide nothing, and keep only open streams and the passwords of
//! followed servers.

use std::sync::Arc;

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use tonic::{Status, service::Routes};
use vt_proto::cluster::{Kinship, kinship};
use vt_proto::wire::{
    FILE_DESCRIPTOR_SET, admin_server::AdminServer, agent_uplink_server::AgentUplinkServer,
    backups_server::BackupsServer, maintenance_server::MaintenanceServer,
    records_server::RecordsServer, router_link_server::RouterLinkServer,
    routing_server::RoutingServer, workflows_server::WorkflowsServer,
};

use crate::{
    node::{Handle, NodeStatus},
    restore::{Gathering, Restores},
    stores::Stores,
};

pub mod admin;
pub mod agent;
pub mod backups;
pub mod caller;
pub mod certificates;
mod deadlocks;
mod definitions;
pub mod error;
pub mod guard;
pub mod maintenance;
pub mod members;
pub mod oncall;
pub mod records;
mod regions;
pub mod roles;
pub mod routers;
pub mod routing;
mod schema_changes;
pub mod survey;
mod table_audit;
pub mod table_sizes;
pub mod viewers;

mod admission;
mod cells;
mod coordinators;
mod large_vschemas;
mod leadership;
mod leftover_tables;
mod lock_graph;
mod lost;
mod outgoing;
mod passwords;
mod prepared;
mod query_rules;
mod requests;
mod router_link;
mod streams;
mod users;
mod views;
mod ways_back;
mod workflows;
mod write;

use leadership::Leadership;
use streams::Streams;

/// The size limit of an admin request. A larger one is a mistake or an attack.
const ADMIN_BYTES_MAX: usize = 2 << 20;
/// The size limit of requests with a vschema. It exceeds the vschema limit, so that the error can name that limit.
const VSCHEMA_BYTES_MAX: usize = 2 * vt_vschema::limits::BYTES_MAX;
/// The size limit of a report. Its GTID sets may be long on old clusters.
const REPORT_BYTES_MAX: usize = 4 << 20;
/// The size limit of a router's list of sessions, which has a bounded number of rows.
const SESSIONS_BYTES_MAX: usize = 4 << 20;
/// The size limit of a router's watch request, which may have its whole routing.
const WATCH_BYTES_MAX: usize = 256 << 20;

/// Serves the three streams that an agent opens: `agent`, `routing` and `router_link`.
#[derive(Clone)]
struct AgentServices {
    node: Handle,
    streams: Arc<Streams>,
    routers: Arc<routers::Routers>,
    workflows: workflows::Workflows,
    deadlocks: deadlocks::DeadlockSearch,
    leadership: Leadership,
    gathering: Gathering,
    /// Cancelled to end all streams.
    stop: CancellationToken,
}

/// Builds all gRPC services except the raft transport. `stop` ends long-lived streams, so that the server can stop.
pub fn routes(
    node: &Handle,
    (restores, gathering): (Restores, Gathering),
    stores: Arc<Stores>,
    routers: Arc<routers::Routers>,
    stop: &CancellationToken,
) -> anyhow::Result<Routes> {
    let streams = Arc::<Streams>::default();
    let saving = regions::keep_saving(node.clone(), streams.clone());
    tokio::spawn(stop.clone().run_until_cancelled_owned(saving));
    let admin = AdminServer::new(admin::Admin::new(
        node.clone(),
        streams.clone(),
        routers.clone(),
    ));
    let maintenance = MaintenanceServer::new(maintenance::Maintenance::new(node.clone(), restores));
    let records = RecordsServer::new(records::Records::new(node.clone(), stop.clone()));
    let backups = BackupsServer::new(backups::Backups::new(node.clone(), stores));
    let workflows = workflows::Workflows::new(node.clone(), streams.clone(), routers.clone());
    let checking = workflows.clone().keep_checking_keys();
    tokio::spawn(stop.clone().run_until_cancelled_owned(checking));
    let for_agents = AgentServices {
        node: node.clone(),
        streams,
        routers,
        workflows: workflows.clone(),
        deadlocks: Default::default(),
        leadership: Leadership::of(node),
        gathering,
        stop: stop.clone(),
    };
    let uplink = AgentUplinkServer::new(for_agents.clone());
    let routing = RoutingServer::new(for_agents.clone());
    let routers = RouterLinkServer::new(for_agents);
    let workflows = WorkflowsServer::new(workflows);
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()
        .context("describe the services")?;
    let (_, health) = tonic_health::server::health_reporter();
    Ok(
        Routes::new(admin.max_decoding_message_size(VSCHEMA_BYTES_MAX))
            .add_service(maintenance.max_decoding_message_size(ADMIN_BYTES_MAX))
            .add_service(records.max_decoding_message_size(ADMIN_BYTES_MAX))
            .add_service(backups.max_decoding_message_size(ADMIN_BYTES_MAX))
            .add_service(workflows.max_decoding_message_size(VSCHEMA_BYTES_MAX))
            .add_service(uplink.max_decoding_message_size(REPORT_BYTES_MAX))
            .add_service(routing.max_decoding_message_size(WATCH_BYTES_MAX))
            .add_service(routers.max_decoding_message_size(SESSIONS_BYTES_MAX))
            .add_service(reflection)
            .add_service(health),
    )
}

/// Fails unless this member is the leader. Only the leader has agents' reports, so only it serves agents and routers.
fn require_leader(status: &NodeStatus) -> Result<(), Status> {
    if status.is_leader {
        return Ok(());
    }
    let leader = status.leader_address.clone();
    // A newly elected member that is still applying its log names itself as leader. It will serve in a moment.
    let itself = status.leader_id == Some(status.id);
    Err(error::not_leader(leader.filter(|_| !itself)))
}

/// Refuses a caller from another cluster; `given` is empty if it has no cluster id yet. An id from before a restore of
/// this cluster's coordinators is accepted, and one from a later restore is refused.
fn require_cluster(status: &NodeStatus, given: &str) -> Result<(), Status> {
    if given.is_empty() || given == status.cluster_id {
        return Ok(());
    }
    if status.cluster_id.is_empty() {
        return Err(error::retry(
            "this coordinator has not joined a group yet".to_owned(),
        ));
    }
    match kinship(given, &status.cluster_id) {
        Kinship::Same | Kinship::Older => return Ok(()),
        Kinship::Newer => {
            return Err(Status::permission_denied(format!(
                "this coordinator belongs to cluster {}, which {given} has replaced: stop this coordinator permanently",
                status.cluster_id
            )));
        }
        Kinship::Foreign => {}
    }
    Err(Status::permission_denied(format!(
        "this coordinator serves cluster {} and the caller belongs to {given}: correct its list of coordinators, \
         or remove its data directory if it is to move to this cluster",
        status.cluster_id
    )))
}
