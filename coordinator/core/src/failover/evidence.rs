//! Determines whether a primary is dead, and collects the evidence. Other modules decide what to do about it.
//!
//! An exit of mysqld that the guard saw is conclusive at once. Otherwise two independent signs are needed: the
//! coordinator's (the agent is silent, or mysqld does not answer) and the ackers' (no heartbeat). Ackers that get
//! heartbeats rule out a death, unless the primary's agent reports that both its writes and its disk hang. On a
//! flapping link the signs alternate, so an acker's report from a moment ago counts too. Missing heartbeats together
//! with waiting commits are another such pair (see `writes`).

use vt_proto::{
    audit::EvidenceName,
    epoch::{Generation, Incarnation},
    ids::TabletAlias,
    report::{MysqldState, Replication, Report, ThreadState},
    topology::{AuditEvent, Phase, ReplicaSet},
};

use super::{
    Situation,
    candidate::{cannot_apply, is_lonely},
    writes,
};
use crate::health::SILENCE_MS;

/// How long the agent must keep reporting that mysqld missed its 1 s query timeout: long enough for a second query to
/// fail. mysqld then counts as hung, if its ackers have also lost contact.
pub const UNRESPONSIVE_MS: u64 = 500;
/// Operators are alerted about a primary that has not reported for this long but is not considered dead.
const DOUBT_MS: u64 = 3_000;
/// How long an acker's report of lost contact counts as evidence while the primary's agent is silent. TCP doubles its
/// retransmission delays, so on a flapping link both symptoms seldom appear at the same moment.
const MISSED_MS: u64 = 3_000;
/// How long a crashed primary may take to restart before it counts as dead: a short crash recovery plus a margin.
pub const RESTART_PATIENCE_MS: u64 = 5_000;

/// The time limit for a restart in place if no other tablet could accept writes as primary.
const RECOVERY_MS_MAX: u64 = 3_600_000;

/// How long a known cause of delay postpones a failover: a host short of CPU time, an acker that was just given a new
/// source, or a large transaction on a slow link. After that, the failover proceeds anyway.
pub const EXCUSED_MS: u64 = 10_000;

/// This many crashes of primaries within `REPEATED_MS` are reported as having a likely common cause.
const REPEATED_DEATHS: usize = 3;
const REPEATED_MS: u64 = 600_000;
/// The evidence key that marks the audit events of crashed primaries.
const DEATHS: &str = EvidenceName::Deaths.word();

/// The conclusion that a primary is dead, with its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Death {
    /// The death is certain, as when the guard saw mysqld exit, and not inferred from silence.
    pub conclusive: bool,
    /// Identifies the run of mysqld that has exited, if its agent responds and could restart it.
    pub restartable: Option<Incarnation>,
    pub why: String,
    /// Pairs of a tablet and what it reported.
    pub evidence: Vec<(String, String)>,
}

/// Returns the evidence if the primary is considered dead.
pub fn death(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    if let Some(report) = situation.last_report(primary)
        && let Some(death) = exit(situation, primary, report)
    {
        return Some(death);
    }
    // Give a set's first primary more time: its first commit waits for ackers to connect, and no client waits yet.
    if situation.is_opening_first() && situation.phase_age_ms() <= EXCUSED_MS {
        return None;
    }
    // The primary's own agent reports failing writes, so the coordinator's network cannot be the cause.
    if let Some(death) = writes::death(situation, primary) {
        return Some(death);
    }
    if situation.mass_failure {
        return None;
    }
    if let Some(death) = writes::cut_off(situation, primary) {
        return Some(death);
    }
    let silent_ms = situation.health.silent_ms(primary, situation.now);
    let hung_ms = not_answering_ms(situation, primary);
    let is_silent = is_silent(situation, primary);
    let why = if is_silent {
        format!("its agent has been silent for {silent_ms} ms")
    } else if hung_ms > UNRESPONSIVE_MS
        && !starts_anew(situation, primary)
        && !is_starved(situation.last_report(primary), hung_ms)
    {
        format!("its mysqld has not answered its agent for {hung_ms} ms")
    } else {
        return None;
    };
    if ackers_get_writes(situation, primary) {
        return None;
    }
    let (unheard, mut evidence) = ackers_hear_nothing(situation, primary);
    let besides = match unheard {
        true => "its ackers have lost contact with it",
        // A rolled-back switchover left the primary read-only, and its silent agent cannot reopen it: treat it as dead.
        false if is_silent && was_closed(situation, primary) => "it was no longer accepting writes",
        false => return None,
    };
    evidence.insert(0, (format!("primary {primary}"), why.clone()));
    Some(Death {
        conclusive: false,
        restartable: None,
        why: format!("{why}, and {besides}"),
        evidence,
    })
}

