//! Draws conclusions from the primary's heartbeat write. A full or stalled disk leaves reads and replication heartbeats
//! healthy, so only a write reveals it.
//!
//! The primary is dead on two independent signs: the heartbeat write hangs, and the disk probe fails or mysqld reports
//! that it waits for space. A write that hangs on a healthy disk means overload or a lock: that raises an alarm, and
//! after half a minute starts a switchover, but never a failover.
//!
//! A write that waits for acknowledgements points to the ackers. The primary is then dead only if they run and have
//! lost contact with it, or have received the waiting write. Nothing is concluded while no acker has a healthy disk:
//! with shared storage, or data that fills every disk alike, a new primary would not help.

use vt_proto::{
    audit::EventKind,
    gtid::GtidSet,
    ids::TabletAlias,
    report::{DiskState, MysqldState, Report, WriteCause, WriteFailure},
    wire::ServerLoad,
};

use super::{
    Situation, Verdict,
    evidence::{Death, EXCUSED_MS, ackers_hear_nothing, is_starved, witnesses},
    switchover::begin,
    table::Trigger,
};
use crate::health::TabletHealth;

/// How long the agent must keep reporting that writes hang beyond its 1 s timeout before the primary counts as dead:
/// three reports. One is too few, because an agent that was paused briefly sees its writes as late.
pub const HANGING_MS: u64 = 500;
/// How long commits must wait, and running ackers lack contact, before the primary counts as cut off from them.
pub const CUT_OFF_MS: u64 = 1_000;
/// How long a commit that its ackers have received must wait before their acknowledgements count as lost. Their
/// connections must be as old, because a newly connected acker acknowledges only later transactions.
pub const UNACKNOWLEDGED_MS: u64 = 2_000;
/// After this long without receiving anything new, an acker has sent its acknowledgements, or they were lost.
pub const SETTLED_MS: u64 = 500;
/// How long a failing disk is tolerated before a switchover, as long as writes to mysqld still complete.
pub const BAD_DISK_MS: u64 = 2_000;
/// How long a replica set must be unchanged before an automatic switchover, so a failed one is not retried at once.
pub const HANDOVER_PAUSE_MS: u64 = 10_000;

/// How long writes must hang on a healthy disk (by the agent's clock) before a switchover: longer than most locks.
pub const SATURATED_MS: u64 = 30_000;
/// How long this leader itself must have seen the hanging writes. On an overloaded machine the coordinators stall too
/// and leadership changes often, and each new leader starts counting again.
const SATURATED_HEARD_MS: u64 = 3_000;
/// The minimum time between switchovers for overload. The same load would otherwise cause them endlessly.
pub const SATURATED_PAUSE_MS: u64 = 600_000;
const SATURATED: EventKind = EventKind::SwitchoverLoad;

/// Returns the evidence if the primary is considered dead because it can no longer write to its disk.
pub fn death(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    let health = situation.health.get(primary)?;
    let (failure, hanging_ms) = hanging(health)?;
    let is_full = failure.cause == WriteCause::DiskSpace;
    let disk_ms = heard_ms(health, health.bad_disk_since_ms);
    if hanging_ms <= HANGING_MS || !(is_full || disk_ms.is_some_and(|ms| ms > HANGING_MS)) {
        return None;
    }
    // An agent that gets no CPU time finds both of its probes late.
    if !is_full && is_starved(Some(&health.report), hanging_ms) {
        return None;
    }
    healthy_acker(situation, primary)?;
    let disk = disk_words(&health.report);
    let why = format!("its writes hang, and {disk}");
    Some(Death {
        conclusive: false,
        restartable: None,
        evidence: vec![
            (
                format!("primary {primary}"),
                format!(
                    "a write has been hanging for {} ms: {}",
                    failure.since_ms, failure.detail
                ),
            ),
            (format!("disk of {primary}"), disk),
        ],
        why,
    })
}

/// Considers a primary dead if its commits wait although its ackers run: a network cut, or a lock that blocks logins,
/// separates them from it, but perhaps not from each other. Ackers get a moment to reconnect first.
pub fn cut_off(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    let health = situation.health.get(primary)?;
    let waiting_ms = heard_ms(health, health.commits_wait_since_ms)?;
    let failure = failure(&health.report)?;
    let witnesses = witnesses(situation.record(), primary);
    let running = running(situation, witnesses);
    let lost = running.iter().filter(|acker| {
        let lost_ms = heard_ms(acker, acker.source_lost_since_ms);
        // A primary that is short of CPU time sends late, just as such an acker receives late.
        let is_excused = |ms| {
            [acker, &health]
                .iter()
                .any(|it| is_starved(Some(&it.report), ms))
        };
        lost_ms.is_some_and(|ms| ms > CUT_OFF_MS && !is_excused(ms))
    });
    let why = if waiting_ms <= CUT_OFF_MS {
        return None;
    } else if lost.count() * 2 > running.len() {
        "its commits wait for acknowledgements, and its ackers are running but have lost contact with it"
    } else if failure.since_ms > UNACKNOWLEDGED_MS
        && !is_starved(Some(&health.report), failure.since_ms)
        && is_received(situation, health, &running)
    {
        "its commits wait for acknowledgements although its ackers have received them"
    } else {
        return None;
    };
    let (_, mut evidence) = ackers_hear_nothing(situation, primary);
    let words = format!(
        "a commit has been waiting for acknowledgements for {} ms",
        failure.since_ms
    );
    evidence.insert(0, (format!("primary {primary}"), words));
    Some(Death {
        conclusive: false,
        restartable: None,
        why: why.to_owned(),
        evidence,
    })
}

