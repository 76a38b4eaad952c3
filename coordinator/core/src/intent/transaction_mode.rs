//! Sets how a keyspace's transactions commit when they write to several replica sets.

use vt_proto::{
    atomic_commit::TransactionMode, audit::EventKind, ids::KeyspaceName, topology::Keyspace,
};

use super::{command, event, known_keyspace};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
};

pub fn set_transaction_mode(
    state: &State,
    keyspace: &KeyspaceName,
    transaction_mode: Option<TransactionMode>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let record = known_keyspace(state, keyspace)?;
    let value = RecordValue::Keyspace(Keyspace {
        transaction_mode,
        ..record.value.clone()
    });
    let mode = transaction_mode.map_or("the default", TransactionMode::name);
    let message = format!("the transaction mode of keyspace {keyspace} is now {mode}");
    let key = RecordKey::Keyspace(keyspace.clone());
    let event = event(now, EventKind::KeyspaceChanged, &key, message);
    Ok(command(
        request_id,
        vec![Change::put(record.revision, value)],
        event,
    ))
}
