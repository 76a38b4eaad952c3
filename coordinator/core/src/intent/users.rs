//! Requests that create, change and drop the routers' users and their rights. Password hashes never reach the audit
//! log.

use vt_proto::{
    audit::EventKind,
    certificate::Certificate,
    epoch::Revision,
    ids::UserName,
    user::{GrantScope, PasswordHashes, Rights, User},
};

use super::{command, event, known_keyspace, missing, refuse};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::{State, Versioned},
    },
};

/// The maximum number of users in a cluster. Each router holds them all.
pub const USERS_MAX: usize = 10_000;
/// The most keyspaces and tables on which one user can have rights, because a log entry must stay small.
pub const GRANTS_MAX: usize = 1_000;

/// The changes to make to a user. A field that is not set leaves that property unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alteration {
    pub password: Option<PasswordHashes>,
    pub granted: Vec<(GrantScope, Rights)>,
    pub revoked: Vec<(GrantScope, Rights)>,
    /// The new connection limit. `Some(None)` removes the limit.
    pub connections_max: Option<Option<u32>>,
    /// The new statement rate limit. `Some(None)` removes the limit.
    pub statements_per_second_max: Option<Option<u32>>,
    /// The client certificate that the user must present. `Some(None)` removes the requirement.
    pub certificate: Option<Option<Certificate>>,
}

/// Refuses rights in unknown keyspaces, because a misspelt name would look like a valid grant. A new user may have them, to
/// fill a keyspace that a migration is about to create.
fn check_places<'a>(
    state: &State,
    places: impl Iterator<Item = &'a GrantScope>,
) -> Result<(), Refusal> {
    let mut keyspaces = places.filter_map(GrantScope::keyspace);
    keyspaces.try_for_each(|name| known_keyspace(state, name).map(drop))
}

fn check_bounds(user: &User) -> Result<(), Refusal> {
    if user.grants.len() > GRANTS_MAX {
        return refuse(format!(
            "user {} would have rights in more than {GRANTS_MAX} keyspaces and tables: grant them in whole keyspaces, or in *",
            user.name
        ));
    }
    for (place, rights) in user.grants.iter().filter(|it| it.0.is_table()) {
        if rights.admin {
            return refuse(format!(
                "admin cannot be granted on the table {place}: grant read,write,ddl there, or admin in its keyspace"
            ));
        }
        if matches!(place, GrantScope::Table(_, table) if table.to_lowercase().starts_with("_vitrail_"))
        {
            return refuse(format!(
                "{place} is one of Vitrail's own tables: grant rights on the table that uses it"
            ));
        }
    }
    if user.connections_max == Some(0) {
        return refuse(
            "with a limit of 0 connections the user could not log in: drop the user instead"
                .to_owned(),
        );
    }
    if user.statements_per_second_max == Some(0) {
        return refuse(
            "with a limit of 0 statements per second the user could do nothing: drop the user instead".to_owned(),
        );
    }
    Ok(())
}

fn known_user<'a>(state: &'a State, name: &UserName) -> Result<&'a Versioned<User>, Refusal> {
    match state.users.get(name) {
        Some(user) => Ok(user),
        None => missing(format!("there is no user {name}: see `vtctl user list`")),
    }
}

/// Formats grants for messages, as in `read,write in commerce; read in *`.
fn in_words<'a>(grants: impl Iterator<Item = (&'a GrantScope, &'a Rights)>) -> String {
    let words: Vec<String> = grants
        .map(|(place, rights)| format!("{rights} in {place}"))
        .collect();
    if words.is_empty() {
        "do nothing yet".to_owned()
    } else {
        words.join("; ")
    }
}

/// Describes the user's client certificate requirement for messages.
fn shown(certificate: Option<&Certificate>) -> String {
    match certificate {
        None => "needs no client certificate".to_owned(),
        Some(Certificate::Any) => "must present a client certificate".to_owned(),
        Some(Certificate::Of(subject)) => {
            format!("must present the client certificate of {subject}")
        }
    }
}

