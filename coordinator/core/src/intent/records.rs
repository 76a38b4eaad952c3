//! Direct writes of records: which kinds may be written, and the additional rules for such a batch.
//!
//! The expected revisions are checked only when the command is applied. The refusal is then stored under the request
//! id, so a delayed earlier attempt cannot take effect after the caller was told that the request failed.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{
    epoch::Revision,
    ids::KeyspaceName,
    keyrange::check_cover,
    topology::{AuditEvent, VschemaTable},
};

use crate::{
    event::Now,
    log::{
        apply::{CHANGES_MAX, COMMAND_EVENTS_MAX},
        checks::check_limits,
        codec,
        command::{Change, Command, PROPOSAL_BYTES_MAX, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
        vschema::{BESIDES, RULES, parts},
    },
};

use super::refuse;

/// The maximum length of a table name, the same as in MySQL.
const TABLE_NAME_LENGTH_MAX: usize = 64;

/// Builds one command from the changes. Refuses those that are invalid whatever the records' current revisions are.
pub fn write_records(
    state: &State,
    changes: &[Change],
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if changes.is_empty() || changes.len() > CHANGES_MAX {
        return refuse(format!(
            "a write must have 1 to {CHANGES_MAX} changes, but this one has {}: split it",
            changes.len()
        ));
    }
    for change in changes {
        check_kind(change)?;
        if let Some(RecordValue::VschemaTable(table)) = &change.value {
            check_table(table)?;
        }
    }
    check_shards(state, changes)?;
    check_vschemas(state, changes)?;
    let events = events(changes, now);
    let command = Command::new(request_id.to_owned(), changes.to_vec(), events);
    let bytes = codec::encode_command(&command).len();
    if bytes > PROPOSAL_BYTES_MAX {
        return refuse(format!(
            "a write may have at most {PROPOSAL_BYTES_MAX} bytes, but this one has {bytes}: split it"
        ));
    }
    Ok(command)
}

fn check_kind(change: &Change) -> Result<(), Refusal> {
    match change.key.kind().written_by() {
        None => Ok(()),
        Some(by) => refuse(format!(
            "{} cannot be written directly: it is changed through {by}",
            change.key
        )),
    }
}

fn check_table(table: &VschemaTable) -> Result<(), Refusal> {
    if table.table.len() > TABLE_NAME_LENGTH_MAX {
        return refuse(format!(
            "table '{}' of keyspace {} has a name of more than {TABLE_NAME_LENGTH_MAX} bytes",
            table.table, table.keyspace
        ));
    }
    Ok(())
}

/// Validates the changed vschemas that routers get: those with a keyspace-wide part ([`BESIDES`]).
fn check_vschemas(state: &State, changes: &[Change]) -> Result<(), Refusal> {
    let mut by_keyspace = BTreeMap::<_, Vec<_>>::new();
    for change in changes {
        let spec = match &change.value {
            Some(RecordValue::VschemaTable(it)) => Some(it.spec_json.as_str()),
            _ => None,
        };
        if let RecordKey::VschemaTable(keyspace, name) = &change.key
            && name != RULES
        {
            let written = by_keyspace.entry(keyspace).or_default();
            written.push((name.as_str(), spec));
        }
    }
    for (keyspace, written) in by_keyspace {
        let besides = (keyspace.clone(), BESIDES.to_owned());
        if !state.vschema_tables.contains_key(&besides) && written.iter().all(|it| it.0 != BESIDES)
        {
            continue;
        }
        let (mut after, mut given) = (BTreeMap::from_iter(parts(state, keyspace)), Vec::new());
        for (name, spec) in written {
            after.remove(name);
            after.extend(spec.map(|it| (name, it)));
            given.extend(spec.map(|it| (name.to_owned(), it.to_owned())));
        }
        check_limits(state, keyspace, &after, &given)?;
    }
    Ok(())
}

/// Refuses to move a shard, or to create or delete one without its keyspace, because no rows would move with it.
/// A keyspace's shards must also cover each keyspace id exactly once.
fn check_shards(state: &State, changes: &[Change]) -> Result<(), Refusal> {
    let of = |change: &Change| match &change.key {
        RecordKey::Shard(keyspace, _) => Some(keyspace.clone()),
        _ => None,
    };
    let new_keyspace = |change: &Change| match &change.key {
        RecordKey::Keyspace(name) if change.expected == Revision::ZERO => Some(name.clone()),
        _ => None,
    };
    let created: BTreeSet<KeyspaceName> = changes.iter().filter_map(new_keyspace).collect();
    for change in changes {
        let (Some(keyspace), RecordKey::Shard(_, range)) = (of(change), &change.key) else {
            continue;
        };
        let known = state.shards.get(&(keyspace.clone(), range.clone()));
        let moved = match (&change.value, known) {
            (Some(RecordValue::Shard(new)), Some(old)) => new.replica_set != old.value.replica_set,
            (Some(_), None) => !created.contains(&keyspace),
            _ => deletes_shard_alone(changes, &keyspace),
        };
        if moved {
            return refuse(format!(
                "{} cannot be added, moved or deleted alone, because its rows would not follow: shards are created and deleted \
                 together with their keyspace",
                change.key
            ));
        }
    }
    for keyspace in created {
        let shards = changes.iter().filter_map(|change| match &change.key {
            RecordKey::Shard(of, range) if *of == keyspace => Some(range),
            _ => None,
        });
        check_cover(shards).map_err(|what| Refusal::Invalid {
            reason: format!("the shards of keyspace {keyspace} must cover every keyspace id exactly once: {what}"),
        })?;
    }
    Ok(())
}

fn deletes_shard_alone(changes: &[Change], keyspace: &KeyspaceName) -> bool {
    let key = RecordKey::Keyspace(keyspace.clone());
    !changes
        .iter()
        .any(|change| change.key == key && change.value.is_none())
}

/// The audit events of a write. Vschema tables are left out: tools write thousands, which would displace other events.
fn events(changes: &[Change], now: Now) -> Vec<AuditEvent> {
    let audited = changes
        .iter()
        .filter(|change| !matches!(change.key, RecordKey::VschemaTable(..)));
    let say = |change: &Change| {
        let word = match (&change.value, change.expected) {
            (None, _) => "deleted",
            (Some(_), Revision::ZERO) => "created",
            (Some(_), _) => "changed",
        };
        AuditEvent {
            time_unix_ms: now.unix_ms,
            kind: format!("{}.{word}", change.key.kind()),
            subject: change.key.to_string(),
            message: format!("{} was {word} through the records API", change.key),
            evidence: Vec::new(),
        }
    };
    audited.map(say).take(COMMAND_EVENTS_MAX).collect()
}

#[cfg(test)]
mod tests;
