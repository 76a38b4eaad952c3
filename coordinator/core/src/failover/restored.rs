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

use super::{Situation, Verdict, candidate::advice_on_loss, table::Trigger};
use crate::health::Health;

/// The failover reason that marks a replica set after a topology restore, until its epoch is raised.
const REASON: Reason = Reason::Restored;
/// How long to wait for agents to reconnect after a topology restore, before choosing an epoch above all of theirs.
pub const SETTLE_MS: u64 = 3_000;

/// Whether a restored set's real state is still unknown. Its agents then get no orders and continue unchanged.
pub fn is_unknown(record: &ReplicaSet) -> bool {
    matches!(
        &record.phase,
        Phase::Revoking {
            reason: Reason::Restored,
            ..
        }
    )
}

/// Whether the current failover follows a topology restore, which lists the former primary among the ackers.
pub fn is_restored(record: &ReplicaSet, previous: &TabletAlias) -> bool {
    record.ackers.contains(previous)
}

/// How many tablets must have stopped: all but one. Every acknowledged write is on its primary and at least one other
/// tablet. The recorded policy is ignored, because it may have been lowered since the copy was made.
pub fn answers_needed(record: &ReplicaSet) -> usize {
    let known = record.ackers.len();
    let of_all = (known + record.given_up as usize).saturating_sub(1);
    of_all.min(known).max(1)
}

/// The tablet among these that last reported being the primary, with the highest epoch.
fn serving<'a>(health: &Health, tablets: &'a BTreeSet<TabletAlias>) -> Option<&'a TabletAlias> {
    let serving = tablets
        .iter()
        .filter_map(|alias| Some((health.get(alias)?.report.serving?, alias)));
    serving.max().map(|(_, alias)| alias)
}

/// The record after the presumed former primary was deleted: another tablet, which may equally have been primary, takes
/// that role. None if there is no other.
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

/// The highest epoch that a tablet of the set has reported as promised, and that tablet.
fn promised<'a>(situation: &Situation<'a>) -> Option<(Epoch, &'a TabletAlias)> {
    let promises = situation.tablets().filter_map(|tablet| {
        let report = situation.last_report(&tablet.alias)?;
        Some((report.promised, &tablet.alias))
    });
    promises.max()
}

/// After a topology restore, raises the epoch above all that tablets know, once enough answer. All must then stop.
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
    let cause = if old.forced_epoch == old.epoch && old.epoch > Epoch::ZERO {
        "an operator has forced a move to another region".to_owned()
    } else {
        REASON.to_string()
    };
    if answering < needed {
        return Verdict::Blocked(format!(
            "{cause}: {answering} tablets answer, but {needed} are needed to find every acknowledged write: start more agents{}",
            advice_on_loss(situation)
        ));
    }
    if situation.phase_age_ms() < SETTLE_MS {
        return Verdict::Blocked(format!("{cause}: waiting a moment for more agents"));
    }
    // The tablet that serves as primary now must be fenced, whichever one the restored record names.
    let serving = serving(situation.health, &everybody);
    let previous = serving.unwrap_or(previous).clone();
    // Every tablet's epoch counts: one that is `rdonly` now may have been a replica that acknowledged writes.
    let promised = promised(situation).map_or(Epoch::ZERO, |(promised, _)| promised);
    let record = ReplicaSet {
        epoch: promised.max(old.epoch).next(),
        phase: Phase::Revoking {
            previous: previous.clone(),
            reason: Reason::Told(format!(
                "{cause}, and a tablet has promised epoch {promised}"
            )),
        },
        ackers: everybody.into_iter().chain([previous.clone()]).collect(),
        locked_out: BTreeSet::new(),
        ..old.clone()
    };
    again(situation, record, promised)
}

/// Handles, in any phase, a tablet that has promised a higher epoch than the record's and so refuses all orders. This
/// happens if it reported too late after a topology restore, or if its host belonged to another replica set.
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
