//! A simulated operator that adds, replaces and removes coordinators during faults, only by writing their records. It
//! retries each change until it is committed.

use vt_coordinator_core::{
    consensus::{member::Token, peer::Membership},
    log::{
        command::{Change, RecordValue},
        state::State,
    },
};
use vt_proto::{
    epoch::Revision,
    topology::{Coordinator, Standing},
};

use super::network::MS;

/// The interval at which the simulated operator checks whether its membership changes are done.
pub(super) const LOOK_US: u64 = 60 * MS;
/// The most machines in one run. It is small because the quorum check enumerates all their subsets.
pub(super) const MACHINES_MAX: usize = 9;
/// The most members that a group accepts, including those that are leaving.
pub(super) const COORDINATORS_MAX: usize = 7;
/// The token of the operator's requests, whose responses are discarded.
pub(super) const NOBODY: Token = Token(0);

/// A membership change that the operator wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    /// Adds this member. Its directory id is recorded either immediately or once it has started.
    Join {
        id: u64,
        at_once: bool,
    },
    Leave {
        id: u64,
    },
}

/// The id of a member's data directory, which changes each time the disk is wiped.
pub(super) fn directory(id: u64, times_emptied: u64) -> String {
    format!("d{id}-{times_emptied}")
}

pub(super) fn address(id: u64) -> String {
    format!("host-{id}:15100")
}

/// The topology record of a voting coordinator with this id.
pub(super) fn record(id: u64, directory_id: String) -> Coordinator {
    Coordinator {
        id,
        address: address(id),
        directory_id,
        standing: Standing::Voter,
        formats: 1,
    }
}

/// The next change towards the goal; `None` if the goal is reached, or no change can be requested yet.
pub(super) fn change(goal: Goal, state: &State, directory_id: &str) -> Option<Change> {
    match goal {
        Goal::Join { id, at_once } => {
            let known = state.coordinators.get(&id);
            match known {
                None if id < state.next_coordinator => None,
                None => {
                    let named = if at_once { directory_id } else { "" };
                    let value = record(id, named.to_owned());
                    Some(Change::put(Revision::ZERO, RecordValue::Coordinator(value)))
                }
                Some(known) if known.value.directory_id.is_empty() => {
                    let value = record(id, directory_id.to_owned());
                    let standing = known.value.standing;
                    let value = Coordinator { standing, ..value };
                    Some(Change::put(known.revision, RecordValue::Coordinator(value)))
                }
                Some(_) => None,
            }
        }
        Goal::Leave { id } => {
            let known = state.coordinators.get(&id)?;
            if known.value.standing == Standing::Leaving {
                return None;
            }
            let standing = Standing::Leaving;
            let value = Coordinator {
                standing,
                ..known.value.clone()
            };
            Some(Change::put(known.revision, RecordValue::Coordinator(value)))
        }
    }
}

/// The members that should be voters, according to these records.
pub(super) fn wanted_voters(state: &State) -> Vec<u64> {
    let records = state.coordinators.values().map(|record| &record.value);
    let voters = records.filter(|record| record.standing == Standing::Voter);
    voters.map(|record| record.id).collect()
}

/// Whether the members in `set` form a majority of the voters (old and new, during a membership change).
pub(super) fn is_quorum(group: &Membership, set: &[u64]) -> bool {
    let majority = |voters: &[u64]| {
        let inside = voters.iter().filter(|id| set.contains(id)).count();
        inside * 2 > voters.len()
    };
    majority(&group.voters) && (group.voters_before.is_empty() || majority(&group.voters_before))
}

/// Finds two disjoint quorums, one in each membership, if there are any.
pub(super) fn disjoint_quorums(
    one: &Membership,
    other: &Membership,
) -> Option<(Vec<u64>, Vec<u64>)> {
    let groups = [
        &one.voters,
        &one.voters_before,
        &other.voters,
        &other.voters_before,
    ];
    let mut all: Vec<u64> = groups.into_iter().flatten().copied().collect();
    all.sort_unstable();
    all.dedup();
    let sets = (0..1u32 << all.len()).map(|bits| {
        let (inside, outside): (Vec<_>, Vec<_>) = all
            .iter()
            .enumerate()
            .partition(|(at, _)| bits & (1 << at) != 0);
        let ids =
            |part: Vec<(usize, &u64)>| part.into_iter().map(|(_, id)| *id).collect::<Vec<_>>();
        (ids(inside), ids(outside))
    });
    let mut sets = sets;
    sets.find(|(inside, outside)| is_quorum(one, inside) && is_quorum(other, outside))
}
