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
};

use super::{
    Situation, Verdict,
    evidence::{Death, EXCUSED_MS, ackers_hear_nothing, is_starved, witnesses},
    switchover::begin,
    table::Trigger,
};
use crate::health::TabletHealth;

/// After the second that the agent gives each write: over so long its reports say without a break that writes hang before the primary
/// is dead, which takes three of them. An agent that slept finds its own writes late when it wakes, and done a moment later.
pub const HANGING_MS: u64 = 500;
/// For so long commits wait and ackers that run hear nothing before that is taken for more than a reconnection.
pub const CUT_OFF_MS: u64 = 1_000;
/// For so long a commit waits that its ackers have received, over connections as old, before their acknowledgements are taken for lost: one
/// that has just connected acknowledges only what comes next.
pub const UNACKNOWLEDGED_MS: u64 = 2_000;
/// What an acker has received for so long it has acknowledged, or its word is lost.
pub const SETTLED_MS: u64 = 500;
/// A disk that takes nothing while writes to mysqld still return is left in peace for so long.
pub const BAD_DISK_MS: u64 = 2_000;
/// A record younger than this was changed a moment ago: a primary that could not hand over is not asked again at once.
pub const HANDOVER_PAUSE_MS: u64 = 10_000;

/// Writes hang for so long on a healthy disk, by the agent's own clock, before another primary is tried: longer than a burst, or most locks.
pub const SATURATED_MS: u64 = 30_000;
/// And this leader has heard it for so long. Where a machine has too much to do, coordinators on it stand still as well and take turns
/// in leading, and each time it is heard anew.
const SATURATED_HEARD_MS: u64 = 3_000;
/// And not again within this: the same load would send writers around for ever.
pub const SATURATED_PAUSE_MS: u64 = 600_000;
const SATURATED: EventKind = EventKind::SwitchoverLoad;

/// The death of a primary that can write no more, if it is concluded.
pub fn death(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    let health = situation.health.get(primary)?;
    let (failure, hanging_ms) = hanging(health)?;
    let is_full = failure.cause == WriteCause::DiskSpace;
    let disk_ms = heard_ms(health, health.bad_disk_since_ms);
    if hanging_ms <= HANGING_MS || !(is_full || disk_ms.is_some_and(|ms| ms > HANGING_MS)) {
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

/// The death of a primary whose commits wait although most of its ackers run: what is lost is the way to it or from there, a cut network
/// or a lock that lets nobody log in, and to each other they may find it. Those that come back a moment later are waited for.
pub fn cut_off(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Death> {
    let health = situation.health.get(primary)?;
    let waiting_ms = heard_ms(health, health.commits_wait_since_ms)?;
    let failure = failure(&health.report)?;
    let witnesses = witnesses(situation.record(), primary);
    let running = running(situation, witnesses);
    let lost = running.iter().filter(|acker| {
        let lost_ms = heard_ms(acker, acker.source_lost_since_ms);
        lost_ms.is_some_and(|ms| ms > CUT_OFF_MS && !is_starved(Some(&acker.report), ms))
    });
    let why = if waiting_ms <= CUT_OFF_MS {
        return None;
    } else if lost.count() * 2 > running.len() {
        "its commits wait for acknowledgements, and its ackers are running but have lost contact with it"
    } else if failure.since_ms > UNACKNOWLEDGED_MS && is_received(situation, health, &running) {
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

/// Those whose mysqld runs, by their agents' word of now.
fn running<'a>(
    situation: &Situation<'a>,
    ackers: impl Iterator<Item = &'a TabletAlias>,
) -> Vec<&'a TabletHealth> {
    ackers
        .filter(|acker| situation.answer(acker).is_some_and(is_running))
        .filter_map(|acker| situation.health.get(acker))
        .collect()
}

/// Whether enough ackers have what waits for them. On a link that loses packets in time with the pauses after which they are sent again,
/// heartbeats pass and acknowledgements do not, for minutes.
fn is_received(
    situation: &Situation<'_>,
    primary: &TabletHealth,
    ackers: &[&TabletHealth],
) -> bool {
    let Some((uuid, committed)) = committed(&primary.report) else {
        return false;
    };
    // Large transactions are long on their way, and a group of them is committed only with its last one.
    let is_whole = |received: &GtidSet| {
        let committing = primary.report.committing.as_ref();
        committing.is_none_or(|committing| received.contains(&committing.of_server(uuid)))
    };
    // Over a slow link large transactions arrive when their commits have waited for long, and are acknowledged a moment later.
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

/// What an open primary has confirmed and no acker that runs has received. An acker that is away may have acknowledged it, or nobody:
/// when somebody switches semi-sync off, mysqld says OK for whatever waits.
pub fn confirmed_alone(situation: &Situation<'_>, primary: &TabletAlias) -> Option<GtidSet> {
    let report = situation.answer(primary)?;
    // Until it has opened in this life, it may have what nobody was told of.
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

/// Its own transactions whose commits have returned, and the server that they are of. What waits for acknowledgements is not among them.
fn committed(primary: &Report) -> Option<(&str, GtidSet)> {
    let uuid = primary.server_uuid.as_ref()?;
    let executed = &primary.gtid.as_ref()?.executed;
    Some((uuid, executed.of_server(uuid)))
}

/// Why writes do not return although the primary is not dead, for people to read.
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

/// A hand-over of a primary that is not dead: its disk fails and its writes will hang soon, or they have hung for long without that.
pub fn hand_over(situation: &Situation<'_>, primary: &TabletAlias) -> Option<Verdict> {
    // What was taken back is not tried again at once.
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

/// Too much to do, or a lock that somebody holds. Elsewhere it may go on; and where it does not, it is not tried again soon.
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

/// The death of a primary with a failing disk that could not hand over in its time.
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

/// The disk answers, and takes nothing. One that stalls may go on in a moment.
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

/// Over how long it was heard: from the first report that said so to the newest. Silence since then says nothing of writes.
fn heard_ms(health: &TabletHealth, since_ms: Option<u64>) -> Option<u64> {
    since_ms.map(|since_ms| health.received_ms.saturating_sub(since_ms))
}

/// Somebody whom writes could go to and return from.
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
