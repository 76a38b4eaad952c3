//! Handles a replica set whose record may be out of date because the coordinators were restored from a copy. Any tablet
//! may have been primary or an acker since, so all count as if they had, and none gets a desired state until the epoch
//! is above every promise.
//!
//! The record alone identifies such a failover: it is the only kind in which the former primary is among the ackers.

use std::collections::BTreeSet;

use vt_proto::{
    audit::EventKind,
    epoch::Epoch,
    ids::TabletAlias,
    text::or_dash,
    topology::{Phase, Reason, ReplicaSet},
};

use super::{Situation, Verdict, candidate::OR_GIVE_UP, table::Trigger};
use crate::health::Health;

/// The reason in the record until the epoch is raised.
const REASON: Reason = Reason::Restored;
/// How long agents may take to come back before the epoch is raised above the promises that were heard.
pub const SETTLE_MS: u64 = 3_000;

/// Nothing is known yet: agents get no orders and go on as they were.
pub fn is_unknown(record: &ReplicaSet) -> bool {
    matches!(
        &record.phase,
        Phase::Revoking {
            reason: Reason::Restored,
            ..
        }
    )
}

/// The round of a replica set that was restored.
pub fn is_restored(record: &ReplicaSet, previous: &TabletAlias) -> bool {
    record.ackers.contains(previous)
}

/// How many tablets must have stopped. Every acknowledged write is on its primary and on another at least, and all of them are counted: the
/// policy may have asked for less since the copy than it does in it.
pub fn answers_needed(record: &ReplicaSet) -> usize {
    let known = record.ackers.len();
    let of_all = (known + record.given_up as usize).saturating_sub(1);
    of_all.min(known).max(1)
}

/// Who of these said last that it is primary, of the highest epoch.
fn serving<'a>(health: &Health, tablets: &'a BTreeSet<TabletAlias>) -> Option<&'a TabletAlias> {
    let serving = tablets
        .iter()
        .filter_map(|alias| Some((health.get(alias)?.report.serving?, alias)));
    serving.max().map(|(_, alias)| alias)
}

/// The round of a set whose former primary was given up, as far as that was known: any other may have been it as well. Nothing if there is
/// no other.
pub fn without_former(record: &ReplicaSet, health: &Health) -> Option<ReplicaSet> {
    let (Phase::Revoking { reason, .. }, left) = (&record.phase, &record.ackers) else {
        return None;
    };
    let previous = serving(health, left).or_else(|| left.first())?;
    Some(ReplicaSet {
        phase: Phase::Revoking {
            previous: previous.clone(),
            reason: reason.clone(),
        },
        restart_after: None,
        ..record.clone()
    })
}

/// The highest promise that was heard from the set's tablets, and whose it is.
fn promised<'a>(situation: &Situation<'a>) -> Option<(Epoch, &'a TabletAlias)> {
    let promises = situation.tablets().filter_map(|tablet| {
        let report = situation.last_report(&tablet.alias)?;
        Some((report.promised, &tablet.alias))
    });
    promises.max()
}

/// Raises the epoch of a restored set above every promise, as soon as enough tablets answer; then all of them are to stop.
pub fn raise(situation: &Situation<'_>, previous: &TabletAlias) -> Verdict {
    let old = situation.record();
    let everybody: BTreeSet<TabletAlias> = situation
        .promotable()
        .map(|tablet| tablet.alias.clone())
        .collect();
    let answering = everybody
        .iter()
        .filter(|alias| situation.answer(alias).is_some());
    let candidate = ReplicaSet {
        ackers: everybody.clone(),
        ..old.clone()
    };
    let (answering, needed) = (answering.count(), answers_needed(&candidate));
    if answering < needed {
        return Verdict::Blocked(format!(
            "{REASON}: {answering} tablets answer, but {needed} are needed to find every acknowledged write: start more agents{OR_GIVE_UP}"
        ));
    }
    if situation.phase_age_ms() < SETTLE_MS {
        return Verdict::Blocked(format!("{REASON}: waiting a moment for more agents"));
    }
    // Who serves is who has to be fenced, whoever the copy says it was.
    let serving = serving(situation.health, &everybody);
    let previous = serving.unwrap_or(previous).clone();
    // A tablet that has changed its kind since is still one of those that may have acknowledged.
    let promised = promised(situation).map_or(Epoch::ZERO, |(promised, _)| promised);
    let record = ReplicaSet {
        epoch: promised.max(old.epoch).next(),
        phase: Phase::Revoking {
            previous: previous.clone(),
            reason: Reason::Told(format!(
                "{REASON}, and a tablet has promised epoch {promised}"
            )),
        },
        ackers: everybody.into_iter().chain([previous.clone()]).collect(),
        locked_out: BTreeSet::new(),
        ..old.clone()
    };
    again(situation, record, promised)
}

/// In any phase: a tablet has promised more than the record's epoch, so it takes no orders until the epoch is above that.
/// Happens after a restore, to one that was not heard in time, and with a host that belonged to another replica set.
pub fn ahead(situation: &Situation<'_>) -> Option<Verdict> {
    let old = situation.record();
    let (promised, alias) = promised(situation).filter(|(promised, _)| *promised > old.epoch)?;
    let (previous, reason) = match (&old.phase, &old.primary) {
        (Phase::Revoking { previous, reason }, _) => (previous.clone(), reason.clone()),
        (Phase::Forming, _) | (_, None) => return None,
        (_, Some(primary)) => {
            if let Err(why_not) = super::candidate::prospect(situation) {
                return Some(Verdict::Blocked(format!(
                    "{alias} has promised epoch {promised} and refuses older ones, but the replica set's record has epoch {}: {why_not}",
                    old.epoch
                )));
            }
            (
                primary.clone(),
                Reason::Told(format!("a tablet has promised the newer epoch {promised}")),
            )
        }
    };
    let record = ReplicaSet {
        epoch: promised.next(),
        phase: Phase::Revoking { previous, reason },
        primary: None,
        restart_after: None,
        ..old.without_steps()
    };
    Some(again(situation, record, promised))
}

fn again(situation: &Situation<'_>, record: ReplicaSet, promised: Epoch) -> Verdict {
    let promises = situation.tablets().filter_map(|tablet| {
        let report = situation.last_report(&tablet.alias)?;
        Some((
            format!("tablet {}", tablet.alias),
            format!(
                "promised {}, serving {}",
                report.promised,
                or_dash(report.serving)
            ),
        ))
    });
    let event = situation.event(
        EventKind::FailoverRaise,
        format!(
            "the epoch is raised from {} to {}, because a tablet has promised epoch {promised}",
            situation.record().epoch,
            record.epoch
        ),
        promises.collect(),
    );
    Verdict::commit(situation, Trigger::PromiseAhead, record, event)
}
