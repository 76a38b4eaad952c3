//! Requests to drain and undrain hosts for maintenance. `failover/drain` decides the steps that follow.

use vt_proto::{audit::EventKind, epoch::Revision, ids::TabletAlias, topology::Drain};

use super::{event, missing, refuse};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
};

/// Refuses a drain while any tablet of the same replica sets is drained, so that two playbooks take turns.
pub fn check_exclusive_drain(state: &State, aliases: &[TabletAlias]) -> Result<(), Refusal> {
    let set_of = |alias| Some(&state.tablets.get(alias)?.value.replica_set);
    let sets = Vec::from_iter(aliases.iter().filter_map(set_of));
    match state
        .drains
        .keys()
        .find(|it| set_of(it).is_some_and(|it| sets.contains(&it)))
    {
        Some(other) => refuse(format!(
            "{other} is drained already: finish the work there, and run `vtctl host undrain {other}`"
        )),
        None => Ok(()),
    }
}

/// Drains or undrains the tablets of one host. Tablets that are already in that state are left unchanged.
pub fn set_drained(
    state: &State,
    aliases: &[TabletAlias],
    drained: bool,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if aliases.is_empty() {
        return refuse("name at least one tablet".to_owned());
    }
    let mut command = Command::new(request_id.to_owned(), Vec::new(), Vec::new());
    for alias in aliases {
        let Some(tablet) = state.tablets.get(alias) else {
            return missing(format!("there is no tablet {alias}"));
        };
        let known = state.drains.get(alias).map(|drain| drain.revision);
        let (change, kind, what) = match (known, drained) {
            (None, true) => {
                let drain = Drain {
                    alias: alias.clone(),
                };
                let change = Change::put(Revision::ZERO, RecordValue::Drain(drain));
                (change, EventKind::TabletDrained, "is drained")
            }
            (Some(revision), false) => {
                let change = Change::delete(revision, RecordKey::Drain(alias.clone()));
                (change, EventKind::TabletUndrained, "is no longer drained")
            }
            _ => continue,
        };
        // The event's subject is the replica set, like that of the switchover which may follow.
        let set = RecordKey::ReplicaSet(tablet.value.replica_set.clone());
        let message = format!("{alias} {what}");
        command.changes.push(change);
        command.events.push(event(now, kind, &set, message));
    }
    Ok(command)
}
