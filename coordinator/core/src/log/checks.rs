//! The checks of a request that need nothing but the records, and that requests of several kinds share.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    topology::{Keyspace, ReplicaSet},
};
use vt_vschema::{Finding, Vschema, limits};

use super::{
    apply::LARGE_CHANGES_MAX,
    codec,
    command::{Command, LARGE_PROPOSAL_BYTES_MAX},
    refusal::Refusal,
    state::{State, Versioned},
    vschema::{BESIDES, parts},
};

/// The maximum size of one schema change's statements.
pub const TEXT_BYTES_MAX: usize = 256 * 1024;
/// The room reserved in a command for adding the caller's identity to its audit events.
const CALLER_BYTES_MAX: usize = 1_024;

pub(crate) fn refuse<T>(reason: String) -> Result<T, Refusal> {
    Err(Refusal::Invalid { reason })
}

pub(crate) fn missing<T>(reason: String) -> Result<T, Refusal> {
    Err(Refusal::Missing { reason })
}

pub(crate) fn list(names: impl Iterator<Item: ToString>) -> String {
    let names: Vec<String> = names.map(|name| name.to_string()).collect();
    names.join(", ")
}

/// Refuses a command that changes too many records or bytes to fit into one log entry.
pub(crate) fn whole(command: Command) -> Result<Command, Refusal> {
    let (count, bytes) = (command.changes.len(), codec::encode_command(&command).len());
    if count > LARGE_CHANGES_MAX || bytes + CALLER_BYTES_MAX > LARGE_PROPOSAL_BYTES_MAX {
        return refuse(format!(
            "{count} records of {bytes} bytes would change, but the limit of one change is {LARGE_CHANGES_MAX} records and {LARGE_PROPOSAL_BYTES_MAX} bytes: \
             first remove tables from the vschema in several steps"
        ));
    }
    Ok(command)
}

/// The keyspace's record, or a refusal if it does not exist.
pub fn known_keyspace<'a>(
    state: &'a State,
    name: &KeyspaceName,
) -> Result<&'a Versioned<Keyspace>, Refusal> {
    match state.keyspaces.get(name) {
        Some(keyspace) => Ok(keyspace),
        None => missing(format!(
            "there is no keyspace {name}; the keyspaces are: {}",
            list(state.keyspaces.keys())
        )),
    }
}

pub(crate) fn the_set<'a>(
    state: &'a State,
    name: Option<&ReplicaSetName>,
) -> Result<&'a Versioned<ReplicaSet>, Refusal> {
    let names = || list(state.replica_sets.keys());
    match name {
        Some(name) => match state.replica_sets.get(name) {
            Some(set) => Ok(set),
            None => missing(format!(
                "there is no replica set {name}; the replica sets are: {}",
                names()
            )),
        },
        None => match (state.replica_sets.values().next(), state.replica_sets.len()) {
            (Some(set), 1) => Ok(set),
            (None, _) => refuse("there is no replica set yet: start agents first".to_owned()),
            (Some(_), _) => refuse(format!("name one of the replica sets: {}", names())),
        },
    }
}

/// The refusal of something that the old server of a migration could not replicate.
pub fn ends_way_back(way: &vt_proto::follow::WayBack, what: &str) -> String {
    let (set, server) = (&way.set, way.address());
    if way.is_closed {
        return format!(
            "the applications of replica set {set} have returned to {server}: run `vtctl replica-set forget {set}` first"
        );
    }
    format!(
        "the old server {server} replicates from replica set {set}, and could not follow {what}: give up the way back first, with `vtctl replica-set stay {set}`"
    )
}

/// Finds the replica set for a new keyspace, and checks that it can take one.
pub(crate) fn a_home<'a>(
    state: &'a State,
    name: Option<&ReplicaSetName>,
) -> Result<&'a Versioned<ReplicaSet>, Refusal> {
    let set = the_set(state, name)?;
    let name = &set.value.name;
    super::moves::check_unreserved(state, name).map_err(Refusal::invalid)?;
    if let Some(way) = state.ways_back.get(name) {
        refuse(ends_way_back(&way.value, "another keyspace"))
    } else if state.follows.contains_key(name) {
        refuse(format!(
            "replica set {name} follows an old server and accepts no other keyspace until `vtctl replica-set open {name}`"
        ))
    } else {
        Ok(set)
    }
}

/// Checks a vschema's size limits. `after` has all its parts after the change, and `given` the new ones. A vschema that
/// already exceeds the limits may still be changed, as long as it does not grow.
pub(crate) fn check_limits(
    state: &State,
    keyspace: &KeyspaceName,
    after: &BTreeMap<&str, &str>,
    given: &[(String, String)],
) -> Result<(), Refusal> {
    fn size<'a>(parts: impl Iterator<Item = (&'a str, &'a str)>) -> (usize, usize) {
        parts.fold((0, 0), |(tables, bytes), (name, spec)| {
            (
                tables + usize::from(name != BESIDES),
                bytes + name.len() + spec.len(),
            )
        })
    }
    let invalid =
        |error: limits::Exceeded| Refusal::invalid(format!("keyspace {keyspace}: {error}"));
    let (tables, bytes) = size(after.iter().map(|(name, spec)| (*name, *spec)));
    let (tables_before, bytes_before) = size(parts(state, keyspace));
    if tables > tables_before || bytes > bytes_before {
        limits::check_size(tables, bytes).map_err(invalid)?;
    }
    for (name, spec) in given {
        // A table's entry is nested two levels deep, in the document's `tables` object.
        limits::check_depth(spec, if name == BESIDES { 0 } else { 2 }).map_err(invalid)?;
    }
    Ok(())
}

/// The new errors between keyspaces that a change causes. Existing errors must not block unrelated changes.
pub(crate) fn new_errors(before: &Vschema, after: &Vschema) -> Vec<Finding> {
    let mut findings = after.check();
    findings.retain(Finding::is_error);
    if !findings.is_empty() {
        let known = before.check();
        let known: BTreeSet<_> = known.iter().map(|it| (&it.place, &it.message)).collect();
        findings.retain(|it| !known.contains(&(&it.place, &it.message)));
    }
    findings
}
