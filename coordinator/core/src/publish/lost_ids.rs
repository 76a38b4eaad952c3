//! Finds the epoch from which on a replica set may lack acknowledged writes. Its first primary then makes all sequences
//! skip ids, because lost writes may have taken some. That is stored with the sequence, so it also survives a move.

use vt_proto::{
    epoch::Epoch,
    topology::{Phase, ReplicaSet},
};

use crate::log::state::State;

/// The epoch of the last forced move or, while a primary opens, of a later accepted loss. Zero if there is none.
pub(super) fn lossy_epoch(state: &State, set: &ReplicaSet) -> Epoch {
    if set.phase != Phase::Establishing {
        return set.forced_epoch;
    }
    let of_backups = state.backup_policies.get(&set.name);
    let of_backups = of_backups.map_or(Epoch::ZERO, |it| it.value.forks_at);
    let accepted = [set.lossy_epoch, of_backups].into_iter();
    (accepted.filter(|it| *it <= set.epoch)).fold(set.forced_epoch, Epoch::max)
}
