//! Requests to commit or roll back a transaction that XA PREPARE has left. They change no record, and only write an
//! audit event.

use vt_proto::{
    audit::EventKind,
    ids::{ReplicaSetName, TabletAlias},
};

use super::{event, missing, refuse};
use crate::{
    event::Now,
    log::{
        command::{Command, RecordKey},
        refusal::Refusal,
        state::State,
    },
};

/// The tablet that holds the replica set's prepared transactions, which is its primary.
pub fn holder(state: &State, name: &ReplicaSetName) -> Result<TabletAlias, Refusal> {
    let Some(set) = state.replica_sets.get(name) else {
        return missing(format!(
            "there is no replica set {name}: see `vtctl replica-set list`"
        ));
    };
    match &set.value.primary {
        Some(primary) => Ok(primary.clone()),
        None => refuse(format!(
            "replica set {name} has no primary now: wait until it has one"
        )),
    }
}

/// Builds the command that audits a request to commit or roll back a prepared transaction.
pub fn end_prepared(
    state: &State,
    name: &ReplicaSetName,
    transaction: &str,
    commit: bool,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let primary = holder(state, name)?;
    let outcome = if commit { "committed" } else { "rolled back" };
    let message = format!(
        "an operator asked for the prepared transaction {transaction} on {primary} to be {outcome}"
    );
    let set = RecordKey::ReplicaSet(name.clone());
    let mut told = event(now, EventKind::TransactionEnded, &set, message);
    told.evidence = [
        ("tablet", primary.to_string()),
        ("transaction", transaction.to_owned()),
        ("outcome", outcome.to_owned()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    Ok(super::command(request_id, Vec::new(), told))
}
