//! Chooses the next primary and its ackers. It does not decide whether a change of primary is needed.

use std::collections::BTreeSet;

use vt_proto::{
    epoch::Epoch,
    gtid::GtidSet,
    ids::TabletAlias,
    report::{GtidPosition, MysqldState, Report, ThreadState},
    topology::{Phase, Tablet},
};

use super::{Situation, departure::departure, engines::lacking, restored};
use crate::failover::durability;
use crate::log::format;

/// The operator's way out where an answer is waited for that will never come.
pub const OR_GIVE_UP: &str = "; if a tablet is permanently lost and its host is off or wiped, run `vtctl tablet delete ALIAS --accept-loss`";

/// A tablet that is silent for longer is more than late.
const GONE_MS: u64 = 3_000;

/// [`OR_GIVE_UP`] if one of the awaited tablets may be gone for good. Nobody is advised to accept a loss for one that is only slow or new.
pub fn or_give_up(situation: &Situation<'_>, awaited: &[&TabletAlias]) -> &'static str {
    let has_lost_data = |report: &Report| {
        let is_held = matches!(report.mysqld, MysqldState::Held { .. });
        is_held || (report.amnesiac && !situation.is_opening_first())
    };
    let may_be_gone = |alias: &&TabletAlias| {
        situation.health.silent_ms(alias, situation.now) > GONE_MS
            || situation.last_report(alias).is_some_and(has_lost_data)
    };
    match awaited.iter().any(may_be_gone) {
        true => OR_GIVE_UP,
        false => "",
    }
}

/// Whether this report says that the IO thread was stopped under the promise of the record's epoch, or a later one.
///
/// It stays true although the report grows old: the promise is on disk and the thread is not started again below it.
pub fn is_revoked(situation: &Situation<'_>, report: &Report) -> bool {
    let epoch = situation.record().epoch;
    report.promised >= epoch && report.revoked.is_some_and(|revoked| revoked >= epoch)
}

/// So many transactions are applied in about the time after which a primary is found missing again.
const BACKLOG_LONG: u64 = 10_000;
/// After so long in the same phase whoever can go on shall, be it the primary that was deposed: others may never apply what they have.
pub const OTHERS_FIRST_MS: u64 = 2_000;

/// A tablet that has everything, and how far it has applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub alias: TabletAlias,
    /// Transactions that are received and not applied.
    pub backlog: u64,
    /// A check has found wrong rows there, which would become the truth: the last choice.
    differs: bool,
    /// Its host is to be maintained: others come first, however long another has to apply.
    drained: bool,
    /// Another tablet runs an older MySQL, and may stop at what this one writes.
    newer: bool,
    /// It is the primary that was deposed a moment ago. Whatever made it lose its ackers or its coordinators may come again: it goes on
    /// only where all others have long to apply.
    deposed: bool,
    preference: (bool, bool, bool),
    /// As many as must acknowledge do not answer now, where the policy wants them in other cells.
    lonely: bool,
}

/// The tablets that could become primary with exactly `maximum`, best first.
pub fn candidates(
    situation: &Situation<'_>,
    previous: &TabletAlias,
    maximum: &GtidSet,
) -> Vec<Candidate> {
    let mut found: Vec<Candidate> = situation
        .promotable()
        .filter_map(|tablet| {
            let report = situation.answer(&tablet.alias)?;
            let position = position(report)?;
            let stopped = if tablet.alias == *previous {
                is_fenced_alive(situation, report)
            } else {
                is_revoked(situation, report)
            };
            if !stopped
                || cannot_apply(report).is_some()
                || lacking(situation, &tablet.alias).is_some()
                || position.received.union(&position.executed) != *maximum
            {
                return None;
            }
            let acker = situation.record().ackers.contains(&tablet.alias);
            Some(Candidate {
                alias: tablet.alias.clone(),
                lonely: is_lonely(situation, &tablet.alias),
                backlog: maximum.subtract(&position.executed).count(),
                differs: has_differing_rows(situation, &tablet.alias),
                drained: departure(situation, &tablet.alias).is_some(),
                newer: older(situation, previous, &tablet.alias).next().is_some(),
                deposed: is_deposed(situation, previous, &tablet.alias),
                preference: (
                    report.has_bad_disk(),
                    !acker,
                    tablet.alias.cell() != previous.cell(),
                ),
            })
        })
        .collect();
    found.sort_by(|a, b| {
        let rank = |it: &Candidate| {
            let has_long_to_apply = it.backlog >= BACKLOG_LONG;
            let duty = (
                it.lonely,
                it.differs,
                it.drained,
                has_long_to_apply,
                it.newer,
                it.deposed,
            );
            (duty, it.backlog, it.preference)
        };
        rank(a).cmp(&rank(b)).then_with(|| a.alias.cmp(&b.alias))
    });
    found
}

