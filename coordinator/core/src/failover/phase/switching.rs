//! The switching phase: a planned change away from a running primary. It can be rolled back until the old primary
//! reports that it is read-only.

use std::collections::BTreeSet;

use vt_proto::{
    audit::{EventKind, EvidenceName},
    epoch::Generation,
    ids::TabletAlias,
    report::{GtidPosition, MysqldState, Report, ThreadState},
    topology::{Phase, ReplicaSet},
};

use crate::failover::{
    Situation, Verdict,
    candidate::{
        ackers_after_switchover, has_differing_rows, is_lonely, older, position, writer_to_be,
    },
    drain::{Departure, departure},
    engines::lacking,
    evidence::{Death, death},
    history::longer_history,
    revoke::answer_death,
    table::Trigger,
    writes,
};
use crate::health::ANSWER_AGE_MS;

/// How long writes may be held for a switchover; then the old primary reopens.
pub const SWITCHOVER_MS: u64 = 2_000;
/// A candidate further behind would keep writers waiting longer than the switchover may take.
pub const SWITCHOVER_LAG_MS: u64 = 1_000;

/// A primary that closed this soon, for a candidate no further behind, waited for no long transaction at its end: the last ones are applied
/// while the new epoch begins. Else they are waited for first, since one of them may take as long as the schema change that it is.
const BRIEF_MS: u64 = 50;

/// How long writes may be slowed for a candidate that has to catch up or to prepare. Slowed writers make progress; then they are held all the same.
pub const APPROACH_MS: u64 = 1_000;
/// What a candidate may still have to apply when writes are held: about as much as arrives at the pace of slowed writers.
pub const NEAR_TRANSACTIONS_MAX: u64 = 4;

/// The phase in which a switchover begins: writes are slowed until the candidate is near.
pub fn approaching(candidate: &TabletAlias) -> Phase {
    Phase::Switching {
        candidate: candidate.clone(),
        holds: false,
    }
}

/// Whether it has applied almost all, and done beforehand what need not be done while writes are held.
fn is_near(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let asked = Generation(situation.set.revision.0);
    let report = situation.answer(candidate);
    let prepared = report.and_then(|report| report.prepared);
    prepared.is_some_and(|prepared| prepared >= asked)
        && backlog(situation, candidate).is_some_and(|backlog| backlog <= NEAR_TRANSACTIONS_MAX)
}

/// Transactions that it received and has not applied.
fn backlog(situation: &Situation<'_>, candidate: &TabletAlias) -> Option<u64> {
    let position = situation.answer(candidate).and_then(position)?;
    Some(position.received.subtract(&position.executed).count())
}

/// The first acker that is fit. One with wrong rows is not chosen while another only has to catch up.
pub fn best_fit<'a>(situation: &Situation<'a>, primary: &TabletAlias) -> Option<&'a TabletAlias> {
    let ackers = || situation.record().ackers.iter();
    let is_right = |acker: &TabletAlias| !has_differing_rows(situation, acker);
    let has_choice = ackers().any(|it| is_right(it) && able(situation, primary, it).is_ok());
    ackers().find(|it| (is_right(it) || !has_choice) && fit(situation, primary, it).is_ok())
}

/// A switchover that nobody has asked for, to the best acker that is fit. None where nobody is.
pub fn begin(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    (trigger, kind): (Trigger, EventKind),
    why: &str,
    evidence: Vec<(String, String)>,
) -> Option<Verdict> {
    let record = situation.record();
    let candidate = best_fit(situation, primary)?;
    let message = format!("switchover from {primary} to {candidate} begins: {why}");
    let event = situation.event(kind, message, evidence);
    let switching = ReplicaSet {
        phase: approaching(candidate),
        ..record.without_steps()
    };
    Some(Verdict::commit(situation, trigger, switching, event))
}

