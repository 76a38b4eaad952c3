//! Chooses the next primary and its ackers. It does not decide whether a change of primary is needed.

use std::collections::BTreeSet;

use vt_proto::{
    epoch::Epoch,
    gtid::GtidSet,
    ids::TabletAlias,
    report::{GtidPosition, MysqldState, Report, ThreadState},
    topology::{Phase, Tablet},
};

use super::{Situation, departure::departure, engines::lacking, forced, placement, restored};
use crate::failover::durability;

/// A tablet that has not reported for longer than this may be gone for good.
const GONE_MS: u64 = 3_000;

/// Advice for the operator when a failover waits for a tablet that may never answer. The tablets of a lost region must
/// not be deleted, because they save their last writes when they return.
pub fn advice_on_loss(situation: &Situation<'_>) -> String {
    match forced::surviving_region(situation) {
        Some(region) => format!(
            "; if the home region is lost, `vtctl region failover --to {region}` shows what a forced move would lose"
        ),
        None => "; if a tablet is permanently lost and its host is off or wiped, run `vtctl tablet delete ALIAS --accept-loss`"
            .to_owned(),
    }
}

/// Returns [`advice_on_loss`] if an awaited tablet may be gone, not just slow or new.
pub fn or_give_up(situation: &Situation<'_>, awaited: &[&TabletAlias]) -> String {
    let has_lost_data = |report: &Report| {
        let is_held = matches!(report.mysqld, MysqldState::Held { .. });
        is_held || (report.amnesiac && !situation.is_opening_first())
    };
    let may_be_gone = |alias: &&TabletAlias| {
        situation.health.silent_ms(alias, situation.now) > GONE_MS
            || situation.last_report(alias).is_some_and(has_lost_data)
    };
    if awaited.iter().any(may_be_gone) {
        advice_on_loss(situation)
    } else {
        String::new()
    }
}

/// Whether the tablet has stopped its replication IO thread for the replica set's current epoch or a later one.
///
/// An old report is enough: the agent records the epoch on disk, and never restarts the thread for a lower one.
pub fn is_revoked(situation: &Situation<'_>, report: &Report) -> bool {
    let epoch = situation.record().epoch;
    report.promised >= epoch && report.revoked.is_some_and(|revoked| revoked >= epoch)
}

/// A backlog of this many transactions is long: applying it takes about as long as detecting another failure.
const BACKLOG_LONG: u64 = 10_000;
/// How long a failover prefers other tablets to the deposed primary. It is limited because they may never catch up.
pub const OTHERS_FIRST_MS: u64 = 2_000;

/// A tablet that has received all required transactions, and the facts by which it is ranked for promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub alias: TabletAlias,
    /// The number of transactions that the tablet has received but not applied.
    pub backlog: u64,
    /// The tablet's cell has just been excluded, and it is still an acker or was the primary.
    excluded: bool,
    /// A check has found wrong rows on the tablet. Promotion would spread them, so it is the last choice.
    differs: bool,
    /// The tablet's host is drained for maintenance, so others are preferred, however large their backlog.
    drained: bool,
    /// Another tablet runs an older MySQL version, and may fail to replicate from this one.
    newer: bool,
    /// The tablet is the primary that was just deposed. Whatever cut it off from its ackers or coordinators may recur,
    /// so it is chosen only if all others have a long backlog.
    deposed: bool,
    in_preferred_cell: bool,
    preference: (bool, bool, bool),
    /// Too few tablets are running that the durability policy allows to acknowledge this one's writes.
    lonely: bool,
}

/// The tablets that have exactly the transactions in `maximum` and could become primary, best first.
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
                || !placement::may_promote(situation, previous, &tablet.alias)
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
                excluded: placement::is_in_excluded_cell(situation.state, &tablet.alias),
                in_preferred_cell: placement::is_in_preferred_cell(situation, &tablet.alias),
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
                it.excluded,
                it.lonely,
                it.differs,
                it.drained,
                has_long_to_apply,
                it.newer,
                it.deposed,
            );
            (duty, !it.in_preferred_cell, it.backlog, it.preference)
        };
        rank(a).cmp(&rank(b)).then_with(|| a.alias.cmp(&b.alias))
    });
    found
}

