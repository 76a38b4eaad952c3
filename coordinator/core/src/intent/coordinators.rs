//! Operators' requests to change the coordinator group. The records hold the desired membership; the leader reaches it
//! one safe change at a time (see [`crate::consensus::member`]).

use vt_proto::{
    audit::EventKind,
    epoch::Revision,
    topology::{Coordinator, Standing},
};

use super::{command, event, refuse};
use crate::{
    event::Now,
    log::{
        apply,
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::{State, Versioned},
    },
};

/// Adds a coordinator at `address`. A voter votes once it has joined, with an empty data directory, and caught up.
pub fn add(
    state: &State,
    (address, standing): (&str, Standing),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let new = newcomer(state, address, standing);
    let key = RecordKey::Coordinator(new.id);
    let message = format!(
        "coordinator {} at {address} is being added to the group",
        new.id
    );
    let event = event(now, EventKind::CoordinatorAdded, &key, message);
    let change = Change::put(Revision::ZERO, RecordValue::Coordinator(new));
    checked(state, command(request_id, vec![change], event))
}

/// Removes a coordinator from the group for good. Its id and its data directory cannot be used again.
pub fn remove(state: &State, id: u64, request_id: &str, now: Now) -> Result<Command, Refusal> {
    let change = leave(state, id)?;
    let message = format!("coordinator {id} is being removed from the group");
    let event = event(now, EventKind::CoordinatorLeaving, &change.key, message);
    checked(state, command(request_id, vec![change], event))
}

/// Replaces a coordinator in one request. The membership changes in a single step, when the new one is ready.
pub fn replace(
    state: &State,
    id: u64,
    address: &str,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let mut leave = leave(state, id)?;
    // A replacement often reuses the lost host's address, so the leaving record gets a dummy address.
    if let Some(RecordValue::Coordinator(old)) = &mut leave.value
        && old.address == address
        && !old.directory_id.is_empty()
    {
        old.address = format!("replaced.invalid:{}", 1 + id % 65_535);
    }
    let new = newcomer(state, address, known(state, id)?.value.standing);
    let key = RecordKey::Coordinator(new.id);
    let message = format!(
        "coordinator {} at {address} is replacing coordinator {id}",
        new.id
    );
    let event = event(now, EventKind::CoordinatorReplaced, &key, message);
    let join = Change::put(Revision::ZERO, RecordValue::Coordinator(new));
    checked(state, command(request_id, vec![leave, join], event))
}

/// Changes the address of a coordinator that has moved together with its data directory.
pub fn set_address(
    state: &State,
    id: u64,
    address: &str,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let old = known(state, id)?;
    if old.value.address == address {
        return refuse(format!(
            "coordinator {id} has the address {address} already"
        ));
    }
    let key = RecordKey::Coordinator(id);
    let message = format!(
        "the address of coordinator {id} is now {address} instead of {}",
        old.value.address
    );
    let event = event(now, EventKind::CoordinatorMoved, &key, message);
    let new = Coordinator {
        address: address.to_owned(),
        ..old.value.clone()
    };
    let change = Change::put(old.revision, RecordValue::Coordinator(new));
    checked(state, command(request_id, vec![change], event))
}

fn newcomer(state: &State, address: &str, standing: Standing) -> Coordinator {
    Coordinator {
        id: state.next_coordinator,
        address: address.to_owned(),
        directory_id: String::new(),
        standing,
        formats: 0,
    }
}

fn known(state: &State, id: u64) -> Result<&Versioned<Coordinator>, Refusal> {
    let ids = || {
        let ids: Vec<String> = state.coordinators.keys().map(u64::to_string).collect();
        ids.join(", ")
    };
    state.coordinators.get(&id).ok_or_else(|| {
        let reason = format!(
            "there is no coordinator {id}; the coordinators are: {}",
            ids()
        );
        Refusal::Missing { reason }
    })
}

fn leave(state: &State, id: u64) -> Result<Change, Refusal> {
    let old = known(state, id)?;
    if old.value.standing == Standing::Leaving {
        return refuse(format!(
            "coordinator {id} is leaving already: `vtctl coordinator list` says what it waits for"
        ));
    }
    let new = Coordinator {
        standing: Standing::Leaving,
        ..old.value.clone()
    };
    Ok(Change::put(old.revision, RecordValue::Coordinator(new)))
}

