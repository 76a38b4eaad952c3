//! The switching phase: a planned change away from a running primary. It can be rolled back until the old primary
//! reports that it is read-only.

use vt_proto::{
    audit::{EventKind, EvidenceName},
    epoch::Generation,
    ids::TabletAlias,
    report::{GtidPosition, Report},
    topology::{Phase, ReplicaSet},
};

use crate::failover::{
    Situation, Verdict,
    candidate::{ackers_after_switchover, position, writer_to_be},
    evidence::{Death, death, is_silent},
    history::longer_history,
    placement::region_of,
    revoke::answer_death,
    switchover::{DISTANT_SWITCHOVER_MS, SWITCHOVER_MS, able, fit, take_back},
    table::Trigger,
    writes,
};
use crate::health::ANSWER_AGE_MS;

/// A switchover does not wait for the candidate to apply its backlog if both its lag and the time taken to make the
/// primary read-only are within this limit. Otherwise it waits, because the backlog may hold a long schema change.
const BRIEF_MS: u64 = 50;

/// How long writes are slowed while the candidate catches up or prepares. After that they are held in any case.
pub const APPROACH_MS: u64 = 1_000;
/// The backlog that a candidate may have when writes are held: about what arrives while writers are slowed.
pub const NEAR_TRANSACTIONS_MAX: u64 = 4;

/// Whether the candidate has almost caught up, and has finished the preparations that can precede holding writes.
fn is_near(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let asked = Generation(situation.set.revision.0);
    let report = situation.answer(candidate);
    let prepared = report.and_then(|report| report.prepared);
    prepared.is_some_and(|prepared| prepared >= asked)
        && backlog(situation, candidate).is_some_and(|backlog| backlog <= NEAR_TRANSACTIONS_MAX)
}

/// The number of transactions that the candidate has received but not applied.
fn backlog(situation: &Situation<'_>, candidate: &TabletAlias) -> Option<u64> {
    let position = situation.answer(candidate).and_then(position)?;
    Some(position.received.subtract(&position.executed).count())
}

/// Decides in `Switching`: holds writes once the candidate is close, switches when both are ready, or rolls back.
pub fn switching(situation: &Situation<'_>, candidate: &TabletAlias, holds: bool) -> Verdict {
    let Some(primary) = &situation.record().primary else {
        return Verdict::Blocked("the replica set's record has no primary".to_owned());
    };
    if let Some(death) = death(situation, primary) {
        return end(situation, primary, &death);
    }
    // A new leader first waits for both tablets to report, but only briefly for the candidate, as writers are waiting.
    let is_yet_to_come = |alias| situation.health.is_yet_to_come(alias, situation.now);
    let is_recent = situation.phase_age_ms() <= ANSWER_AGE_MS;
    if is_yet_to_come(primary) || is_yet_to_come(candidate) && is_recent {
        return Verdict::Wait;
    }
    // Once writes are held, the candidate's lag only reflects its last transactions, so it is not checked.
    let fitness = if holds {
        able(situation, primary, candidate)
    } else {
        fit(situation, primary, candidate)
    };
    if let Err(why_not) = fitness {
        return take_back(situation, &why_not);
    }
    if !holds {
        return approach(situation, candidate);
    }
    let report = situation.last_report(primary);
    if let Some(final_report) = report.filter(|report| is_demoted(situation, report)) {
        return hand_over(situation, primary, candidate, final_report);
    }
    let blocked = report
        .filter(|report| report.generation >= Generation(situation.set.revision.0))
        .and_then(|report| report.blocked.as_ref());
    let limit_ms = limit_ms(situation);
    let why = match blocked {
        Some(blocked) => format!("{primary} cannot hand over: {blocked}"),
        None if situation.phase_age_ms() > limit_ms => {
            format!("{primary} did not become read-only within {limit_ms} ms")
        }
        None => return Verdict::Wait,
    };
    match could_not_hand_over(situation, primary, &why) {
        Some(death) => end(situation, primary, &death),
        None => take_back(situation, &why),
    }
}

/// Handles a primary's death in a switchover: fails over or, if that is blocked, rolls back to release held writes.
fn end(situation: &Situation<'_>, primary: &TabletAlias, death: &Death) -> Verdict {
    match answer_death(situation, primary, death) {
        Verdict::Blocked(why) => take_back(situation, &why),
        verdict => verdict,
    }
}

/// Treats a primary that failed to hand over as dead if its disk is failing, or if its agent is silent: it may be
/// read-only by now, and would not receive the order to accept writes again.
fn could_not_hand_over(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    why: &str,
) -> Option<Death> {
    if situation.answer(primary).is_some() {
        return writes::could_not_hand_over(situation, primary, why);
    }
    if !is_silent(situation, primary) {
        return None;
    }
    let silent_ms = situation.health.silent_ms(primary, situation.now);
    let why = format!("its agent has been silent for {silent_ms} ms during a switchover");
    Some(Death {
        conclusive: false,
        restartable: None,
        evidence: vec![(format!("primary {primary}"), why.clone())],
        why,
    })
}