/// The tablets that run an older MySQL than `candidate`, and so may fail to replicate from it. The current primary is
/// left out, because it is the last to be upgraded and is about to be.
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

/// Whether this tablet was the primary until a moment ago, so that others are preferred.
fn is_deposed(situation: &Situation<'_>, previous: &TabletAlias, alias: &TabletAlias) -> bool {
    alias == previous && situation.phase_age_ms() < OTHERS_FIRST_MS
}

/// A tablet to wait for if `best` was just deposed or has wrong rows: one that has yet to report in this epoch.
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

/// Whether too few tablets that may acknowledge the candidate's writes are running with data, so it could not open yet.
pub fn is_lonely(situation: &Situation<'_>, candidate: &TabletAlias) -> bool {
    let durability = situation.record().durability;
    let runs = |report: &Report| position(report).is_some() && !report.awaits_copy;
    let running = may_acknowledge(situation, candidate)
        .filter(|alias| situation.answer(alias).is_some_and(runs));
    running.count() < durability.acks() as usize
}

/// The GTID sets in a report, if the tablet's mysqld is running.
pub fn position(report: &Report) -> Option<&GtidPosition> {
    if report.mysqld != MysqldState::Running {
        return None;
    }
    report.gtid.as_ref()
}

/// The error that has stopped the applier while it has a backlog. Such a tablet may never apply all that it received.
pub fn cannot_apply(report: &Report) -> Option<&str> {
    let replication = report.replication.as_ref()?;
    let gtid = report.gtid.as_ref()?;
    let has_backlog = !gtid.executed.contains(&gtid.received);
    replication.applier_error.as_deref().filter(|_| has_backlog)
}

/// The GTIDs that a stopped tablet has received, without its errant transactions and without those of older epochs that
/// were discarded.
///
/// A tablet that received anything in the last open epoch still has that epoch's primary as its source: no source
/// changes before the next epoch is established. If it has no source UUID, because that primary changed its address or
/// the tablet was cloned since, the UUID that the primary itself reported is used.
pub fn received(situation: &Situation<'_>, report: &Report) -> Option<GtidSet> {
    let gtid = report.gtid.as_ref()?;
    let replication = report.replication.as_ref();
    let reached = replication.and_then(|replication| replication.source_uuid.as_deref());
    let reached = reached.or_else(|| writer(situation));
    let own = errant(situation, report);
    let beyond = beyond(situation, gtid, reached);
    Some(gtid.received.subtract(&own).subtract(&beyond))
}

/// The server UUID of the current or revoked primary: from the record, or else from that primary's last report.
fn writer<'a>(situation: &Situation<'a>) -> Option<&'a str> {
    let record = situation.record();
    let writer = match &record.phase {
        Phase::Revoking { previous, .. } => Some(previous),
        _ => record.primary.as_ref(),
    };
    let said = || situation.last_report(writer?)?.server_uuid.as_deref();
    record.writer.as_deref().or_else(said)
}

/// The server UUID of a new primary. It is stored in the record, because after a crash no other server may know it.
pub fn writer_to_be(situation: &Situation<'_>, primary: &TabletAlias) -> Option<String> {
    situation.last_report(primary)?.server_uuid.clone()
}

/// An acker's errant transactions: those with its own UUID, except any from before this epoch, when it was primary.
pub fn errant(situation: &Situation<'_>, report: &Report) -> GtidSet {
    match (&report.gtid, &report.server_uuid) {
        (Some(gtid), Some(own)) => {
            let start = &situation.record().start_gtid;
            gtid.executed.of_server(own).subtract(start)
        }
        _ => GtidSet::new(),
    }
}

/// The discarded transactions of older epochs that a replica of `primary` has. Empty if its source is not known.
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

/// The received GTIDs that are neither in the start set of the last writable primary nor written by it. `reached` is
/// that primary's server UUID.
fn beyond(situation: &Situation<'_>, gtid: &GtidPosition, reached: Option<&str>) -> GtidSet {
    let record = situation.record();
    // Data from before the replica set's first epoch is in no epoch's start set, so nothing counts as discarded.
    if record.history.is_empty() {
        return GtidSet::new();
    }
    let beyond = gtid.received.subtract(&record.start_gtid);
    match reached {
        Some(writer) => beyond.subtract(&gtid.received.of_server(writer)),
        None => beyond,
    }
}