/// Whether the primary's agent is silent, and neither this leader's lateness nor a lack of CPU time on its host explains that.
pub fn is_silent(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let (health, now) = (situation.health, situation.now);
    health.is_surely_silent(primary, now)
        && !is_starved(
            situation.last_report(primary),
            health.silent_ms(primary, now),
        )
}

/// Whether enough ackers for a commit have just acknowledged a write of the primary. Heartbeats would prove less, because a
/// primary with a stalled disk still sends them.
fn ackers_get_writes(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let has_acknowledged = |acker: &&TabletAlias| {
        let replication = situation
            .answer(acker)
            .and_then(|it| it.replication.as_ref());
        let wrote_ms = situation.health.get(acker).and_then(|it| it.wrote_ms);
        replication.is_some_and(|it| it.hears_source() && follows(situation, primary, it))
            && wrote_ms
                .is_some_and(|ms| situation.now.monotonic_ms.saturating_sub(ms) <= SILENCE_MS)
    };
    let record = situation.record();
    witnesses(record, primary).filter(has_acknowledged).count()
        >= record.durability.acks().max(1) as usize
}

/// Whether a delay is excused because the host is short of CPU time. That holds for at most `EXCUSED_MS`.
pub fn is_starved(report: Option<&Report>, late_ms: u64) -> bool {
    late_ms <= EXCUSED_MS && report.is_some_and(|report| report.starved)
}

/// Whether the primary's mysqld is restarting as ordered and within its time limit, which is long only if no other
/// tablet could take over.
fn starts_anew(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let record = situation.record();
    let report = situation.last_report(primary);
    let starts = |report: &Report| {
        let former = record.restart_after;
        report.mysqld == MysqldState::Starting
            && former.is_some_and(|former| report.incarnation == former.next())
    };
    let may_open = |acker: &TabletAlias| !is_lonely(situation, acker);
    let age_ms = situation.phase_age_ms();
    let patience_ms = if record.ackers.iter().any(may_open) {
        RESTART_PATIENCE_MS
    } else {
        RECOVERY_MS_MAX
    };
    report.is_some_and(starts) && age_ms <= patience_ms
}

/// Whether the primary of a stable replica set was read-only in its last report.
fn was_closed(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let report = situation.last_report(primary);
    situation.record().phase == Phase::Stable
        && report.is_some_and(|report| report.super_read_only == Some(true))
}

/// A message for operators that says why a silent primary is not considered dead.
pub fn doubt(situation: &Situation<'_>, primary: &TabletAlias) -> Option<String> {
    let silent = situation.health.silent_ms(primary, situation.now) > DOUBT_MS;
    if !silent || situation.health.is_yet_to_come(primary, situation.now) {
        return None;
    }
    Some(if situation.mass_failure {
        format!(
            "the agent of {primary} is silent, like those of many other primaries: check the leading coordinator's own network first"
        )
    } else {
        let or_move = match super::placement::region_of(situation.state, primary) {
            "" => "",
            _ => "; if their region is lost, see `vtctl region failover`",
        };
        format!(
            "the agent of {primary} is silent, but its ackers do not report that its mysqld is down: start the agent, or bring back the ackers{or_move}"
        )
    })
}