/// The tablets besides the present primary that run an older MySQL than this one. They could not follow whatever it writes; the present
/// primary is the last to be upgraded, and is about to be.
pub fn older<'a>(
    situation: &Situation<'a>,
    primary: &TabletAlias,
    candidate: &TabletAlias,
) -> impl Iterator<Item = &'a TabletAlias> {
    let version = |alias: &TabletAlias| situation.last_report(alias)?.mysql_version;
    let own = version(candidate);
    let tablets = situation.promotable().map(|tablet| &tablet.alias);
    tablets.filter(move |alias| {
        *alias != primary && version(alias).is_some_and(|other| own.is_some_and(|own| other < own))
    })
}

pub fn has_differing_rows(situation: &Situation<'_>, alias: &TabletAlias) -> bool {
    situation
        .last_report(alias)
        .is_some_and(|it| !it.differing_tables.is_empty())
}

/// Whether others are to come before this tablet, because it was primary a moment ago.
fn is_deposed(situation: &Situation<'_>, previous: &TabletAlias, alias: &TabletAlias) -> bool {
    alias == previous && situation.phase_age_ms() < OTHERS_FIRST_MS
}

/// Who comes before the primary that was deposed a moment ago or a tablet with wrong rows, and has not answered to the epoch yet.
pub fn awaited<'a>(
    situation: &Situation<'a>,
    previous: &TabletAlias,
    best: &TabletAlias,
) -> Option<&'a TabletAlias> {
    let epoch = situation.record().epoch;
    let is_awaited = |alias: &&TabletAlias| {
        let report = situation.answer(alias).filter(|_| *alias != best);
        let lags = |report: &Report| {
            let is_stopping =
                best != previous && *alias != previous && !is_revoked(situation, report);
            (report.promised < epoch || is_stopping) && position(report).is_some()
        };
        report.is_some_and(lags) || situation.health.is_yet_to_come(alias, situation.now)
    };
    let differs = has_differing_rows(situation, best) && situation.phase_age_ms() < OTHERS_FIRST_MS;
    (differs || is_deposed(situation, previous, best))
        .then(|| {
            situation
                .promotable()
                .map(|tablet| &tablet.alias)
                .find(is_awaited)
        })
        .flatten()
}

/// Whether too few tablets run that may acknowledge its writes: it would open when they are back, or have the data that they need.
pub fn is_lonely(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let durability = situation.record().durability;
    let runs = |report: &Report| position(report).is_some() && !report.awaits_copy;
    let running = may_acknowledge(situation, candidate)
        .filter(|alias| situation.answer(alias).is_some_and(runs));
    running.count() < durability.acks() as usize
}

/// The sets of a tablet whose mysqld answers.
pub fn position(report: &Report) -> Option<&GtidPosition> {
    if report.mysqld != MysqldState::Running {
        return None;
    }
    report.gtid.as_ref()
}

/// The error that applying has stopped on while there is something to apply: this tablet may never have all that it received.
pub fn cannot_apply(report: &Report) -> Option<&str> {
    let replication = report.replication.as_ref()?;
    let gtid = report.gtid.as_ref()?;
    let has_backlog = !gtid.executed.contains(&gtid.received);
    replication.applier_error.as_deref().filter(|_| has_backlog)
}

/// What a tablet that has stopped received of the one history: without what it wrote itself past its primary, and without transactions
/// of older epochs that nobody kept.
///
/// Whoever received anything of the record's last open epoch has reached that epoch's primary last: nobody gets another source, or
/// loses the one it has, before the next epoch is established. Where a tablet has reached nobody, because that primary has moved to another
/// address or because it was copied since, the primary's own word tells who it is.
pub fn received(situation: &Situation<'_>, report: &Report) -> Option<GtidSet> {
    let gtid = report.gtid.as_ref()?;
    let replication = report.replication.as_ref();
    let reached = replication.and_then(|replication| replication.source_uuid.as_deref());
    let reached = reached.or_else(|| writer(situation));
    let own = errant(situation, report);
    let beyond = beyond(situation, gtid, reached);
    Some(gtid.received.subtract(&own).subtract(&beyond))
}