/// In `Switching`: hold writes when the candidate is near, hand over when both sides are ready, take it back when one is not in time.
pub fn switching(situation: &Situation<'_>, candidate: &TabletAlias, holds: bool) -> Verdict {
    let Some(primary) = &situation.record().primary else {
        return Verdict::Blocked("the replica set's record has no primary".to_owned());
    };
    if let Some(death) = death(situation, primary) {
        return end(situation, primary, &death);
    }
    // A new leader hears one after the other; writers do not wait long for a candidate.
    let is_yet_to_come = |alias| situation.health.is_yet_to_come(alias, situation.now);
    let is_recent = situation.phase_age_ms() <= ANSWER_AGE_MS;
    if is_yet_to_come(primary) || is_yet_to_come(candidate) && is_recent {
        return Verdict::Wait;
    }
    // Once writes are held its lag is the time that it takes for the last of them.
    let fitness = match holds {
        true => able(situation, primary, candidate),
        false => fit(situation, primary, candidate),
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
    let why = match blocked {
        Some(blocked) => format!("{primary} cannot hand over: {blocked}"),
        None if situation.phase_age_ms() > SWITCHOVER_MS => {
            format!("{primary} did not become read-only within {SWITCHOVER_MS} ms")
        }
        None => return Verdict::Wait,
    };
    match could_not_hand_over(situation, primary, &why) {
        Some(death) => end(situation, primary, &death),
        None => take_back(situation, &why),
    }
}

/// Another epoch, or the old one as it was: writes are not held for somebody who may never come.
fn end(situation: &Situation<'_>, primary: &TabletAlias, death: &Death) -> Verdict {
    match answer_death(situation, primary, death) {
        Verdict::Blocked(why) => take_back(situation, &why),
        verdict => verdict,
    }
}

/// The death of a primary that was to hand over: it cannot with its disk, or it is silent since and may have closed, and would not hear that
/// it is to open again.
fn could_not_hand_over(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    why: &str,
) -> Option<Death> {
    if situation.answer(primary).is_some() {
        return writes::could_not_hand_over(situation, primary, why);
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

/// Writes are slowed: hold them when the candidate is near, or has had its time.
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

/// Whether the primary became read-only under this very switchover: under a desired state made of the present record.
fn is_demoted(situation: &Situation<'_>, report: &Report) -> bool {
    let asked = Generation(situation.set.revision.0);
    report.demoted.is_some_and(|demoted| demoted >= asked) && position(report).is_some()
}

/// Whether a tablet could take over from the primary soon; or why not.
pub fn fit(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    able(situation, primary, candidate)?;
    let report = situation.answer(candidate);
    let replication = report.and_then(|report| report.replication.as_ref());
    match replication.and_then(|replication| replication.lag_ms) {
        Some(lag) if lag > SWITCHOVER_LAG_MS => Err(format!(
            "{candidate} cannot take over: it lags behind by more than a second; wait until it has caught up"
        )),
        _ => Ok(()),
    }
}

/// The same but for how far it is behind.
fn able(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    well(situation, primary, candidate)?;
    let mut older = older(situation, primary, candidate);
    match older.find(|other| well(situation, primary, other).is_ok()) {
        Some(other) => Err(format!(
            "{candidate} cannot take over: its MySQL is newer than that of {other}, whose replication could then break; upgrade {other} first, or choose it"
        )),
        None => Ok(()),
    }
}

/// The same whatever others run.
fn well(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> Result<(), String> {
    let refuse = |why: &str| Err(format!("{candidate} cannot take over: {why}"));
    if candidate == primary {
        return refuse("it is the primary already");
    }
    if !situation.is_promotable(candidate) {
        return refuse("it is not a promotable tablet of this replica set");
    }
    if !situation.record().ackers.contains(candidate) {
        return refuse(
            "it is not an acker, so it may lack acknowledged writes; wait until it is one",
        );
    }
    match departure(situation, candidate) {
        Some(Departure::Drained) => {
            return refuse("its host is drained; run `vtctl host undrain` first");
        }
        Some(Departure::Stopping) => return refuse("its mysqld is about to be stopped"),
        None => {}
    }
    let Some(report) = situation.answer(candidate) else {
        return refuse("it does not answer");
    };
    if report.mysqld != MysqldState::Running {
        return refuse("its mysqld is not running");
    }
    if report.has_bad_disk() {
        return refuse("its disk is full, stalled or failing");
    }
    let Some(replication) = &report.replication else {
        return refuse("it is not replicating");
    };
    if replication.io != ThreadState::On || replication.sql != ThreadState::On {
        return refuse("its replication threads are not running");
    }
    if let Some(tables) = lacking(situation, candidate) {
        return refuse(&format!(
            "its copy of the data has no rows of {tables}; change these to InnoDB (ALTER TABLE ... ENGINE = InnoDB)"
        ));
    }
    if is_lonely(situation, candidate) {
        return refuse(
            "too few reachable tablets could acknowledge its writes under the durability policy",
        );
    }
    Ok(())
}

fn in_time(situation: &Situation<'_>, what: &str) -> Verdict {
    if situation.phase_age_ms() > SWITCHOVER_MS {
        return take_back(situation, &format!("{what} within {SWITCHOVER_MS} ms"));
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
        // Whoever follows the old primary acknowledges nothing of another one.
        locked_out: BTreeSet::new(),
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

/// Whether what the candidate has still to apply takes no longer than the hand-over itself.
fn is_brief(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let report = situation.answer(candidate);
    let replication = report.and_then(|report| report.replication.as_ref());
    // Without a lag nothing is being applied yet: it has only just arrived.
    let lag_ms = replication.and_then(|replication| replication.lag_ms);
    situation.phase_age_ms().max(lag_ms.unwrap_or(0)) <= BRIEF_MS
}

/// Back to the old primary in the old epoch.
pub fn take_back(situation: &Situation<'_>, why: &str) -> Verdict {
    let record = ReplicaSet {
        phase: Phase::Stable,
        ..situation.record().clone()
    };
    let evidence = vec![(
        EvidenceName::SwitchingMs.to_string(),
        situation.phase_age_ms().to_string(),
    )];
    let event = situation.event(
        EventKind::SwitchoverTakenBack,
        format!("the switchover is taken back: {why}"),
        evidence,
    );
    Verdict::commit(situation, Trigger::SwitchoverFailed, record, event)
}
