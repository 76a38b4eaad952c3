//! The admin API: reads go through the node's handle, writes through the core's intents. Retries with the same request
//! id are applied once.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    event::Now,
    intent,
    log::{command::Command, refusal::Refusal, state::State},
};
use vt_proto::{
    convert::parse_unless_empty,
    epoch::Revision,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
    wire,
};

use super::{
    caller, coordinators,
    definitions::{self, Change},
    error,
    large_vschemas::write_ahead,
    leftover_tables, lost, prepared, regions,
    routers::Routers,
    schema_changes,
    streams::Streams,
    users, viewers, views, ways_back,
    write::{CONFLICTS_MAX, Written, answer, write},
};
use crate::node::{Handle, NodeStatus};

/// The gRPC service `Admin`.
pub struct Admin {
    node: Handle,
    streams: Arc<Streams>,
    routers: Arc<Routers>,
    /// Serializes exclusive drains. They write different tablets' records, so compare-and-set would let both succeed.
    exclusive_drain: tokio::sync::Mutex<()>,
}

impl Admin {
    /// Creates the service. Requests to agents go over `streams`.
    pub fn new(node: Handle, streams: Arc<Streams>, routers: Arc<Routers>) -> Self {
        Self {
            node,
            streams,
            routers,
            exclusive_drain: Default::default(),
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        stale: bool,
        look: impl FnOnce(&Core, &NodeStatus) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.node.read(!stale, look).await.map_err(error::of_read)
    }

    async fn write<F>(&self, request_id: String, make: F) -> Result<Written, Status>
    where
        F: Fn(&Core, &str, Now) -> Result<Command, Refusal> + Clone + Send + 'static,
    {
        write(&self.node, request_id, CONFLICTS_MAX, make).await
    }
}

fn keyspace_name(text: &str) -> Result<KeyspaceName, Status> {
    error::field("keyspace", text)
}

fn replica_set_name(text: &str) -> Result<Option<ReplicaSetName>, Status> {
    parse_unless_empty("replica_set", text).map_err(|error| error::of_conversion(&error))
}

fn alias(field: &str, text: &str) -> Result<Option<TabletAlias>, Status> {
    parse_unless_empty(field, text).map_err(|error| error::of_conversion(&error))
}

#[tonic::async_trait]
impl wire::admin_server::Admin for Admin {
    async fn get_cluster(
        &self,
        request: Request<wire::GetClusterRequest>,
    ) -> Result<Response<wire::ClusterView>, Status> {
        let stale = caller::take(request).stale;
        self.read(stale, views::cluster).await.map(Response::new)
    }

    async fn list_keyspaces(
        &self,
        request: Request<wire::ListKeyspacesRequest>,
    ) -> Result<Response<wire::ListKeyspacesResponse>, Status> {
        let stale = caller::take(request).stale;
        let keyspaces = self
            .read(stale, |core, _| views::keyspaces(core.state()))
            .await?;
        Ok(Response::new(wire::ListKeyspacesResponse { keyspaces }))
    }

    async fn create_keyspace(
        &self,
        request: Request<wire::CreateKeyspaceRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let name = keyspace_name(&request.name)?;
        let set = replica_set_name(&request.replica_set)?;
        let sets = request.replica_sets.iter().map(|set| replica_set_name(set));
        let sets: Vec<_> = sets.collect::<Result<_, _>>()?;
        let sets: Vec<_> = sets.into_iter().flatten().collect();
        let shards = request.shards;
        let make = move |core: &Core, id: &str, now| match shards {
            0 => intent::create_keyspace(core.state(), &name, set.as_ref(), id, now),
            _ => intent::create_sharded_keyspace(core.state(), &name, shards, &sets, id, now),
        };
        if !request.takes_over_tables {
            leftover_tables::check(&self.node, &self.routers, make.clone()).await?;
        }
        answer(self.write(request.request_id, make).await?)
    }

    async fn set_transaction_mode(
        &self,
        request: Request<wire::SetTransactionModeRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let name = keyspace_name(&request.keyspace)?;
        let mode = parse_unless_empty("transaction_mode", &request.transaction_mode);
        let mode = mode.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let make = move |core: &Core, id: &str, now| {
            intent::set_transaction_mode(core.state(), &name, mode, id, now)
        };
        let written = self.write(request.request_id, make).await?;
        definitions::await_routers(&self.routers, written.revision).await;
        answer(written)
    }