/// The server of the record's primary, or of the one that is revoked. Where the record does not name it, as it said last.
fn writer<'a>(situation: &Situation<'a>) -> Option<&'a str> {
    let record = situation.record();
    let writer = match &record.phase {
        Phase::Revoking { previous, .. } => Some(previous),
        _ => record.primary.as_ref(),
    };
    let said = || situation.last_report(writer?)?.server_uuid.as_deref();
    record.writer.as_deref().or_else(said)
}

/// The server of a tablet that becomes primary, for the record: after its death nobody may be left who knows it.
pub fn writer_to_be(situation: &Situation<'_>, primary: &TabletAlias) -> Option<String> {
    let is_known = situation.state.format >= format::WRITERS;
    let report = situation.last_report(primary).filter(|_| is_known)?;
    report.server_uuid.clone()
}

/// What an acker has written itself, past its primary: whatever it wrote as a primary and was kept is in the start of the epoch.
pub fn errant(situation: &Situation<'_>, report: &Report) -> GtidSet {
    match (&report.gtid, &report.server_uuid) {
        (Some(gtid), Some(own)) => {
            let start = &situation.record().start_gtid;
            gtid.executed.of_server(own).subtract(start)
        }
        _ => GtidSet::new(),
    }
}

/// Transactions of older epochs that nobody kept, in a tablet that replicates from `primary`. Where that is not known there are none.
pub fn unkept(situation: &Situation<'_>, primary: &TabletAlias, report: &Report) -> GtidSet {
    let source = situation.state.tablets.get(primary);
    let connected = report.replication.as_ref().filter(|replication| {
        source.is_some_and(|source| source.value.mysql == replication.source)
    });
    let reached = connected.and_then(|replication| replication.source_uuid.as_deref());
    match (&report.gtid, reached) {
        (Some(gtid), Some(_)) => beyond(situation, gtid, reached),
        _ => GtidSet::new(),
    }
}

/// What is neither in the start of the record's last open epoch nor by its only writer, the server that this tablet reached last.
fn beyond(situation: &Situation<'_>, gtid: &GtidPosition, reached: Option<&str>) -> GtidSet {
    let record = situation.record();
    // What a set held before its first epoch is in the start of none.
    if record.history.is_empty() {
        return GtidSet::new();
    }
    let beyond = gtid.received.subtract(&record.start_gtid);
    match reached {
        Some(writer) => beyond.subtract(&gtid.received.of_server(writer)),
        None => beyond,
    }
}

/// Whether a former primary is fenced in the record's epoch with its data readable.
pub fn is_fenced_alive(situation: &Situation<'_>, report: &Report) -> bool {
    let epoch = situation.record().epoch;
    report.promised >= epoch
        && report.fenced.is_some_and(|fenced| fenced >= epoch)
        && report.mysqld == MysqldState::Running
}

/// The ackers of the epoch that `candidate` begins with `maximum`: those of the old one that stopped, and then as many others
/// as the policy needs, the likeliest to be there first. Nothing if there are too few tablets.
pub fn ackers_after_failover(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    previous: &TabletAlias,
    maximum: &GtidSet,
) -> Option<BTreeSet<TabletAlias>> {
    let record = situation.record();
    // Of a restored set all tablets count as ackers of the epoch before; no more of them stay than a set has otherwise.
    let most = match restored::is_restored(record, previous) {
        true => durability::ackers_wanted(record.durability.acks()),
        false => usize::MAX,
    };
    let stopped = |alias: &TabletAlias| {
        situation
            .last_report(alias)
            .is_some_and(|report| is_revoked(situation, report))
    };
    let level = |alias: &TabletAlias| {
        situation
            .answer(alias)
            .and_then(position)
            .is_some_and(|position| maximum.contains(&position.received))
    };
    let others = || may_acknowledge(situation, candidate);
    let mut ackers: BTreeSet<TabletAlias> = others()
        .filter(|alias| record.ackers.contains(*alias) && stopped(alias))
        .take(most)
        .cloned()
        .collect();
    if candidate == previous || restored::is_restored(record, previous) {
        // It may have been primary of the epoch before, whose ackers go on until they hear that it is over.
        let heard_nothing = |alias: &&TabletAlias| *alias != candidate && !stopped(alias);
        ackers.extend(record.ackers.iter().filter(heard_nothing).cloned());
    }
    ackers.extend(lingering(situation, candidate));
    let spare = others()
        .filter(|alias| *alias != previous && stopped(alias) && level(alias))
        .chain(others().filter(|alias| record.ackers.contains(*alias)))
        .chain(others().filter(|alias| *alias == previous))
        .chain(others());
    fill(situation, candidate, ackers, spare)
}