pub fn create_user(
    state: &State,
    user: User,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if state.users.contains_key(&user.name) {
        return Err(Refusal::Exists {
            reason: format!("user {} exists already", user.name),
        });
    }
    if !user.has_account() {
        return refuse(format!(
            "the name {} is reserved for an internal account of the servers: choose another",
            user.name
        ));
    }
    if state.users.len() >= USERS_MAX {
        return refuse(format!(
            "the limit of {USERS_MAX} users is reached: drop some first"
        ));
    }
    check_bounds(&user)?;
    let key = RecordKey::User(user.name.clone());
    let mut told = format!("user {} may {}", user.name, in_words(user.grants.iter()));
    if user.certificate.is_some() {
        told = format!("{told}, {}", shown(user.certificate.as_ref()));
    }
    let event = event(now, EventKind::UserCreated, &key, told);
    let change = Change::put(Revision::ZERO, RecordValue::User(user));
    Ok(command(request_id, vec![change], event))
}

/// Changes a user's password, rights, limits or certificate requirement.
pub fn alter_user(
    state: &State,
    name: &UserName,
    alteration: &Alteration,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = known_user(state, name)?;
    check_places(state, alteration.granted.iter().map(|(place, _)| place))?;
    let mut user = record.value.clone();
    let mut told = Vec::new();
    if let Some(password) = alteration.password {
        user.password = password;
        told.push("has a new password".to_owned());
    }
    for (place, rights) in &alteration.granted {
        let held = user.grants.entry(place.clone()).or_default();
        *held = held.with(*rights);
        told.push(format!("may {rights} in {place}"));
    }
    for (place, rights) in &alteration.revoked {
        let held = user.grants.get(place).copied().unwrap_or_default();
        if held.without(*rights) == held {
            let has = in_words(user.grants.iter());
            return refuse(format!(
                "user {name} has none of the rights {rights} in {place}; it may {has}"
            ));
        }
        match held.without(*rights) {
            Rights::NONE => drop(user.grants.remove(place)),
            rest => drop(user.grants.insert(place.clone(), rest)),
        }
        told.push(format!("may no longer {rights} in {place}"));
    }
    if let Some(connections_max) = alteration.connections_max {
        user.connections_max = connections_max;
        told.push(match connections_max {
            Some(limit) => format!("may have {limit} connections to a router"),
            None => "may have any number of connections".to_owned(),
        });
    }
    if let Some(statements_per_second_max) = alteration.statements_per_second_max {
        user.statements_per_second_max = statements_per_second_max;
        told.push(match statements_per_second_max {
            Some(limit) => format!("may send {limit} statements per second through a router"),
            None => "may send any number of statements".to_owned(),
        });
    }
    if let Some(certificate) = &alteration.certificate {
        user.certificate.clone_from(certificate);
        told.push(shown(certificate.as_ref()));
    }
    if told.is_empty() {
        return refuse(format!("the request changes nothing about user {name}"));
    }
    check_bounds(&user)?;
    let key = RecordKey::User(name.clone());
    let message = format!("user {name} {}", told.join(", "));
    let event = event(now, EventKind::UserChanged, &key, message);
    let change = Change::put(record.revision, RecordValue::User(user));
    Ok(command(request_id, vec![change], event))
}

/// Deletes a user, which ends its sessions.
pub fn drop_user(
    state: &State,
    name: &UserName,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = known_user(state, name)?;
    let key = RecordKey::User(name.clone());
    let message = format!("user {name} was dropped, and its sessions end");
    let event = event(now, EventKind::UserDropped, &key, message);
    let mut changes = vec![Change::delete(record.revision, key)];
    changes.extend(super::query_rules::deletions(state, |it| {
        it.user.as_ref() == Some(name)
    }));
    Ok(command(request_id, changes, event))
}

#[cfg(test)]
mod tests;