/// Treats an exit of mysqld that the guard saw as a death, unless a restart in place is in progress.
fn exit(situation: &Situation<'_>, primary: &TabletAlias, report: &Report) -> Option<Death> {
    let (how, startable) = match &report.mysqld {
        MysqldState::Exited { how } => (format!("its mysqld exited: {how}"), true),
        MysqldState::Held { why } => (format!("its mysqld is being kept stopped: {why}"), false),
        _ => return None,
    };
    let restarting = situation.record().restart_after == Some(report.incarnation);
    if startable && restarting && situation.phase_age_ms() <= RESTART_PATIENCE_MS {
        return None;
    }
    let restartable = startable && !restarting && situation.answer(primary).is_some();
    let (_, mut evidence) = ackers_hear_nothing(situation, primary);
    evidence.insert(
        0,
        (
            format!("primary {primary}"),
            format!("{how} (mysqld start number {})", report.incarnation),
        ),
    );
    Some(Death {
        conclusive: true,
        restartable: restartable.then_some(report.incarnation),
        why: how,
        evidence,
    })
}

/// Treats a newly chosen primary as dead if it can never apply the transactions that it must start with: a host crash
/// has destroyed its relay log, or its applier has stopped on an error, which a switchover cannot foresee.
pub fn lost_start(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    let record = situation.record();
    let report = situation.answer(primary)?;
    let received = &report.gtid.as_ref()?.received;
    let follows = report.promised == record.epoch && report.mysqld == MysqldState::Running;
    let lacks = record.start_gtid.subtract(received);
    let why = match cannot_apply(report) {
        _ if !lacks.is_empty() => {
            format!("it has lost transactions {lacks}, which its epoch starts with")
        }
        Some(error) => {
            format!("it cannot apply the transactions that its epoch starts with: {error}")
        }
        None => return None,
    };
    follows.then(|| Death {
        conclusive: true,
        restartable: None,
        why,
        evidence: vec![(
            format!("primary {primary}"),
            format!(
                "received {received} (mysqld start number {}, may have lost data: {})",
                report.incarnation, report.amnesiac
            ),
        )],
    })
}

fn not_answering_ms(situation: &Situation<'_>, primary: &TabletAlias) -> u64 {
    let since = situation
        .health
        .get(primary)
        .and_then(|tablet| tablet.not_answering_since_ms);
    since.map_or(0, |since| situation.now.monotonic_ms.saturating_sub(since))
}

/// Whether more than half of the responding ackers, and at least one, have lost contact with the primary, or recently
/// did while its agent is silent. Also returns each acker's report as evidence.
pub fn ackers_hear_nothing(
    situation: &Situation<'_>,
    primary: &TabletAlias,
) -> (bool, Vec<(String, String)>) {
    let (mut answering, mut unheard) = (0, 0);
    let mut evidence = Vec::new();
    let silent_ms = situation.health.silent_ms(primary, situation.now);
    let is_silent = silent_ms > SILENCE_MS;
    let late_ms = silent_ms.max(not_answering_ms(situation, primary));
    for acker in witnesses(situation.record(), primary) {
        let says = match situation.answer(acker) {
            None => {
                let silent_ms = situation.health.silent_ms(acker, situation.now);
                format!("has not answered for {silent_ms} ms")
            }
            Some(report) if report.mysqld != MysqldState::Running => {
                format!("mysqld is {}", report.mysqld)
            }
            Some(report) => {
                let replication = report.replication.as_ref();
                let missed_ms = situation.health.missed_source_ms(acker, situation.now);
                let missed_ms = missed_ms.filter(|ms| is_silent && *ms <= MISSED_MS);
                let hears = replication.is_some_and(Replication::hears_source);
                let misses = !hears || missed_ms.is_some();
                let is_starved = misses && is_starved(Some(report), late_ms);
                let is_turning = misses && is_turning(situation, primary, report);
                let is_witness = !is_starved && !is_turning;
                answering += u32::from(is_witness);
                unheard += u32::from(misses && is_witness);
                match missed_ms {
                    _ if is_turning => "has not connected to this primary yet".to_owned(),
                    _ if is_starved => {
                        format!("{}, and its host is overloaded", describe(replication))
                    }
                    Some(ms) if hears => {
                        format!(
                            "{}, but had lost contact {ms} ms ago",
                            describe(replication)
                        )
                    }
                    _ => describe(replication),
                }
            }
        };
        evidence.push((format!("acker {acker}"), says));
    }
    (answering >= 1 && unheard * 2 > answering, evidence)
}

