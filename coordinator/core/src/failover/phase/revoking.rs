//! The revoking phase: ends the dead primary's epoch, finds every acknowledged write, and chooses the next primary.
//!
//! Only the reports are in the leader's memory. A leader that is elected during a failover reads the record and
//! collects answers for the same epoch again. That is safe because promises and stopped IO threads are stored on the
//! agents' disks, and belong to the epoch, not to the leader that asked for them.

use vt_proto::{
    audit::{EventKind, EvidenceName},
    gtid::GtidSet,
    ids::TabletAlias,
    report::{MysqldState, Report, ThreadState},
    text::or_dash,
    topology::{Phase, Reason, ReplicaSet},
};

use crate::failover::durability;
use crate::failover::durability::answers_needed;
use crate::failover::{
    Situation, Verdict,
    candidate::{
        ackers_after_failover, awaited, candidates, cannot_apply, is_fenced_alive, is_revoked,
        or_give_up, position, received, writer_to_be,
    },
    engines::lacking,
    history::longer_history,
    leaving, restored,
    table::Trigger,
};

/// How long to wait for ackers with intact data before the former primary is restarted so that it can be read.
pub const REVEAL_AFTER_MS: u64 = 5_000;

/// Decides in `Revoking`, while there is no primary: collects which ackers have stopped, and their GTID sets.
pub fn revoking(situation: &Situation<'_>, previous: &TabletAlias, reason: &Reason) -> Verdict {
    if restored::is_unknown(situation.record()) {
        return restored::raise(situation, previous);
    }
    if !is_old_epoch_over(situation, previous) {
        return Verdict::Blocked(format!(
            "epoch {} is not revoked yet: {}",
            situation.record().epoch,
            missing(situation)
        ));
    }
    let maximum = match discovered(situation, previous) {
        Ok(maximum) => maximum,
        Err(why_not) => return reveal_previous(situation, previous, why_not),
    };
    let mut maximum = maximum;
    let mut able = candidates(situation, previous, &maximum);
    if able.is_empty()
        && let Some(other) = acknowledged_at_most(situation, previous)
            .or_else(|| own_data(situation, previous, &maximum))
    {
        able = candidates(situation, previous, &other);
        maximum = other;
    }
    let Some(best) = able.first() else {
        // No tablet can be promoted: those with the needed GTIDs may have discarded transactions too. The former
        // primary may still have exactly the right ones.
        let mut why_not = format!(
            "no reachable, promotable tablet has exactly the transactions {maximum}: bring back one that has them"
        );
        for tablet in situation.promotable() {
            let report = situation.answer(&tablet.alias);
            if let Some(error) = report.and_then(cannot_apply) {
                let alias = &tablet.alias;
                why_not += &format!(", or let {alias} apply what it received: {error}");
            }
            if let Some(tables) = lacking(situation, &tablet.alias) {
                why_not += &format!("; {} lacks the rows of {tables}", tablet.alias);
            }
        }
        return reveal_previous(situation, previous, why_not);
    };
    if let Some(awaited) = awaited(situation, previous, &best.alias) {
        let why = if best.alias == *previous {
            "which has just failed as primary, is chosen again"
        } else {
            "whose rows differ, is chosen"
        };
        return Verdict::Blocked(format!(
            "waiting for {awaited} to report before {}, {why}",
            best.alias
        ));
    }
    if best.backlog > 0 {
        return Verdict::Blocked(format!(
            "{} is still applying {} transactions from its relay log",
            best.alias, best.backlog
        ));
    }
    establish(situation, previous, reason, &best.alias, maximum)
}

/// The fallback if no candidate has all received GTIDs: the largest GTID set of a candidate that includes every
/// acknowledged write. Any other transaction is on too few ackers, counting silent ones, to be acknowledged.
fn acknowledged_at_most(situation: &Situation<'_>, previous: &TabletAlias) -> Option<GtidSet> {
    let record = situation.record();
    if restored::is_restored(record, previous) {
        return None;
    }
    let heard: Vec<GtidSet> = record
        .ackers
        .iter()
        .filter_map(|acker| situation.last_report(acker))
        .filter(|report| has_stopped(situation, previous, report) && !report.amnesiac)
        .filter_map(|report| received(situation, report))
        .collect();
    let unheard = record.ackers.len() - heard.len();
    let (given_up, acks) = (record.given_up as usize, record.durability.acks() as usize);
    let lacks_nothing = |set: &GtidSet| {
        let more = heard.iter().filter(|theirs| !set.contains(theirs)).count();
        // Writes that only deleted ackers had are ignored: the operator has accepted their loss.
        more + unheard == 0 || more + unheard + given_up < acks
    };
    let able = |set: &GtidSet| !candidates(situation, previous, set).is_empty();
    let mut sets = heard.clone();
    sets.sort_by_key(|set| std::cmp::Reverse(set.count()));
    let enough =
        |set: &GtidSet| set.contains(&record.start_gtid) && lacks_nothing(set) && able(set);
    sets.into_iter().find(enough)
}