/// Whether a former primary is fenced in the record's epoch and its mysqld is running, so that its data can be read.
pub fn is_fenced_alive(situation: &Situation<'_>, report: &Report) -> bool {
    let epoch = situation.record().epoch;
    report.promised >= epoch
        && report.fenced.is_some_and(|fenced| fenced >= epoch)
        && report.mysqld == MysqldState::Running
}

/// Chooses the ackers for `candidate` after a failover: the old ackers that have stopped replicating, then as many
/// others as the durability policy needs, the likeliest to be available first. None if there are too few tablets.
pub fn ackers_after_failover(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    previous: &TabletAlias,
    maximum: &GtidSet,
) -> Option<BTreeSet<TabletAlias>> {
    let record = situation.record();
    // After a topology restore all tablets count as old ackers, so only the usual number of them is kept.
    let most = if restored::is_restored(record, previous) {
        durability::ackers_wanted(record.durability.acks())
    } else {
        usize::MAX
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
        // The candidate may be the old primary, whose ackers keep acknowledging until they learn of the new epoch.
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

/// The tablets that the policies allow to acknowledge the writes of `candidate`.
fn may_acknowledge<'a>(
    situation: &Situation<'a>,
    candidate: &TabletAlias,
) -> impl Iterator<Item = &'a TabletAlias> {
    situation
        .promotable()
        .map(|tablet| &tablet.alias)
        .filter(move |alias| *alias != candidate && placement::allows(situation, candidate, alias))
}

/// The ackers after a switchover: the current ones, without the new primary and those that the policy excludes for it.
/// The old primary is added only if more are needed.
pub fn ackers_after_switchover(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    previous: &TabletAlias,
) -> Option<BTreeSet<TabletAlias>> {
    let record = situation.record();
    let mut ackers = record.ackers.clone();
    ackers.retain(|acker| acker != candidate && placement::allows(situation, candidate, acker));
    ackers.extend(lingering(situation, candidate));
    let others = || may_acknowledge(situation, candidate);
    let spare = others().filter(|alias| *alias == previous).chain(others());
    fill(situation, candidate, ackers, spare)
}

/// Tablets that may still replicate from `candidate` since an earlier epoch in which it was primary. They would
/// acknowledge its writes in the new epoch too, so they must count as ackers.
fn lingering(situation: &Situation<'_>, candidate: &TabletAlias) -> BTreeSet<TabletAlias> {
    let history = &situation.record().history;
    let oldest = history.first().map(|finished| finished.epoch);
    // The candidate may also have been primary in an epoch that was dropped from the history.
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

/// Whether a tablet knows an epoch after `latest`, the candidate's last as primary, and no longer replicates from it.
/// Knowing the epoch is not enough: a hung mysqld continues with its old source when it resumes.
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
        // The UUID is compared too, because the source address may be an older one of the same server.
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

/// Adds ackers from `spare` until the policy has enough. Those that it excludes do not count, although they may still
/// acknowledge. Responding tablets come first, because a primary whose ackers are all down could not open.
fn fill<'a>(
    situation: &Situation<'_>,
    candidate: &TabletAlias,
    mut ackers: BTreeSet<TabletAlias>,
    spare: impl Iterator<Item = &'a TabletAlias>,
) -> Option<BTreeSet<TabletAlias>> {
    let durability = situation.record().durability;
    let answers = |alias: &TabletAlias| situation.answer(alias).is_some();
    let count = |ackers: &BTreeSet<TabletAlias>, counts: &dyn Fn(&TabletAlias) -> bool| {
        let wanted = ackers
            .iter()
            .filter(|it| placement::allows(situation, candidate, it));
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

/// The transactions that the responding ackers have, or why a failover could not be finished with them.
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
    // A tablet with exactly the GTIDs that this epoch began with may be promoted if no acker has newer ones.
    let start = &record.start_gtid;
    let is_spare = |tablet: &Tablet| {
        let alias = &tablet.alias;
        let may_replace = |it| alias != it && placement::may_promote(situation, it, alias);
        record.primary.as_ref().is_none_or(may_replace) && has_exactly(alias, start)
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

/// Why an acker that has all transactions cannot be promoted, worded as the end of a sentence.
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