/// While writes are slowed: holds them once the candidate has almost caught up, or after `APPROACH_MS`.
fn approach(situation: &Situation<'_>, candidate: &TabletAlias) -> Verdict {
    if !is_near(situation, candidate) && situation.phase_age_ms() <= APPROACH_MS {
        return Verdict::Wait;
    }
    let backlog = backlog(situation, candidate).map_or("?".to_owned(), |it| it.to_string());
    let event = situation.event(
        EventKind::SwitchoverHold,
        format!("writes are held: {candidate} has {backlog} transactions to apply"),
        vec![("slowed_ms".to_owned(), situation.phase_age_ms().to_string())],
    );
    let record = ReplicaSet {
        phase: Phase::Switching {
            candidate: candidate.clone(),
            holds: true,
        },
        ..situation.record().clone()
    };
    Verdict::commit(situation, Trigger::CandidateNear, record, event)
}

/// Whether the primary became read-only for this switchover, under a desired state computed from the current record.
fn is_demoted(situation: &Situation<'_>, report: &Report) -> bool {
    let asked = Generation(situation.set.revision.0);
    report.demoted.is_some_and(|demoted| demoted >= asked) && position(report).is_some()
}

/// How long this switchover may hold writes.
fn limit_ms(situation: &Situation<'_>) -> u64 {
    let region = |alias| region_of(situation.state, alias);
    match (&situation.record().phase, &situation.record().primary) {
        (Phase::Switching { candidate, .. }, Some(primary))
            if region(candidate) != region(primary) =>
        {
            DISTANT_SWITCHOVER_MS
        }
        _ => SWITCHOVER_MS,
    }
}

fn in_time(situation: &Situation<'_>, what: &str) -> Verdict {
    let limit_ms = limit_ms(situation);
    if situation.phase_age_ms() > limit_ms {
        return take_back(situation, &format!("{what} within {limit_ms} ms"));
    }
    Verdict::Wait
}

fn hand_over(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
    final_report: &Report,
) -> Verdict {
    let old = situation.record();
    let (Some(end), Some(GtidPosition { executed, received })) = (
        position(final_report).map(|position| &position.executed),
        situation.answer(candidate).and_then(position),
    ) else {
        return in_time(situation, &format!("{candidate} reported no GTID set"));
    };
    if !received.contains(end) {
        return in_time(
            situation,
            &format!("{candidate} did not receive all transactions"),
        );
    }
    if !end.contains(received) {
        return take_back(
            situation,
            &format!(
                "{candidate} has transactions that {primary} lacks: {}",
                received.subtract(end)
            ),
        );
    }
    if !executed.contains(end) && !is_brief(situation, candidate) {
        return in_time(situation, &format!("{candidate} did not catch up"));
    }
    let Some(ackers) = ackers_after_switchover(situation, candidate, primary) else {
        return take_back(situation, "the new primary would lack ackers");
    };
    let record = ReplicaSet {
        epoch: old.epoch.next(),
        phase: Phase::Establishing,
        primary: Some(candidate.clone()),
        ackers,
        history: longer_history(old, primary, old.epoch.0, end),
        start_gtid: end.clone(),
        writer: writer_to_be(situation, candidate),
        restart_after: None,
        // Account lockouts end: a tablet that still replicates from the old primary cannot acknowledge for the new one.
        locked_out: old.stranded.clone(),
        given_up: 0,
        ..old.without_steps()
    };
    let event = situation.event(
        EventKind::SwitchoverEstablish,
        format!(
            "{candidate} becomes primary of epoch {}, replacing {primary}, which is read-only",
            record.epoch
        ),
        vec![
            (format!("primary {primary}"), format!("executed {end}")),
            (
                format!("candidate {candidate}"),
                format!("received {received}"),
            ),
            (
                EvidenceName::SwitchingMs.to_string(),
                situation.phase_age_ms().to_string(),
            ),
        ],
    );
    match Verdict::commit(situation, Trigger::PrimaryDemoted, record, event) {
        Verdict::Blocked(why_not) => take_back(situation, &why_not),
        verdict => verdict,
    }
}

/// Whether applying the candidate's backlog takes no longer than the switchover itself.
fn is_brief(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let report = situation.answer(candidate);
    let replication = report.and_then(|report| report.replication.as_ref());
    // A missing lag value means that the backlog has only just arrived and is not being applied yet.
    let lag_ms = replication.and_then(|replication| replication.lag_ms);
    situation.phase_age_ms().max(lag_ms.unwrap_or(0)) <= BRIEF_MS
}