fn follows(situation: &Situation<'_>, primary: &TabletAlias, replication: &Replication) -> bool {
    let tablet = situation.state.tablets.get(primary);
    tablet.is_some_and(|it| it.value.mysql == replication.source)
}

/// Whether an acker does not try to reach the primary yet, which is no lost contact. An overloaded leader may need long to
/// tell it, so its time to obey counts only from when it has the order.
fn is_turning(situation: &Situation<'_>, primary: &TabletAlias, acker: &Report) -> bool {
    let replication = acker.replication.as_ref();
    let following = replication.filter(|it| follows(situation, primary, it));
    if acker.generation < Generation(situation.set.revision.0) {
        return following.is_none_or(|it| it.io == ThreadState::Off);
    }
    let health = situation.health.get(&acker.tablet.alias);
    let ordered_ms = health.map_or(0, |it| it.ordered_ms).max(situation.since_ms);
    following.is_none() && situation.now.monotonic_ms.saturating_sub(ordered_ms) <= EXCUSED_MS
}

/// The ackers whose reports about the primary count. Those that are leaving or locked out are not connected to it.
pub fn witnesses<'a>(
    record: &'a ReplicaSet,
    primary: &TabletAlias,
) -> impl Iterator<Item = &'a TabletAlias> {
    let leaving = record.leaving.as_ref().map(|leaving| &leaving.acker);
    record.ackers.iter().filter(move |acker| {
        *acker != primary && Some(*acker) != leaving && !record.locked_out.contains(*acker)
    })
}

fn describe(replication: Option<&Replication>) -> String {
    let Some(replication) = replication else {
        return "does not replicate".to_owned();
    };
    let heard = match replication.heartbeat_age_ms {
        Some(age) => format!("last heartbeat from the primary {age} ms ago"),
        None => "no heartbeat from the primary yet".to_owned(),
    };
    format!("IO thread is {:?}, {heard}", replication.io)
}

/// The evidence of a death, and a warning if several primaries have crashed in a row: a statement that crashes mysqld
/// is retried on the next primary. Crashes are counted in the audit log, which every leader has.
pub fn repeated(situation: &Situation<'_>, death: &Death) -> (String, Vec<(String, String)>) {
    let mut evidence = death.evidence.clone();
    let primary = situation.record().primary.as_ref();
    let report = primary.and_then(|primary| situation.last_report(primary));
    if !report.is_some_and(|report| matches!(report.mysqld, MysqldState::Exited { .. })) {
        return (String::new(), evidence);
    }
    let is_death = |event: &&AuditEvent| event.evidence.iter().any(|(name, _)| name == DEATHS);
    let before = situation
        .recent_events(REPEATED_MS)
        .filter(is_death)
        .count();
    let deaths = before + 1;
    evidence.push((DEATHS.to_owned(), deaths.to_string()));
    let suspicion = if deaths >= REPEATED_DEATHS {
        format!(
            "; {deaths} primaries have died within {} minutes: one statement may be crashing them one after the other",
            REPEATED_MS / 60_000
        )
    } else {
        String::new()
    };
    (suspicion, evidence)
}
