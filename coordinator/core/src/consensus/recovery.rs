//! Turns the state of a lost group into the initial state of a new group of one member. Agents and
//! routers may have seen later states, so every monotonic counter jumps far ahead. Primaries are
//! chosen afterwards, in `failover/restored.rs`.

pub mod catch_up;

use std::collections::BTreeSet;

use vt_proto::{
    audit::EventKind,
    cluster,
    epoch::Revision,
    topology::{AuditEvent, Coordinator, Phase, Reason, ReplicaSet, TabletKind},
};

use crate::{
    backup,
    consensus::peer::Stored,
    log::{
        apply::apply,
        codec::{self, CodecError},
        command::RecordValue,
        state::{State, Versioned},
    },
};

/// A restored group's first log index is this number times the Unix time in seconds. No group writes that fast, so the
/// index exceeds all earlier ones, even of another restored group. It stays below 2^53, exact in JSON, for centuries.
const INDEXES_PER_SECOND: u64 = 1 << 20;
/// How many event and schema change numbers are skipped, as they may have been used since the copy was made.
const NUMBERS: u64 = 1 << 20;
/// The tolerated clock skew between hosts.
const CLOCK_SKEW_MS: u64 = 60_000;

/// Why a saved state cannot be used to start a new group on this host now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error(
        "the clock of this host is behind the newest event of that topology by {behind_ms} ms: correct the clock first"
    )]
    Clock { behind_ms: u64 },
}

/// Builds the initial state of a new group of which `me` is the only member.
///
/// All other coordinators are removed, and their ids are not reused; new ones must be added. The group gets a new id,
/// higher than the old one, and any process that has seen it ignores the old group. Every replica set starts a new
/// epoch before anything else happens to it.
pub fn restored(
    old: State,
    me: Coordinator,
    why: &str,
    unix_ms: u64,
) -> Result<State, RestoreError> {
    // Only the last event is checked: an earlier one may come from a leader whose clock was ahead.
    let newest = old.events.iter().next_back();
    let newest_ms = newest.map(|(_, event)| event.time_unix_ms);
    let behind_ms = newest_ms.unwrap_or(0).saturating_sub(unix_ms);
    if behind_ms > CLOCK_SKEW_MS {
        return Err(RestoreError::Clock { behind_ms });
    }
    let index = (unix_ms / 1000 * INDEXES_PER_SECOND).max(old.applied + NUMBERS);
    let mut state = State {
        applied: index,
        format: old.format,
        next_event: old.next_event + NUMBERS,
        next_schema_change: old.next_schema_change + NUMBERS,
        next_coordinator: old.next_coordinator.max(me.id + 1),
        events: old.events.clone(),
        requests: old.requests.clone(),
        ..State::new(cluster::successor(&old.cluster_id, unix_ms))
    };
    let message = format!(
        "coordinator {} starts a new group ({why}): the topology is as of log index {}; the log continues at index {index}",
        me.id, old.applied
    );
    for Versioned { value, .. } in old.records() {
        let value = match value {
            RecordValue::Coordinator(_) => continue,
            RecordValue::ReplicaSet(set) => RecordValue::ReplicaSet(unknown(&old, set)),
            RecordValue::Restore(it) => RecordValue::Restore(backup::interrupted(it)),
            value => value,
        };
        // Every record gets the new revision, because generations derive from revisions and agents refuse older ones.
        state.put(Revision(index), value);
    }
    state.put(Revision(index), RecordValue::Coordinator(me));
    state.raise_format();
    let event = AuditEvent {
        time_unix_ms: unix_ms,
        kind: EventKind::CoordinatorRestored.to_string(),
        subject: format!("cluster/{}", state.cluster_id),
        message,
        evidence: Vec::new(),
    };
    // If the event log is now too long, the next command trims it.
    state.events.push(state.next_event, event);
    state.next_event += 1;
    Ok(state)
}

/// Resets a replica set's record to say that any of its tablets may be the primary or an acker.
fn unknown(state: &State, set: ReplicaSet) -> ReplicaSet {
    let promotable = state
        .tablets_of(&set.name)
        .filter(|tablet| tablet.value.kind == TabletKind::Replica)
        .filter(|tablet| !set.stranded.contains(&tablet.value.alias))
        .map(|tablet| tablet.value.alias.clone());
    let everybody: BTreeSet<_> = promotable.collect();
    let former = match &set.phase {
        Phase::Revoking { previous, .. } => Some(previous.clone()),
        _ => set.primary.clone(),
    };
    // A replica set without registered tablets needs no recovery.
    let Some(previous) = former.or_else(|| everybody.first().cloned()) else {
        return set;
    };
    ReplicaSet {
        phase: Phase::Revoking {
            previous,
            reason: Reason::Restored,
        },
        primary: None,
        ackers: everybody,
        restart_after: None,
        // Every tablet counts as a possible acker, even one that was locked out.
        locked_out: BTreeSet::new(),
        writer: None,
        // The history is incomplete: other tablets may have been primary since, and may still have replicas.
        history: Vec::new(),
        ..set.without_steps()
    }
}

/// The type of a Raft entry that carries a command. Other entries change the membership, or nothing.
const NORMAL_ENTRY: u32 = 0;

/// The state after applying all stored entries, including those not known to be committed. The survivor of a lost
/// majority cannot find that out, and they may include acknowledged writes.
pub fn replayed(stored: &Stored) -> Result<State, CodecError> {
    let mut state = match &stored.snapshot {
        Some(snapshot) => codec::decode_state(&snapshot.data)?,
        None => State::default(),
    };
    for entry in &stored.entries {
        if entry.index <= state.applied {
            continue;
        }
        if entry.entry_type == NORMAL_ENTRY && !entry.data.is_empty() {
            let command = codec::decode_command(&entry.data)?;
            // A refused command has no effect here, just as when it was first applied.
            let _ = apply(&mut state, entry.index, &command);
        } else {
            state.applied = entry.index;
        }
    }
    Ok(state)
}
