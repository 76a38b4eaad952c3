//! The evidence that every phase change adds to its audit event: the transition, the epoch, the old and new primary,
//! and the duration of the phase that ends. `vtctl why` and the metrics read it.

use vt_proto::{
    audit::EvidenceName,
    epoch::Revision,
    topology::{Phase, ReplicaSet},
};

use super::{
    Situation,
    table::{self, PhaseName, Trigger},
};
use crate::{event::Now, health::SILENCE_MS};

/// The measured stages of a change of primary, in the order in which they happen.
pub const PHASES_MS: [EvidenceName; 5] = [
    EvidenceName::DetectMs,
    EvidenceName::SwitchingMs,
    EvidenceName::PromiseMs,
    EvidenceName::DrainMs,
    EvidenceName::EstablishingMs,
];

/// When this leader first saw a revision of a replica set's record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordAge {
    pub revision: Revision,
    pub since_ms: u64,
    /// When the tablets' reports first showed where all of the deposed primary's acknowledged writes are.
    pub found_ms: Option<u64>,
}

impl RecordAge {
    /// Resets the times if the record has a new revision.
    pub fn look(&mut self, revision: Revision, now: Now) {
        if self.revision != revision {
            *self = Self {
                revision,
                since_ms: now.monotonic_ms,
                found_ms: None,
            };
        }
    }
}

/// The audit evidence for a step into another phase or epoch. Empty if neither changes.
pub fn evidence(
    situation: &Situation<'_>,
    trigger: Trigger,
    new: &ReplicaSet,
) -> Vec<(String, String)> {
    let old = situation.record();
    let (from, to) = (PhaseName::of(&old.phase), PhaseName::of(&new.phase));
    if from == to && old.epoch == new.epoch {
        return Vec::new();
    }
    let mut said = vec![
        (EvidenceName::Step, format!("{from} -> {to}")),
        (EvidenceName::Trigger, table::words(trigger)),
        (EvidenceName::Epoch, new.epoch.to_string()),
    ];
    let before = match &old.phase {
        Phase::Revoking { previous, .. } => Some(previous),
        _ => old.primary.as_ref(),
    };
    let names = [
        (EvidenceName::PrimaryBefore, before),
        (EvidenceName::PrimaryAfter, new.primary.as_ref()),
    ];
    let names = names.into_iter();
    said.extend(names.filter_map(|(name, alias)| Some((name, alias?.to_string()))));
    let ages = match (from, trigger) {
        (_, Trigger::PrimaryDead) => vec![(EvidenceName::DetectMs, detected_ms(situation))],
        (PhaseName::Revoking, Trigger::CandidateDrained) => {
            let found_ms = situation.found_ms.unwrap_or(situation.now.monotonic_ms);
            vec![
                (
                    EvidenceName::PromiseMs,
                    found_ms.saturating_sub(situation.since_ms),
                ),
                (
                    EvidenceName::DrainMs,
                    situation.now.monotonic_ms.saturating_sub(found_ms),
                ),
            ]
        }
        _ => Vec::new(),
    };
    said.extend(ages.into_iter().map(|(name, age)| (name, age.to_string())));
    let owned = said.into_iter();
    owned
        .map(|(name, value)| (name.to_string(), value))
        .collect()
}

/// The time since the earliest of the primary's current symptoms: silence, no answers, hanging writes, or an exit.
fn detected_ms(situation: &Situation<'_>) -> u64 {
    let Some(primary) = &situation.record().primary else {
        return 0;
    };
    let silent_ms = situation.health.silent_ms(primary, situation.now);
    let silent_ms = (silent_ms > SILENCE_MS).then_some(silent_ms);
    let known = situation.health.get(primary);
    let since = known.map_or([None; 3], |known| {
        [
            known.not_answering_since_ms,
            known.writes_hang_since_ms,
            known.down_since_ms,
        ]
    });
    let ages = since
        .into_iter()
        .flatten()
        .map(|since_ms| situation.now.monotonic_ms.saturating_sub(since_ms));
    ages.chain(silent_ms).max().unwrap_or(0)
}