/// The former primary's GTIDs, if it runs fenced and has all of `maximum`. They include all its acknowledged writes.
fn own_data(
    situation: &Situation<'_>,
    previous: &TabletAlias,
    maximum: &GtidSet,
) -> Option<GtidSet> {
    let report = situation.answer(previous)?;
    let is_own = is_fenced_alive(situation, report) && situation.is_promotable(previous);
    let own = &position(report).filter(|_| is_own)?.executed;
    own.contains(maximum).then(|| own.clone())
}

/// Whether all acknowledged writes of the revoked epoch are found, so that the failover only waits for a candidate.
pub fn is_found(situation: &Situation<'_>) -> bool {
    let Phase::Revoking { previous, .. } = &situation.record().phase else {
        return false;
    };
    !restored::is_unknown(situation.record())
        && is_old_epoch_over(situation, previous)
        && discovered(situation, previous).is_ok()
}

/// Restarts the former primary to recover writes that the ackers lack. This is a last resort: the restart commits its
/// unacknowledged writes, so it then needs a clone if another tablet is promoted.
fn reveal_previous(situation: &Situation<'_>, previous: &TabletAlias, why_not: String) -> Verdict {
    let record = situation.record();
    let ended = situation.answer(previous).filter(|report| {
        report.promised >= record.epoch
            && matches!(report.mysqld, MysqldState::Exited { .. })
            && record.restart_after != Some(report.incarnation)
    });
    let Some(ended) = ended.filter(|_| situation.phase_age_ms() >= REVEAL_AFTER_MS) else {
        return Verdict::Blocked(why_not);
    };
    let event = situation.event(
        EventKind::FailoverReveal,
        format!("{previous} may start its mysqld, closed to writes, so that its transactions can be read"),
        vec![
            ("because".to_owned(), why_not),
            ("life".to_owned(), ended.incarnation.to_string()),
        ],
    );
    let record = ReplicaSet {
        restart_after: Some(ended.incarnation),
        ..record.clone()
    };
    Verdict::commit(situation, Trigger::DataMissing, record, event)
}

/// Whether no transaction of the previous epoch can be acknowledged to a client any more.
fn is_old_epoch_over(situation: &Situation<'_>, previous: &TabletAlias) -> bool {
    let record = situation.record();
    let needed = needed(record, previous);
    let stopped = record
        .ackers
        .iter()
        .filter_map(|acker| situation.last_report(acker))
        .filter(|report| has_stopped(situation, previous, report))
        .count();
    // After a topology restore the former primary is not known for certain, so fencing it is not enough.
    stopped >= needed
        || (!restored::is_restored(record, previous) && is_fenced(situation, previous))
}

/// Whether the tablet can no longer acknowledge writes of the previous epoch. After a topology restore, the fenced
/// primary counts as a possible acker too, so it must not be replicating either.
fn has_stopped(situation: &Situation<'_>, previous: &TabletAlias, report: &Report) -> bool {
    let epoch = situation.record().epoch;
    let is_fenced = report.promised >= epoch && report.fenced.is_some_and(|fenced| fenced >= epoch);
    let is_deaf = report
        .replication
        .as_ref()
        .is_none_or(|replication| replication.io == ThreadState::Off);
    let restored = restored::is_restored(situation.record(), previous);
    is_revoked(situation, report) || (restored && is_fenced && is_deaf)
}

/// How many ackers must have stopped, so that one of them has every acknowledged write.
fn needed(record: &ReplicaSet, previous: &TabletAlias) -> usize {
    if restored::is_restored(record, previous) {
        restored::answers_needed(record)
    } else {
        let acks = record.durability.acks();
        answers_needed(record.ackers.len(), record.given_up, acks)
    }
}

/// Whether the former primary cannot confirm writes: it is fenced, or down and its agent knows of the new epoch.
fn is_fenced(situation: &Situation<'_>, previous: &TabletAlias) -> bool {
    let epoch = situation.record().epoch;
    situation.last_report(previous).is_some_and(|report| {
        let down = matches!(
            report.mysqld,
            MysqldState::Exited { .. } | MysqldState::Held { .. }
        );
        report.promised >= epoch && (down || report.fenced.is_some_and(|fenced| fenced >= epoch))
    })
}