/// The health of those ackers whose agents currently report a running mysqld.
fn running<'a>(
    situation: &Situation<'a>,
    ackers: impl Iterator<Item = &'a TabletAlias>,
) -> Vec<&'a TabletHealth> {
    ackers
        .filter(|acker| situation.answer(acker).is_some_and(is_running))
        .filter_map(|acker| situation.health.get(acker))
        .collect()
}

/// Whether enough ackers have received the commits that wait for them. On a link whose packet loss coincides with TCP's
/// retransmissions, heartbeats can get through for minutes while acknowledgements do not.
fn is_received(
    situation: &Situation<'_>,
    primary: &TabletHealth,
    ackers: &[&TabletHealth],
) -> bool {
    let Some((uuid, committed)) = committed(&primary.report) else {
        return false;
    };
    // Large transactions take long to arrive, and a commit group completes only with its last transaction.
    let is_whole = |received: &GtidSet| {
        let committing = primary.report.committing.as_ref();
        committing.is_none_or(|committing| received.contains(&committing.of_server(uuid)))
    };
    // On a slow link, a commit may wait long just because its transaction is still being sent, so ackers get time.
    let waiting_ms = failure(&primary.report).map_or(0, |failure| failure.since_ms);
    let has_settled = |acker: &TabletHealth| {
        let settled_ms = heard_ms(acker, acker.settled_since_ms);
        settled_ms.is_some_and(|ms| ms > SETTLED_MS) || waiting_ms > EXCUSED_MS
    };
    let has_more = |acker: &&&TabletHealth| {
        let connected_ms = heard_ms(acker, acker.connected_since_ms);
        let received = acker.report.gtid.as_ref().map(|it| &it.received);
        connected_ms.is_some_and(|ms| ms > UNACKNOWLEDGED_MS)
            && has_settled(acker)
            && received.is_some_and(|it| !committed.contains(&it.of_server(uuid)) && is_whole(it))
    };
    let needed = situation.record().durability.acks().max(1) as usize;
    ackers.iter().filter(has_more).count() >= needed
}

/// The transactions that an open primary has confirmed and no running acker has received. An absent acker may have
/// acknowledged them, or none did: when semi-sync is switched off, mysqld confirms all waiting commits.
pub fn confirmed_alone(situation: &Situation<'_>, primary: &TabletAlias) -> Option<GtidSet> {
    let report = situation.answer(primary)?;
    // Until the primary has opened since its last start, it may have commits that were never confirmed to a client.
    if report.serving != Some(situation.record().epoch) {
        return None;
    }
    let (_, committed) = committed(report)?;
    let lacks = |acker: &TabletHealth| {
        let received = acker.report.gtid.as_ref().map(|it| &it.received);
        received.map_or_else(|| committed.clone(), |it| committed.subtract(it))
    };
    let ackers = running(situation, situation.record().ackers.iter());
    let lacking = ackers.into_iter().map(lacks);
    lacking
        .min_by_key(GtidSet::count)
        .filter(|gtids| !gtids.is_empty())
}

/// The primary's server UUID and its own committed GTIDs. Commits that wait for acknowledgements are not included.
fn committed(primary: &Report) -> Option<(&str, GtidSet)> {
    let uuid = primary.server_uuid.as_ref()?;
    let executed = &primary.gtid.as_ref()?.executed;
    Some((uuid, executed.of_server(uuid)))
}

/// A message for operators that says why writes hang, or soon may, although the primary is not dead.
pub fn alarm(situation: &Situation<'_>, primary: &TabletAlias) -> Option<String> {
    let report = situation.answer(primary)?;
    let Some(failure) = failure(report) else {
        return report.has_bad_disk().then(|| {
            format!(
                "{primary} still writes, but {}: free disk space, or check the device",
                disk_words(report)
            )
        });
    };
    Some(match failure.cause {
        WriteCause::Acknowledgements => format!(
            "commits on {primary} wait for acknowledgements: bring back its ackers; another primary would wait for them too"
        ),
        WriteCause::Refused => format!(
            "{primary} refuses writes: {}: free disk space, or end the session that locks its tables",
            failure.detail
        ),
        WriteCause::Unknown | WriteCause::DiskSpace if report.has_bad_disk() => format!(
            "writes on {primary} hang, {}, and no acker with a healthy disk answers: free disk space, or bring an acker back",
            disk_words(report)
        ),
        WriteCause::Unknown | WriteCause::DiskSpace => format!(
            "writes on {primary} hang although its disk is healthy: it is overloaded, or a session holds a lock; check its process list"
        ),
    })
}