/// Validates a command before it is proposed, so that a refusal costs no log entry unless the caller chose its id.
fn checked(state: &State, command: Command) -> Result<Command, Refusal> {
    apply::check(state, &command).map(|()| command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::apply::apply;

    const NOW: Now = Now {
        monotonic_ms: 1,
        unix_ms: 2,
    };

    /// A state with coordinators 1 to `count`, each with a registered data directory.
    fn group(count: u64) -> State {
        let member = |id| Coordinator {
            id,
            address: format!("host-{id}:1"),
            directory_id: format!("d{id}"),
            standing: Standing::Voter,
            formats: 1,
        };
        State::first("test".to_owned(), 1, (1..=count).map(member).collect())
    }

    fn done(state: &mut State, made: Result<Command, Refusal>) -> Result<(), String> {
        let command = made.map_err(|refusal| refusal.to_string())?;
        let outcome = apply(state, state.applied + 1, &command);
        outcome.map(|_| ()).map_err(|refusal| refusal.to_string())
    }

    fn refused(state: &mut State, made: Result<Command, Refusal>, because: &str) {
        let error = done(state, made).unwrap_err();
        assert!(error.contains(because), "{error}");
    }

    #[test]
    fn coordinator_ids_are_not_reused() {
        let mut state = group(3);
        let made = add(&state, ("new:1", Standing::Voter), "a", NOW);
        assert_eq!(made.as_ref().unwrap().events[0].subject, "coordinator/4");
        done(&mut state, made).unwrap();
        let made = remove(&state, 4, "b", NOW);
        done(&mut state, made).unwrap();
        let made = add(&state, ("newer:1", Standing::Voter), "c", NOW);
        done(&mut state, made).unwrap();
        assert_eq!(state.coordinators[&4].value.standing, Standing::Leaving);
        assert_eq!(state.coordinators[&5].value.address, "newer:1");
        assert!(state.coordinators[&5].value.directory_id.is_empty());
    }

    #[test]
    fn an_invalid_coordinator_request_is_refused_with_the_reason() {
        let mut state = group(3);
        let made = add(&state, ("host-2:1", Standing::Voter), "a", NOW);
        refused(&mut state, made, "host-2:1 is that of coordinator 2");
        let made = add(&state, ("nowhere", Standing::Voter), "b", NOW);
        refused(&mut state, made, "must be host:port");
        let made = remove(&state, 9, "c", NOW);
        refused(&mut state, made, "the coordinators are: 1, 2, 3");
        let made = set_address(&state, 1, "host-1:1", "d", NOW);
        refused(&mut state, made, "already");
        let made = set_address(&state, 1, "host-2:1", "e", NOW);
        refused(&mut state, made, "that of coordinator 2");
        for (id, request) in [(1, "f"), (2, "g")] {
            let made = remove(&state, id, request, NOW);
            done(&mut state, made).unwrap();
        }
        let made = remove(&state, 2, "h", NOW);
        refused(&mut state, made, "is leaving already");
        let made = remove(&state, 3, "i", NOW);
        refused(&mut state, made, "at least one coordinator must stay");
    }

    #[test]
    fn a_group_has_at_most_seven_coordinators() {
        let mut state = group(7);
        let made = add(&state, ("new:1", Standing::Voter), "a", NOW);
        refused(&mut state, made, "at most 7");
    }

    #[test]
    fn a_coordinator_can_be_replaced_at_a_new_or_at_the_same_address() {
        for address in ["new:1", "host-2:1"] {
            let mut state = group(3);
            let made = replace(&state, 2, address, "a", NOW);
            done(&mut state, made).unwrap();
            assert_eq!(state.coordinators[&2].value.standing, Standing::Leaving);
            assert_eq!(state.coordinators[&4].value.address, address);
        }
        let mut single = group(1);
        let made = replace(&single, 1, "new:1", "a", NOW);
        done(&mut single, made).unwrap();
    }

    #[test]
    fn changing_the_address_of_a_coordinator_keeps_its_directory_id() {
        let mut state = group(3);
        let made = set_address(&state, 2, "moved:7", "a", NOW);
        done(&mut state, made).unwrap();
        let record = &state.coordinators[&2].value;
        assert_eq!((&*record.address, &*record.directory_id), ("moved:7", "d2"));
    }
}
