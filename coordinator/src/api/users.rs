//! The admin API for the routers' users. It accepts password hashes and never returns them.

use std::collections::BTreeSet;

use tonic::{Response, Status};
use vt_coordinator_core::{
    Core,
    event::Now,
    intent::{self, Alteration},
    log::state::Versioned,
};
use vt_proto::{
    convert::{grants, parse_unless_empty, password_hashes},
    ids::UserName,
    user::User,
    wire,
};

use super::{
    error,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::node::Handle;

/// Lists the named user, or all users if no name is given.
pub(super) async fn list(
    node: &Handle,
    request: wire::ListUsersRequest,
) -> Result<Response<wire::ListUsersResponse>, Status> {
    let name: Option<UserName> =
        parse_unless_empty("name", &request.name).map_err(|error| error::of_conversion(&error))?;
    let look = move |core: &Core, _: &_| {
        let users = core.state().users.values();
        users
            .filter(|user| name.as_ref().is_none_or(|name| user.value.name == *name))
            .map(view)
            .collect()
    };
    let users = node.read(!request.stale, look).await;
    let users = users.map_err(error::of_read)?;
    Ok(Response::new(wire::ListUsersResponse { users }))
}

fn view(user: &Versioned<User>) -> wire::UserView {
    let grants = user.value.grants.iter();
    wire::UserView {
        name: user.value.name.to_string(),
        revision: user.revision.0,
        grants: grants
            .map(|(place, rights)| (place, *rights).into())
            .collect(),
        connections_max: user.value.connections_max,
        statements_per_second_max: user.value.statements_per_second_max,
        certificate: user
            .value
            .certificate
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
    }
}

pub(super) async fn create(
    node: &Handle,
    request: wire::CreateUserRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let invalid = |error| error::of_conversion(&error);
    let user = User {
        name: error::field("name", &request.name)?,
        password: password_hashes(&request.native_hash, &request.sha2_hash).map_err(invalid)?,
        grants: grants(request.grants).map_err(invalid)?,
        connections_max: request.connections_max,
        statements_per_second_max: request.statements_per_second_max,
        certificate: parse_unless_empty("certificate", &request.certificate).map_err(invalid)?,
    };
    let places = user.grants.keys().filter_map(|it| it.keyspace());
    let keyspaces = BTreeSet::from_iter(places.cloned());
    let name = user.name.clone();
    let make = move |core: &Core, id: &str, now: Now| {
        intent::create_user(core.state(), user.clone(), id, now)
    };
    let mut response = answer(write(node, request.request_id, CONFLICTS_MAX, make).await?)?;
    let warnings = node.read(false, move |core, _| {
        let unknown = keyspaces
            .iter()
            .filter(|it| !core.state().keyspaces.contains_key(*it))
            .map(|it| format!("there is no keyspace {it} yet; the rights apply once it is created"));
        let ways = core.state().ways_back.values().filter(|it| it.value.stream_user != name);
        let lacking = ways.map(|it| {
            format!(
                "before {name} creates views in {0}, its old server needs an account: run `vtctl replica-set open {0} --replicate-back` again",
                it.value.set
            )
        });
        Vec::from_iter(unknown.chain(lacking))
    });
    response.get_mut().warnings = warnings.await.unwrap_or_default();
    Ok(response)
}

pub(super) async fn change(
    node: &Handle,
    request: wire::ChangeUserRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let invalid = |error| error::of_conversion(&error);
    let name = error::field("name", &request.name)?;
    let has_password = !request.native_hash.is_empty() || !request.sha2_hash.is_empty();
    let password = has_password
        .then(|| password_hashes(&request.native_hash, &request.sha2_hash))
        .transpose()
        .map_err(invalid)?;
    let limit = |limit: u32| (limit > 0).then_some(limit);
    let listed = |messages| grants(messages).map(|grants| grants.into_iter().collect());
    let certificate = request.certificate.as_deref();
    let certificate = certificate.map(|it| parse_unless_empty("certificate", it));
    let alteration = Alteration {
        password,
        granted: listed(request.granted).map_err(invalid)?,
        revoked: listed(request.revoked).map_err(invalid)?,
        connections_max: request.connections_max.map(limit),
        statements_per_second_max: request.statements_per_second_max.map(limit),
        certificate: certificate.transpose().map_err(invalid)?,
    };
    let make = move |core: &Core, id: &str, now: Now| {
        intent::alter_user(core.state(), &name, &alteration, id, now)
    };
    answer(write(node, request.request_id, CONFLICTS_MAX, make).await?)
}

pub(super) async fn drop_one(
    node: &Handle,
    request: wire::DropUserRequest,
) -> Result<Response<wire::WriteResponse>, Status> {
    let name = error::field("name", &request.name)?;
    let make =
        move |core: &Core, id: &str, now: Now| intent::drop_user(core.state(), &name, id, now);
    answer(write(node, request.request_id, CONFLICTS_MAX, make).await?)
}
