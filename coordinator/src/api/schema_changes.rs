//! Finds the schema change that a request has started.

use vt_coordinator_core::log::{
    command::{Command, RecordKey},
    state::State,
};
use vt_proto::ids::KeyspaceName;

/// The id of the schema change that a request created: from its command or, for a retried request, by its statements.
pub(super) fn id_of(
    state: &State,
    command: Option<&Command>,
    keyspace: &KeyspaceName,
    statements: &[String],
) -> Option<u64> {
    let made = command.and_then(|command| {
        command.changes.iter().find_map(|change| match change.key {
            RecordKey::SchemaChange(id) => Some(id),
            _ => None,
        })
    });
    made.or_else(|| {
        let mut newest = state
            .schema_changes
            .values()
            .rev()
            .map(|change| &change.value);
        let same =
            newest.find(|change| change.keyspace == *keyspace && change.statements == statements);
        same.map(|change| change.id)
    })
}
