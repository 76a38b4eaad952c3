//! Finds the epoch from which on a replica set may lack acknowledged writes. Its first primary then makes all sequences
//! skip ids, because lost writes may have taken some. That is stored with the sequence, so it also survives a move.

use vt_proto::{
    audit::EventKind,
    epoch::Epoch,
    topology::{Phase, ReplicaSet},
};

use crate::log::{records::RecordKey, state::State};

/// Ends the event of a deletion whose accepted loss could not be recorded in the replica set.
pub const SEQUENCES_UNCHECKED: &str = "a coordinator is down or too old to record this loss: sequences skip ids only if the leader and the new primary run release 0.4.0 or newer; otherwise raise their next_id above the ids in use";

/// The failover follows the deletion at once, so only the newest events are searched.
const EVENTS_SEARCHED: usize = 1_024;

/// The epoch of the last forced move or, while a primary opens, of a later accepted loss. Zero if there is none.
pub(super) fn lossy_epoch(state: &State, set: &ReplicaSet) -> Epoch {
    if set.phase != Phase::Establishing {
        return set.forced_epoch;
    }
    if has_unrecorded_loss(state, set) {
        return set.epoch;
    }
    let of_backups = state.backup_policies.get(&set.name);
    let of_backups = of_backups.map_or(Epoch::ZERO, |it| it.value.forks_at);
    let accepted = [set.lossy_epoch, of_backups].into_iter();
    (accepted.filter(|it| *it <= set.epoch)).fold(set.forced_epoch, Epoch::max)
}

/// Whether only an event tells of a loss, and no primary has opened since.
fn has_unrecorded_loss(state: &State, set: &ReplicaSet) -> bool {
    let subject = RecordKey::ReplicaSet(set.name.clone()).to_string();
    let opened = EventKind::FailoverOpen.to_string();
    let newest = state.events.iter().rev().take(EVENTS_SEARCHED);
    let own = newest.map(|it| &it.1).filter(|it| it.subject == subject);
    own.take_while(|it| it.kind != opened)
        .any(|it| it.message.ends_with(SEQUENCES_UNCHECKED))
}