    async fn delete_keyspace(
        &self,
        request: Request<wire::DeleteKeyspaceRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let name = keyspace_name(&request.name)?;
        let (force, expected) = (request.force, Revision(request.expected_revision));
        let make = move |core: &Core, id: &str, now| {
            let state = core.state();
            intent::check_deletion(state, &name, force, expected)?;
            intent::delete_keyspace(state, &name, id, now)
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn purge_keyspace(
        &self,
        request: Request<wire::PurgeKeyspaceRequest>,
    ) -> Result<Response<wire::PurgeKeyspaceResponse>, Status> {
        let purged = leftover_tables::purge(&self.node, &self.streams, caller::take(request));
        purged.await.map(Response::new)
    }

    async fn list_replica_sets(
        &self,
        request: Request<wire::ListReplicaSetsRequest>,
    ) -> Result<Response<wire::ListReplicaSetsResponse>, Status> {
        let request = caller::take(request);
        let name = replica_set_name(&request.name)?;
        let look = move |core: &Core, status: &NodeStatus| {
            views::replica_sets(core, status.now, name.as_ref())
        };
        let replica_sets = self.read(request.stale, look).await?;
        Ok(Response::new(wire::ListReplicaSetsResponse {
            replica_sets,
        }))
    }

    async fn follow_server(
        &self,
        request: Request<wire::FollowServerRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let follow = vt_proto::convert::required("follow", request.follow);
        let follow = follow.map_err(|error| error::of_conversion(&error))?;
        let (streams, status) = (Arc::clone(&self.streams), self.node.status());
        let make = move |core: &Core, id: &str, now| {
            let made = core.leader_view(now).follow(&follow, id);
            // The followed server's password is stored first, because the commit sends agents desired states.
            made.inspect(|_| streams.passwords.keep(&follow, status.borrow().term))
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn end_following(
        &self,
        request: Request<wire::EndFollowingRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let set: ReplicaSetName = error::field("replica_set", &request.replica_set)?;
        let ended = set.clone();
        let make = move |core: &Core, id: &str, now| {
            if request.forget {
                core.leader_view(now).forget_following(&set, id)
            } else {
                let leader = core.leader_view(now);
                if !request.accept_read_only {
                    leader.require_super_read_only(&set)?;
                }
                leader.open_following(&set, id)
            }
        };
        let written = self.write(request.request_id, make).await?;
        answer(written).inspect(|_| self.streams.passwords.forget(&ended))
    }

    async fn change_way_back(
        &self,
        request: Request<wire::ChangeWayBackRequest>,
    ) -> Result<Response<wire::ChangeWayBackResponse>, Status> {
        let changed = ways_back::change(&self.node, &self.streams, caller::take(request));
        changed.await.map(Response::new)
    }

    async fn list_tablets(
        &self,
        request: Request<wire::ListTabletsRequest>,
    ) -> Result<Response<wire::ListTabletsResponse>, Status> {
        let request = caller::take(request);
        let alias = alias("alias", &request.alias)?;
        let look = move |core: &Core, status: &NodeStatus| {
            views::tablets(core, status.now, alias.as_ref())
        };
        let tablets = self.read(request.stale, look).await?;
        Ok(Response::new(wire::ListTabletsResponse { tablets }))
    }

    async fn switchover(
        &self,
        request: Request<wire::SwitchoverRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let set = replica_set_name(&request.replica_set)?;
        let set =
            set.ok_or_else(|| Status::invalid_argument("name the replica set to switch over"))?;
        let candidate = alias("candidate", &request.candidate)?;
        let make = move |core: &Core, id: &str, now| {
            let (state, health) = (core.state(), core.health());
            intent::switchover(state, health, &set, candidate.as_ref(), id, now)
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn set_drained(
        &self,
        request: Request<wire::SetDrainedRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let parsed = request.tablets.iter().map(|it| error::field("tablets", it));
        let aliases: Vec<TabletAlias> = parsed.collect::<Result<_, _>>()?;
        let (drained, exclusive) = (request.drained, request.exclusive);
        let _turn = if exclusive {
            Some(self.exclusive_drain.lock().await)
        } else {
            None
        };
        let make = move |core: &Core, id: &str, now| {
            if drained && exclusive {
                intent::check_exclusive_drain(core.state(), &aliases)?;
            }
            intent::set_drained(core.state(), &aliases, drained, id, now)
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn delete_replica_set(
        &self,
        request: Request<wire::DeleteReplicaSetRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let set = error::field("replica_set", &request.replica_set)?;
        let make = move |core: &Core, id: &str, now| {
            Ok(core
                .leader_view(now)
                .delete_replica_set(&set)?
                .into_command(id))
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn delete_tablet(
        &self,
        request: Request<wire::DeleteTabletRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let alias: TabletAlias = error::field("tablet", &request.tablet)?;
        let accept_loss = request.accept_loss;
        let make = move |core: &Core, id: &str, now| {
            let (state, health) = (core.state(), core.health());
            intent::delete_tablet(state, health, &alias, accept_loss, id, now)
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn set_durability(
        &self,
        request: Request<wire::SetDurabilityRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let set = replica_set_name(&request.replica_set)?;
        let set = set.ok_or_else(|| Status::invalid_argument("name the replica set"))?;
        let (acks, cross_cell) = (request.acks, request.cross_cell);
        let make = move |core: &Core, id: &str, now| {
            intent::set_durability(core.state(), &set, acks, cross_cell, id, now)
        };
        answer(self.write(request.request_id, make).await?)
    }

    async fn read_lost(
        &self,
        request: Request<wire::ReadLostRequest>,
    ) -> Result<Response<wire::ReadLostResponse>, Status> {
        lost::read(&self.node, &self.streams, caller::take(request)).await
    }

    async fn forget_lost(
        &self,
        request: Request<wire::ForgetLostRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        lost::forget(&self.node, &self.streams, caller::take(request)).await
    }

    async fn move_to_region(
        &self,
        request: Request<wire::MoveToRegionRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        regions::move_to(&self.node, caller::take(request)).await
    }

    async fn preview_loss(
        &self,
        request: Request<wire::PreviewLossRequest>,
    ) -> Result<Response<wire::LossPreview>, Status> {
        let region = caller::take(request).region;
        regions::preview(&self.node, &self.streams, region)
            .await
            .map(Response::new)
    }

    async fn list_torn_commits(
        &self,
        _: Request<wire::ListTornCommitsRequest>,
    ) -> Result<Response<wire::TornCommits>, Status> {
        regions::torn(&self.node, &self.streams)
            .await
            .map(Response::new)
    }

    async fn rejoin_region(
        &self,
        request: Request<wire::RejoinRegionRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        regions::rejoin(&self.node, caller::take(request)).await
    }

    async fn release_tablet(
        &self,
        request: Request<wire::ReleaseTabletRequest>,
    ) -> Result<Response<wire::ReleasedTablet>, Status> {
        let asked = caller::take(request);
        regions::release(&self.node, &self.streams, asked)
            .await
            .map(Response::new)
    }

    async fn list_prepared(
        &self,
        request: Request<wire::ListPreparedRequest>,
    ) -> Result<Response<wire::ListPreparedResponse>, Status> {
        prepared::list(&self.node, &self.streams, caller::take(request)).await
    }

    async fn end_prepared(
        &self,
        request: Request<wire::EndPreparedRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        prepared::end(&self.node, &self.streams, caller::take(request)).await
    }

    async fn list_events(
        &self,
        request: Request<wire::ListEventsRequest>,
    ) -> Result<Response<wire::ListEventsResponse>, Status> {
        let request = caller::take(request);
        viewers::refuse_lookup_of_user(request.subject.starts_with("user/"))?;
        let look = move |core: &Core, _: &NodeStatus| views::events(core.state(), &request);
        self.read(false, look).await.map(Response::new)
    }

    async fn apply_schema(
        &self,
        request: Request<wire::ApplySchemaRequest>,
    ) -> Result<Response<wire::ApplySchemaResponse>, Status> {
        let request = caller::take(request);
        let keyspace = keyspace_name(&request.keyspace)?;
        let statements = request.statements;
        let change = Change::Schema(statements.clone());
        let verdict = definitions::check(&self.node, &self.routers, &keyspace, change).await?;
        let verdict = verdict.unwrap_or_default();
        for statement in verdict.vschema_changes {
            let of = keyspace.clone();
            let build = move |state: &State, now| {
                intent::alter_vschema(state, &of, (&statement, "a schema change"), "", now)
            };
            let written = write_ahead(&self.node, String::new(), 0, build).await?;
            definitions::await_routers(&self.routers, written.revision).await;
        }
        let (of, asked) = (keyspace.clone(), statements.clone());
        let make = move |core: &Core, id: &str, now| {
            intent::apply_schema(core.state(), core.health(), &of, asked.clone(), id, now)
        };
        let Written { revision, command } = self.write(request.request_id, make).await?;
        let find = move |core: &Core, _: &NodeStatus| {
            schema_changes::id_of(core.state(), command.as_ref(), &keyspace, &statements)
        };
        let id = self.read(false, find).await?;
        let id = id.ok_or_else(|| {
            Status::not_found("the schema change was accepted, but its record is already gone: see `vtctl events`")
        })?;
        Ok(Response::new(wire::ApplySchemaResponse {
            id,
            revision,
            warnings: verdict.warnings,
        }))
    }

    async fn get_schema_change(
        &self,
        request: Request<wire::GetSchemaChangeRequest>,
    ) -> Result<Response<wire::SchemaChangeView>, Status> {
        let id = caller::take(request).id;
        let look = move |core: &Core, _: &NodeStatus| core.state().schema_changes.get(&id).cloned();
        let change = self.read(false, look).await?;
        let change =
            change.ok_or_else(|| Status::not_found(format!("there is no schema change {id}")))?;
        Ok(Response::new(wire::SchemaChangeView {
            change: Some(change.value.into()),
            revision: change.revision.0,
        }))
    }

    async fn get_vschema(
        &self,
        request: Request<wire::GetVschemaRequest>,
    ) -> Result<Response<wire::Vschema>, Status> {
        let keyspace = keyspace_name(&caller::take(request).keyspace)?;
        let look = move |core: &Core, _: &NodeStatus| {
            let known = intent::known_keyspace(core.state(), &keyspace);
            known.map_err(|refusal| error::of_refusal(&refusal))?;
            Ok(views::vschema(core.state(), &keyspace))
        };
        self.read(false, look).await?.map(Response::new)
    }

    async fn apply_vschema(
        &self,
        request: Request<wire::ApplyVschemaRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let request = caller::take(request);
        let keyspace = keyspace_name(&request.keyspace)?;
        let replace = request.replace;
        let mut tables: Vec<_> = request.tables.into_iter().collect();
        // The log entry must not depend on the order of a hash map.
        tables.sort_unstable();
        let change = Change::Vschema {
            tables: tables.clone(),
            replace,
        };
        let verdict = definitions::check(&self.node, &self.routers, &keyspace, change).await?;
        let count = tables.len();
        let build = move |state: &State, now| {
            if replace {
                intent::replace_vschema(state, &keyspace, tables.clone(), "", now)
            } else {
                intent::apply_vschema(state, &keyspace, tables.clone(), "", now)
            }
        };
        let written = write_ahead(&self.node, request.request_id, count, build);
        let revision = written.await?.revision;
        if verdict.is_some() {
            definitions::await_routers(&self.routers, revision).await;
        }
        let warnings = verdict.unwrap_or_default().warnings;
        Ok(Response::new(wire::WriteResponse { revision, warnings }))
    }

    async fn get_routing_rules(
        &self,
        _: Request<wire::GetRoutingRulesRequest>,
    ) -> Result<Response<wire::RoutingRules>, Status> {
        let look = |core: &Core, _: &NodeStatus| views::routing_rules(core.state());
        self.read(false, look).await.map(Response::new)
    }

    async fn apply_routing_rules(
        &self,
        request: Request<wire::ApplyRoutingRulesRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let wire::ApplyRoutingRulesRequest { rules, request_id } = caller::take(request);
        let count = rules.len();
        let build = move |state: &State, now| intent::apply_routing_rules(state, &rules, "", now);
        answer(write_ahead(&self.node, request_id, count, build).await?)
    }

    async fn list_users(
        &self,
        request: Request<wire::ListUsersRequest>,
    ) -> Result<Response<wire::ListUsersResponse>, Status> {
        let request = caller::take(request);
        viewers::refuse_lookup_of_user(!request.name.is_empty())?;
        users::list(&self.node, request).await
    }

    async fn create_user(
        &self,
        request: Request<wire::CreateUserRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        users::create(&self.node, caller::take(request)).await
    }

    async fn change_user(
        &self,
        request: Request<wire::ChangeUserRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        users::change(&self.node, caller::take(request)).await
    }

    async fn drop_user(
        &self,
        request: Request<wire::DropUserRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        users::drop_one(&self.node, caller::take(request)).await
    }

    async fn list_coordinators(
        &self,
        request: Request<wire::ListCoordinatorsRequest>,
    ) -> Result<Response<wire::ListCoordinatorsResponse>, Status> {
        coordinators::list(&self.node, caller::take(request)).await
    }

    async fn add_coordinator(
        &self,
        request: Request<wire::AddCoordinatorRequest>,
    ) -> Result<Response<wire::CoordinatorResponse>, Status> {
        coordinators::add(&self.node, caller::take(request)).await
    }

    async fn remove_coordinator(
        &self,
        request: Request<wire::RemoveCoordinatorRequest>,
    ) -> Result<Response<wire::CoordinatorResponse>, Status> {
        coordinators::remove(&self.node, caller::take(request)).await
    }

    async fn replace_coordinator(
        &self,
        request: Request<wire::ReplaceCoordinatorRequest>,
    ) -> Result<Response<wire::CoordinatorResponse>, Status> {
        coordinators::replace(&self.node, caller::take(request)).await
    }

    async fn set_coordinator_address(
        &self,
        request: Request<wire::SetCoordinatorAddressRequest>,
    ) -> Result<Response<wire::CoordinatorResponse>, Status> {
        coordinators::set_address(&self.node, caller::take(request)).await
    }

    async fn transfer_leadership(
        &self,
        request: Request<wire::TransferLeadershipRequest>,
    ) -> Result<Response<wire::TransferLeadershipResponse>, Status> {
        coordinators::transfer(&self.node, caller::take(request)).await
    }
}
