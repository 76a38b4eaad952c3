//! Keeps the bounded list of a replica set's finished epochs.

use vt_proto::{
    gtid::GtidSet,
    ids::TabletAlias,
    topology::{FinishedEpoch, HISTORY_EPOCHS_MAX, ReplicaSet},
};

/// The size limit for a history's GTID sets as text, so that the whole record fits into one log entry.
const HISTORY_BYTES_MAX: usize = 32 << 10;

/// The history with one more finished epoch. The oldest epochs are dropped if it exceeds its limits.
pub fn longer_history(
    record: &ReplicaSet,
    primary: &TabletAlias,
    epoch: u64,
    kept: &GtidSet,
) -> Vec<FinishedEpoch> {
    let mut history = record.history.clone();
    history.push(FinishedEpoch {
        epoch: vt_proto::epoch::Epoch(epoch),
        primary: primary.clone(),
        kept: kept.clone(),
    });
    let mut bytes = 0;
    let fits = |finished: &&FinishedEpoch| {
        bytes += finished.kept.to_string().len();
        bytes <= HISTORY_BYTES_MAX
    };
    let fitting = history.iter().rev().take_while(fits).count();
    let excess = history.len() - fitting.clamp(1, HISTORY_EPOCHS_MAX);
    history.drain(..excess);
    history
}