/// The GTID set that includes every acknowledged write. The error says which tablets are needed to determine it.
fn discovered(situation: &Situation<'_>, previous: &TabletAlias) -> Result<GtidSet, String> {
    let record = situation.record();
    let needed = needed(record, previous);
    let is_restored = restored::is_restored(record, previous);
    let stopped: Vec<&Report> = record
        .ackers
        .iter()
        .filter_map(|acker| situation.last_report(acker))
        .filter(|report| has_stopped(situation, previous, report) && report.gtid.is_some())
        .collect();
    let intact = stopped.iter().filter(|report| !report.amnesiac).count();
    let mut sets: Vec<GtidSet> = if is_restored {
        let positions = || stopped.iter().filter_map(|report| report.gtid.as_ref());
        // One of these tablets was the primary, whose own writes are in its executed set but not in its received set.
        let unions = positions().map(|gtid| gtid.received.union(&gtid.executed));
        positions()
            .map(|gtid| gtid.received.clone())
            .chain(unions)
            .collect()
    } else {
        stopped
            .iter()
            .filter_map(|report| received(situation, report))
            .collect()
    };
    if is_restored && intact < needed {
        return Err(format!(
            "{intact} of {needed} required tablets have stopped replicating with intact data: {}",
            missing(situation)
        ));
    }
    // The former primary has every write that it acknowledged, and perhaps more. `amnesiac` is ignored here: it
    // concerns relay logs, and the primary's own writes were on disk before it confirmed them.
    let own = situation
        .last_report(previous)
        .filter(|report| is_fenced_alive(situation, report))
        .and_then(position);
    if intact < needed {
        let Some(own) = own else {
            return Err(format!(
                "only {intact} of {needed} required ackers answer with intact data, and {previous} is not fenced with its data readable: {}",
                missing(situation)
            ));
        };
        sets.push(own.executed.clone());
    }
    let maximum = match (durability::maximum(&sets), own) {
        (Ok(maximum), _) => maximum,
        // The ackers' sets diverge, because some include discarded GTIDs. Use the former primary's set instead: it has
        // everything that its epoch began with, and all acknowledged writes.
        (Err(_), Some(own)) if !is_restored && own.executed.contains(&record.start_gtid) => {
            return Ok(own.executed.clone());
        }
        (Err(diverged), _) => {
            return Err(format!(
                "the tablets have diverged ({} against {}): an operator must decide which is right",
                diverged.one, diverged.other
            ));
        }
    };
    // If the previous primary never became writable, its ackers may lack the GTIDs it began with, which include all
    // acknowledged writes. The result must contain those, and needs no more unless an acker has a later write.
    let start = &record.start_gtid;
    let wanted = if start.contains(&maximum) {
        start.clone()
    } else {
        maximum
    };
    let is_held = !candidates(situation, previous, &wanted).is_empty();
    let own = own.filter(|own| !is_held && own.executed.contains(&wanted));
    match own {
        Some(own) => Ok(own.executed.clone()),
        None if wanted.contains(start) && (is_held || wanted != *start) => Ok(wanted),
        None => Err(format!(
            "no reachable tablet has all transactions up to {start}: bring back {previous} or another tablet that has them"
        )),
    }
}

fn missing(situation: &Situation<'_>) -> String {
    let waiting: Vec<&TabletAlias> = situation
        .record()
        .ackers
        .iter()
        .filter(|acker| {
            !situation
                .last_report(acker)
                .is_some_and(|report| is_revoked(situation, report) && !report.amnesiac)
        })
        .collect();
    let names = Vec::from_iter(waiting.iter().map(ToString::to_string)).join(", ");
    format!("waiting for {names}{}", or_give_up(situation, &waiting))
}

fn establish(
    situation: &Situation<'_>,
    previous: &TabletAlias,
    reason: &Reason,
    candidate: &TabletAlias,
    maximum: GtidSet,
) -> Verdict {
    let old = situation.record();
    let ackers = ackers_after_failover(situation, candidate, previous, &maximum);
    let Some(ackers) = ackers else {
        return Verdict::Blocked(format!(
            "the policy requires {} acknowledgements, but there are too few promotable tablets: add one",
            old.durability.acks()
        ));
    };
    let locked_out = leaving::still_locked_out(old, candidate, previous, &ackers);
    let mut evidence: Vec<(String, String)> = situation
        .tablets()
        .filter_map(|tablet| {
            let report = situation.last_report(&tablet.alias)?;
            let gtid = report.gtid.as_ref()?;
            let words = format!(
                "received {}, executed {}, revoked {}, fenced {}, may have lost data: {}",
                gtid.received,
                gtid.executed,
                or_dash(report.revoked),
                or_dash(report.fenced),
                report.amnesiac
            );
            Some((format!("tablet {}", tablet.alias), words))
        })
        .collect();
    evidence.push((
        EvidenceName::RevokingMs.to_string(),
        situation.phase_age_ms().to_string(),
    ));
    let from = if maximum.is_empty() {
        String::new()
    } else {
        format!(" at GTID set {maximum}")
    };
    let event = situation.event(
        EventKind::FailoverEstablish,
        format!(
            "{candidate} becomes primary of epoch {}{from}, replacing {previous}: {reason}",
            old.epoch
        ),
        evidence,
    );
    let record = ReplicaSet {
        phase: Phase::Establishing,
        primary: Some(candidate.clone()),
        ackers,
        history: longer_history(old, previous, old.epoch.0 - 1, &maximum),
        start_gtid: maximum,
        writer: writer_to_be(situation, candidate),
        restart_after: None,
        locked_out,
        given_up: 0,
        ..old.without_steps()
    };
    Verdict::commit(situation, Trigger::CandidateDrained, record, event)
}
