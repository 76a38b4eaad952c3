//! Requests to drop the schemas that a deleted keyspace has left. They change no record, and only write an audit event.

use vt_proto::{
    audit::EventKind,
    ids::{KeyspaceName, ReplicaSetName, TabletAlias},
};

use super::{command, event, holder, is_system_schema, refuse};
use crate::{
    event::Now,
    log::{
        command::{Command, RecordKey},
        refusal::Refusal,
        state::State,
    },
};

/// The primary that is to drop a deleted keyspace's schemas, or a refusal if they must not be dropped.
pub fn purger(
    state: &State,
    name: &KeyspaceName,
    set: &ReplicaSetName,
) -> Result<TabletAlias, Refusal> {
    // Servers with lower_case_table_names treat names that differ only in case as one schema.
    let mut served = state.keyspaces.keys();
    if let Some(served) = served.find(|it| it.as_str().eq_ignore_ascii_case(name.as_str())) {
        return refuse(format!(
            "keyspace {served} exists, so its tables are not dropped"
        ));
    }
    if is_system_schema(name) {
        return refuse(format!("{name} is a system schema, and no keyspace"));
    }
    if state.follows.contains_key(set) {
        return refuse(format!(
            "{set} is being filled from another server: open it first, or cancel that with `vtctl replica-set forget {set}`"
        ));
    }
    holder(state, set)
}

pub fn purge_keyspace(
    state: &State,
    name: &KeyspaceName,
    set: &ReplicaSetName,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    purger(state, name, set)?;
    let message = format!("an operator asked for the schemas of {name} on {set} to be dropped");
    let key = RecordKey::Keyspace(name.clone());
    let told = event(now, EventKind::KeyspaceDeleted, &key, message);
    Ok(command(request_id, Vec::new(), told))
}
