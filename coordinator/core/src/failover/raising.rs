//! Raises the number of acknowledgements per write within an open epoch.
//!
//! Once enough ackers replicate, the primary is asked to wait for the higher number and to make a test write. When that
//! write is acknowledged, that many ackers have it and everything before it, and only then is the new number recorded.
//! Until then the record has the lower number, so a failover asks more tablets than necessary, which is safe. For the
//! same reason, a lower number is recorded before it is sent to the primary.

use vt_proto::{
    audit::EventKind,
    epoch::Generation,
    ids::TabletAlias,
    topology::{Durability, Raising, ReplicaSet},
};

use super::{Situation, Verdict, leaving::STEP_MS, placement, table::Trigger};
use crate::{failover::durability, health::receives};

/// The target number of ackers, for the current policy or a stricter one that is pending.
pub fn ackers_wanted(record: &ReplicaSet) -> usize {
    let raised = record.raising.map_or(0, |raising| raising.acks);
    durability::ackers_wanted(raised.max(record.durability.acks()))
}

/// Decides the next step in raising the number of acknowledgements, if that was requested.
pub fn raise(situation: &Situation<'_>, primary: &TabletAlias) -> Verdict {
    match situation.record().raising {
        None => Verdict::Wait,
        Some(raising) if raising.ordered => confirm(situation, primary, raising),
        Some(raising) => order(situation, primary, raising),
    }
}

fn order(situation: &Situation<'_>, primary: &TabletAlias, raising: Raising) -> Verdict {
    let record = situation.record();
    let replicates = |acker: &&TabletAlias| {
        placement::allows(situation, primary, acker)
            && situation.answer(acker).is_some_and(receives)
    };
    let count = record.ackers.iter().filter(replicates).count();
    if count < raising.acks as usize {
        return Verdict::Blocked(format!(
            "{} acknowledgements were requested, but only {count} ackers are replicating: start another replica; until then the policy stays at {}",
            raising.acks,
            record.durability.acks()
        ));
    }
    let event = situation.event(
        EventKind::DurabilityOrdered,
        format!(
            "{primary} is asked to wait for {} acknowledgements of each write",
            raising.acks
        ),
        vec![("ackers".to_owned(), count.to_string())],
    );
    let record = ReplicaSet {
        raising: Some(Raising {
            ordered: true,
            ..raising
        }),
        ..record.clone()
    };
    Verdict::commit(situation, Trigger::AcksOrdered, record, event)
}

fn confirm(situation: &Situation<'_>, primary: &TabletAlias, raising: Raising) -> Verdict {
    let Durability::SemiSync { cross_cell, .. } = situation.record().durability;
    // A confirmation counts only if it answers an order based on the replica set's current record, not an older one.
    let asked = Generation(situation.set.revision.0);
    let confirmed = situation.answer(primary).and_then(|it| it.confirmed);
    let acks = raising.acks;
    if confirmed.is_some_and(|confirmed| confirmed >= asked) {
        let event = situation.event(
            EventKind::DurabilityRaised,
            format!("each write on {primary} now needs {acks} acknowledgements"),
            Vec::new(),
        );
        let record = ReplicaSet {
            durability: Durability::SemiSync { acks, cross_cell },
            raising: None,
            ..situation.record().clone()
        };
        return Verdict::commit(situation, Trigger::AcksConfirmed, record, event);
    }
    if situation.phase_age_ms() <= STEP_MS {
        return Verdict::Wait;
    }
    let event = situation.event(
        EventKind::DurabilityKept,
        format!(
            "a test write did not get {acks} acknowledgements within {STEP_MS} ms, so the policy stays at {}: check the ackers, then try again",
            situation.record().durability.acks()
        ),
        Vec::new(),
    );
    let record = ReplicaSet {
        raising: None,
        ..situation.record().clone()
    };
    Verdict::commit(situation, Trigger::AcksGivenUp, record, event)
}
