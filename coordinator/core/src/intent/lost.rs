//! Requests to remove lost transactions that a host has saved. They change no record, and only write an audit event.

use vt_proto::{audit::EventKind, gtid::GtidSet, ids::TabletAlias};

use super::{event, missing};
use crate::{
    event::Now,
    log::{
        command::{Command, RecordKey},
        refusal::Refusal,
        state::State,
    },
};

/// Builds the command that audits a request to remove saved lost transactions.
pub fn forget_lost(
    state: &State,
    alias: &TabletAlias,
    directory: &str,
    gtids: &GtidSet,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let Some(tablet) = state.tablets.get(alias) else {
        return missing(format!("there is no tablet {alias}"));
    };
    // The event's subject is the replica set, like that of the event which reported these transactions.
    let set = RecordKey::ReplicaSet(tablet.value.replica_set.clone());
    let message = format!(
        "removal was requested of the lost transactions {gtids}, saved on the host of {alias} in {directory}"
    );
    let mut told = event(now, EventKind::LostForget, &set, message);
    told.evidence = [
        ("tablet", alias.to_string()),
        ("directory", directory.to_owned()),
        ("gtids", gtids.to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into();
    Ok(super::command(request_id, Vec::new(), told))
}
