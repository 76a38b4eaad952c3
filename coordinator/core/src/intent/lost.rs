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

/// The audit of an order to remove them.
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
    // Told where it was told that they are kept.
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