/// Tablets whose acknowledgements the policy wants for writes of `candidate`.
fn may_acknowledge<'a>(
    situation: &Situation<'a>,
    candidate: &TabletAlias,
) -> impl Iterator<Item = &'a TabletAlias> {
    let durability = situation.record().durability;
    situation
        .promotable()
        .map(|tablet| &tablet.alias)
        .filter(move |alias| *alias != candidate && durability.allows(candidate, alias))
}

/// The ackers after a planned switchover: those that were, without the new primary and whom the policy does not want for it; the old
/// primary only if it takes it.
pub fn ackers_after_switchover(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    previous: &TabletAlias,
) -> Option<BTreeSet<TabletAlias>> {
    let record = situation.record();
    let mut ackers = record.ackers.clone();
    ackers.retain(|acker| acker != candidate && record.durability.allows(candidate, acker));
    ackers.extend(lingering(situation, candidate));
    let others = || may_acknowledge(situation, candidate);
    let spare = others().filter(|alias| *alias == previous).chain(others());
    fill(situation, candidate, ackers, spare)
}

/// Tablets that may acknowledge writes of `candidate` since an earlier epoch of which it was primary: nothing says that they have heard
/// of a later one. They acknowledge whatever it writes in the new epoch too, so they count among those who must be asked.
fn lingering(situation: &Situation<'_>, candidate: &TabletAlias) -> BTreeSet<TabletAlias> {
    let history = &situation.record().history;
    let oldest = history.first().map(|finished| finished.epoch);
    // What the history has forgotten may have been its epoch too.
    let forgotten = oldest.filter(|oldest| *oldest > Epoch::ZERO.next());
    let own = history.iter().rev().find(|it| it.primary == *candidate);
    let Some(latest) = own.map(|it| it.epoch).or(forgotten) else {
        return BTreeSet::new();
    };
    let has_left = |alias: &TabletAlias| {
        situation
            .last_report(alias)
            .is_some_and(|report| has_left(situation, report, candidate, latest))
    };
    situation
        .promotable()
        .map(|tablet| &tablet.alias)
        .filter(|alias| *alias != candidate && !has_left(alias))
        .cloned()
        .collect()
}

/// Whether a tablet has heard of an epoch after `latest`, the last one of `candidate`, and does not follow it any more. The promise
/// alone says nothing of a mysqld that hangs: it goes on with its old source when it wakes.
fn has_left(
    situation: &Situation<'_>,
    report: &Report,
    candidate: &TabletAlias,
    latest: Epoch,
) -> bool {
    let source = situation.state.tablets.get(candidate);
    let server = situation.last_report(candidate);
    let server = server.and_then(|report| report.server_uuid.as_ref());
    let is_elsewhere = match &report.mysqld {
        // The address that it follows may be an older one of the same server.
        MysqldState::Running => report.replication.as_ref().is_none_or(|replication| {
            replication.io == ThreadState::Off
                || (source.is_some_and(|source| source.value.mysql != replication.source)
                    && (server.is_none() || replication.source_uuid.as_ref() != server))
        }),
        MysqldState::Exited { .. } | MysqldState::Held { .. } => true,
        MysqldState::Starting | MysqldState::Unresponsive { .. } => false,
    };
    let has_stopped = report.revoked.is_some_and(|revoked| revoked > latest);
    report.promised > latest && (has_stopped || is_elsewhere)
}