/// Starts a switchover from a live primary whose disk is failing, or whose writes have long hung on a healthy disk.
pub fn hand_over(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Verdict> {
    // A switchover that was rolled back is not retried at once.
    if situation.phase_age_ms() < HANDOVER_PAUSE_MS {
        return None;
    }
    let health = situation.health.get(primary)?;
    for_its_disk(situation, primary, health).or_else(|| for_its_load(situation, primary, health))
}

fn for_its_disk(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    health: &TabletHealth,
) -> Option<Verdict> {
    let bad_ms = heard_ms(health, health.bad_disk_since_ms)?;
    let hangs = health.writes_hang_since_ms.is_some();
    if !is_failing(situation, primary) || hangs || bad_ms <= BAD_DISK_MS {
        return None;
    }
    let evidence = vec![("bad_disk_ms".to_owned(), bad_ms.to_string())];
    let kind = (Trigger::DiskFailing, EventKind::SwitchoverDisk);
    begin(
        situation,
        primary,
        kind,
        &disk_words(&health.report),
        evidence,
    )
}

/// Starts a switchover if writes hang from overload or a lock. If that does not help, it is not repeated soon.
fn for_its_load(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    health: &TabletHealth,
) -> Option<Verdict> {
    let (failure, hanging_ms) = hanging(health)?;
    let is_load = failure.cause == WriteCause::Unknown && !health.report.has_bad_disk();
    if !is_load || hanging_ms <= SATURATED_HEARD_MS || failure.since_ms <= SATURATED_MS {
        return None;
    }
    // The clients' own statements keep the processors busy, and would follow to the next primary.
    if health.report.load == ServerLoad::Overloaded {
        return None;
    }
    let mut recent = situation.recent_events(SATURATED_PAUSE_MS);
    if recent.any(|event| event.kind == SATURATED) {
        return None;
    }
    let since_ms = failure.since_ms;
    let why =
        format!("its writes have been hanging for {since_ms} ms although its disk is healthy");
    let evidence = vec![("write".to_owned(), failure.detail.clone())];
    let kind = (Trigger::PrimarySaturated, SATURATED);
    begin(situation, primary, kind, &why, evidence)
}

/// Considers a primary with a failing disk dead if its switchover has failed or timed out.
pub fn could_not_hand_over(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    why: &str,
) -> Option<Death> {
    let report = situation.answer(primary)?;
    let is_concluded =
        is_failing(situation, primary) && healthy_acker(situation, primary).is_some();
    let disk = disk_words(report);
    is_concluded.then(|| Death {
        conclusive: false,
        restartable: None,
        why: format!("{disk}, and it could not hand over: {why}"),
        evidence: vec![(format!("disk of {primary}"), disk.clone())],
    })
}

/// Whether the primary's disk is full or returns errors. A stalled disk does not count, as it may recover at once.
fn is_failing(situation: &Situation<'_>, primary: &TabletAlias) -> bool {
    let state = situation
        .answer(primary)
        .and_then(|report| report.disk_probe.as_ref())
        .map(|probe| probe.state);
    matches!(state, Some(DiskState::Full | DiskState::Failed))
}

fn hanging(health: &TabletHealth) -> Option<(&WriteFailure, u64)> {
    let hanging_ms = heard_ms(health, health.writes_hang_since_ms)?;
    Some((failure(&health.report)?, hanging_ms))
}

fn failure(report: &Report) -> Option<&WriteFailure> {
    report.write_probe.as_ref()?.failure.as_ref()
}

/// The time from the first report of a condition to the newest report. Later silence is no evidence, so it is excluded.
fn heard_ms(health: &TabletHealth, since_ms: Option<u64>) -> Option<u64> {
    since_ms.map(|since_ms| health.received_ms.saturating_sub(since_ms))
}

/// A promotable acker with a running mysqld and a healthy disk, which could take writes as primary.
fn healthy_acker<'a>(situation: &Situation<'a>, primary: &TabletAlias) -> Option<&'a TabletAlias> {
    let ackers = &situation.set.value.ackers;
    ackers.iter().find(|acker| {
        *acker != primary
            && situation.is_promotable(acker)
            && situation
                .answer(acker)
                .is_some_and(|report| is_running(report) && !report.has_bad_disk())
    })
}

fn is_running(report: &Report) -> bool {
    report.mysqld == MysqldState::Running
}

fn disk_words(report: &Report) -> String {
    let Some(probe) = &report.disk_probe else {
        return "the state of its disk is unknown".to_owned();
    };
    match probe.state {
        DiskState::Good => "its disk accepts writes".to_owned(),
        DiskState::Stalled => "a write to its disk hangs".to_owned(),
        DiskState::Full => "its disk is full".to_owned(),
        DiskState::Failed => format!("a write to its disk fails: {}", probe.detail),
    }
}