/// As many more as the policy needs. Those it does not want count for nothing here, although nobody can keep them from acknowledging.
/// Whoever answers comes first: a set with as many ackers as it needs, of which none is there, would not open.
fn fill<'a>(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    mut ackers: BTreeSet<TabletAlias>,
    spare: impl Iterator<Item = &'a TabletAlias>,
) -> Option<BTreeSet<TabletAlias>> {
    let durability = situation.record().durability;
    let answers = |alias: &TabletAlias| situation.answer(alias).is_some();
    let count = |ackers: &BTreeSet<TabletAlias>, counts: &dyn Fn(&TabletAlias) -> bool| {
        let wanted = ackers.iter().filter(|it| durability.allows(candidate, it));
        wanted.filter(|it| counts(it)).count()
    };
    let needed = durability.acks() as usize;
    let (there, away): (Vec<_>, Vec<_>) = spare.partition(|alias| answers(alias));
    for alias in there {
        if count(&ackers, &answers) >= needed {
            break;
        }
        ackers.insert(alias.clone());
    }
    for alias in away {
        if count(&ackers, &|_| true) >= needed {
            break;
        }
        ackers.insert(alias.clone());
    }
    (count(&ackers, &|_| true) >= needed).then_some(ackers)
}

/// What the ackers that answer now have, or why a failover could not be finished with them.
pub fn prospect(situation: &Situation<'_>) -> Result<GtidSet, String> {
    let record = situation.record();
    let (ackers, acks) = (record.ackers.len(), record.durability.acks());
    let needed = durability::answers_needed(ackers, record.given_up, acks);
    let mut missing = Vec::new();
    let mut sets = Vec::new();
    for acker in &record.ackers {
        match situation.answer(acker) {
            Some(report)
                if !report.amnesiac && !report.has_bad_disk() && position(report).is_some() =>
            {
                sets.extend(received(situation, report).map(|received| (acker, received)));
            }
            _ => missing.push(acker),
        }
    }
    if sets.len() < needed {
        return Err(format!(
            "{} of {} ackers answer with intact data and a healthy disk, but {needed} are needed to find every acknowledged write: bring back {}{}",
            sets.len(),
            record.ackers.len(),
            Vec::from_iter(missing.iter().map(ToString::to_string)).join(" or "),
            or_give_up(situation, &missing)
        ));
    }
    let maximum = durability::maximum(sets.iter().map(|(_, set)| set)).map_err(|diverged| {
        format!(
            "the ackers have diverged ({} against {}): an operator must decide which is right",
            diverged.one, diverged.other
        )
    })?;
    let has_exactly = |alias: &TabletAlias, wanted: &GtidSet| {
        let report = situation
            .answer(alias)
            .filter(|report| !report.has_bad_disk() && cannot_apply(report).is_none());
        let position = report.and_then(position);
        position.is_some_and(|position| position.received == *wanted)
    };
    // None of them has anything of the epoch, then, and whoever has its start may begin the next one.
    let start = &record.start_gtid;
    let is_spare = |tablet: &Tablet| {
        Some(&tablet.alias) != record.primary.as_ref() && has_exactly(&tablet.alias, start)
    };
    let has_spare = || situation.promotable().any(is_spare);
    match maximum.contains(start) {
        true if maximum == *start && has_spare() => return Ok(maximum),
        true => {}
        false if start.contains(&maximum) && has_spare() => return Ok(start.clone()),
        false => {
            return Err(format!(
                "no reachable tablet has the transactions that the epoch started with ({start}): bring back the primary or another tablet that has them"
            ));
        }
    }
    let able = |(alias, _): &(&TabletAlias, GtidSet)| {
        has_exactly(alias, &maximum)
            && situation.is_promotable(alias)
            && lacking(situation, alias).is_none()
    };
    if !sets.iter().any(able) {
        return Err(format!(
            "none of the most advanced ackers can be promoted{}",
            hindrance(situation)
        ));
    }
    Ok(maximum)
}

/// What keeps an acker from being promoted that has everything, as the end of a sentence.
fn hindrance(situation: &Situation<'_>) -> String {
    let mut ackers = situation.record().ackers.iter();
    let found = ackers.find_map(|acker| {
        let error = situation.answer(acker).and_then(cannot_apply);
        let applying = error.map(|error| format!(": {acker} cannot apply its relay log: {error}"));
        let rows = || lacking(situation, acker);
        applying.or_else(|| Some(format!(": {acker} lacks the rows of {}", rows()?)))
    });
    found.unwrap_or_default()
}
