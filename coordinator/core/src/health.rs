//! The leader's view of tablet health: each tablet's latest report, and its age.
//!
//! It is kept in memory only, and dropped when leadership is lost. It provides facts and ages; `failover/evidence.rs`
//! concludes whether a primary is dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use vt_proto::{
    gtid::GtidSet,
    ids::TabletAlias,
    report::{MysqldState, QUIET_MS, Replication, Report, ThreadState, WriteCause},
    topology::Endpoint,
    wire::ServerLoad,
};

use crate::{event::Now, log::state::follow_map, timing::TICK_MS};

mod lateness;

use lateness::Lateness;
pub use lateness::{LATE_MS_MIN, PATIENCE_MS_MAX};

/// A tablet counts as responding while its report is this recent. Agents report every 200 ms: five may be missed.
pub const ANSWER_AGE_MS: u64 = 1_000;
/// An agent that has not reported for this long counts as silent. Scheduling stalls and one lost packet take less.
pub const SILENCE_MS: u64 = 1_000;
// By the time that a tablet counts as silent, the ticks must already have marked it as not responding.
const _: () = assert!(SILENCE_MS >= ANSWER_AGE_MS);
/// How long agents may take to find a new leader after the old leader's host is lost, including one retry of that host.
/// A tablet that has not reported by then counts as not responding.
pub const ARRIVAL_MS: u64 = 2_500;
/// A longer gap between two ticks means that this coordinator itself was paused, so missing reports prove nothing.
pub const OWN_STALL_MS: u64 = 300;
/// Extra time that tablets get after this coordinator was paused, as their reports may be waiting in a socket.
const WAKING_MS: u64 = 200;
/// For this long, a report with an older epoch or mysqld run counts as delayed, not as from a reinstalled host.
const LATE_REPORT_MS: u64 = 2_000;
/// A replica reconnects after 4 s of silence (`replica_net_timeout`). The last report before that may be a second old.
const RECONNECT_SILENCE_MS: u64 = 3_000;
/// The thresholds at which routers are told of a change in replica lag. Smaller changes are not worth an update.
const LAG_STEPS_MS: [u64; 8] = [100, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000];

/// One tablet's latest report, and how long each of its conditions has lasted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TabletHealth {
    pub report: Report,
    /// For a serving primary: the transactions in its report before this one.
    pub executed_before: Option<GtidSet>,
    /// When the last report came.
    pub received_ms: u64,
    /// From when the report ages: `received_ms`, or later if the tablet has announced a pause. That may be in the future.
    aging_from_ms: u64,
    /// The start of the tablet's silence: `aging_from_ms`, plus any time for which this coordinator was paused since.
    silent_since_ms: u64,
    /// When this leader received the tablet's first report.
    pub first_ms: u64,
    /// When it received the first one with the generation of this report.
    pub ordered_ms: u64,
    /// When a report last showed a new write: one that was acknowledged to this primary, or by this replica.
    pub wrote_ms: Option<u64>,
    /// Since when the tablet's mysqld has not answered, without being known to be down.
    pub not_answering_since_ms: Option<u64>,
    /// Since when the tablet's mysqld is known to be down.
    pub down_since_ms: Option<u64>,
    /// Since when the tablet has not been receiving from any replication source.
    pub deaf_since_ms: Option<u64>,
    /// Since when the tablet's mysqld has been connected to its current source.
    pub connected_since_ms: Option<u64>,
    /// Since when the tablet has received no new transaction.
    pub settled_since_ms: Option<u64>,
    /// Since when the agent's test writes to mysqld hang for another reason than missing acknowledgements.
    pub writes_hang_since_ms: Option<u64>,
    /// Since when the agent's test writes to mysqld wait for acknowledgements.
    pub commits_wait_since_ms: Option<u64>,
    /// Since when the tablet's mysqld has been running without contact to its source.
    pub source_lost_since_ms: Option<u64>,
    /// Whether mysqld has reached its current source since it started. Until then it counts as still connecting.
    has_heard_source: bool,
    /// When the tablet last reported that it had lost contact with its current source, unless a write has come since.
    source_missed_ms: Option<u64>,
    /// Since when the agent's test writes to mysqld's disk have been failing or stalling.
    pub bad_disk_since_ms: Option<u64>,
    /// The agent's stream has ended, and no report has arrived on a new one.
    pub stream_ended: bool,
}

impl TabletHealth {
    fn after(before: Option<&Self>, report: Report, now: Now) -> Self {
        let now_ms = now.monotonic_ms;
        let down = matches!(
            report.mysqld,
            MysqldState::Exited { .. } | MysqldState::Held { .. }
        );
        let answering = down || matches!(report.mysqld, MysqldState::Running);
        let since = |is: bool, known: fn(&Self) -> Option<u64>| {
            is.then(|| before.and_then(known).unwrap_or(now_ms))
        };
        let has_committed = before.is_some_and(|it| has_committed(it, &report, now));
        // A primary that has committed since its last report was alive, so whatever is wrong with it has only just begun.
        let ails = |is: bool, known| since(is, if has_committed { |_| None } else { known });
        let same_source = before.filter(|before| {
            source(&before.report) == source(&report)
                && before.report.incarnation == report.incarnation
        });
        let has_heard_source = same_source.is_some_and(|before| before.has_heard_source);
        let has_received = same_source.is_some_and(|it| has_received(&it.report, &report));
        let aging_from_ms = now_ms + report.quiet_ms.min(QUIET_MS);
        let same_order = before.filter(|it| it.report.generation == report.generation);
        let same_position = before.filter(|it| received(&it.report) == received(&report));
        let wrote_ms = (has_committed || has_received).then_some(now_ms);
        Self {
            executed_before: before.and_then(|it| executed_before(it, &report, now)),
            received_ms: now_ms,
            aging_from_ms,
            silent_since_ms: aging_from_ms,
            first_ms: before.map_or(now_ms, |before| before.first_ms),
            ordered_ms: same_order.map_or(now_ms, |it| it.ordered_ms),
            wrote_ms: wrote_ms.or(before.and_then(|it| it.wrote_ms)),
            not_answering_since_ms: ails(!answering, |before| before.not_answering_since_ms),
            down_since_ms: since(down, |before| before.down_since_ms),
            deaf_since_ms: since(!receives(&report), |before| before.deaf_since_ms),
            connected_since_ms: receives(&report).then(|| {
                let kept = same_source.filter(|before| !may_reconnect(&before.report));
                kept.and_then(|it| it.connected_since_ms).unwrap_or(now_ms)
            }),
            settled_since_ms: same_position.map_or(Some(now_ms), |it| it.settled_since_ms),
            writes_hang_since_ms: ails(writes_hang(&report), |it| it.writes_hang_since_ms),
            commits_wait_since_ms: ails(commits_wait(&report), |it| it.commits_wait_since_ms),
            source_lost_since_ms: since(has_lost_source(&report), |it| it.source_lost_since_ms),
            has_heard_source: has_heard_source || hears_source(&report),
            source_missed_ms: if has_heard_source && misses_source(&report) && !report.starved {
                Some(now_ms)
            } else {
                same_source.and_then(|it| it.source_missed_ms.filter(|_| !has_received))
            },
            bad_disk_since_ms: since(report.has_bad_disk(), |before| before.bad_disk_since_ms),
            stream_ended: false,
            report,
        }
    }
}

/// The result of recording a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// The report was ignored, because it is older than the stored one.
    Late,
    /// The report changes nothing that matters to routers.
    AsBefore,
    /// The report may change the routing.
    Changed,
}

/// The part of a tablet's health that is published to routers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Service {
    /// mysqld runs and replicates without error.
    pub replicates: bool,
    /// mysqld is known not to run.
    pub down: bool,
    pub lag_ms: Option<u64>,
    pub load: ServerLoad,
    pub has_differing_rows: bool,
}

impl Service {
    fn in_steps(&self) -> ([bool; 3], Option<usize>, ServerLoad) {
        let flags = [self.replicates, self.down, self.has_differing_rows];
        (flags, lag_step(self.lag_ms), self.load)
    }
}

/// The number of thresholds in `LAG_STEPS_MS` that a lag has reached.
pub fn lag_step(lag_ms: Option<u64>) -> Option<usize> {
    lag_ms.map(|lag| LAG_STEPS_MS.iter().filter(|step| lag >= **step).count())
}

/// The reports that this member has received since it became the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// Shared with a [`crate::Mirror`] until they change.
    tablets: BTreeMap<TabletAlias, Arc<TabletHealth>>,
    /// The start of silence for tablets that never reported: when leadership began, plus this coordinator's own pauses.
    baseline_ms: u64,
    last_tick_ms: u64,
    lateness: Lateness,
    /// How much longer than [`ARRIVAL_MS`] the tablets get for their first report.
    crowding_ms: u64,
    /// The responding tablets, ordered by the start of their silence. Ticks use it to find those that have stopped reporting.
    recent: BTreeSet<(u64, TabletAlias)>,
    /// The tablets that have reported before but do not respond now. Updated by the ticks.
    silent: BTreeSet<TabletAlias>,
}

impl Health {
    /// Drops all reports. Silence is measured from now on, so that every tablet has a full period to report.
    pub fn restart(&mut self, now: Now, crowding_ms: u64) {
        *self = Self {
            crowding_ms,
            baseline_ms: now.monotonic_ms,
            last_tick_ms: now.monotonic_ms,
            ..Self::default()
        };
    }

    /// Makes this a copy that answers all questions alike, but cannot be ticked.
    pub(crate) fn follow(&mut self, source: &Self) {
        follow_map(&mut self.tablets, &source.tablets, Arc::ptr_eq);
        self.silent.clone_from(&source.silent);
        (self.baseline_ms, self.crowding_ms) = (source.baseline_ms, source.crowding_ms);
    }

    /// Excludes a pause of this coordinator from all tablets' silence. It runs at every event, because events queued
    /// during the pause are handled before the next tick. Silence from before the pause still counts, or a coordinator
    /// that pauses now and then would never detect a failure.
    pub fn wake(&mut self, now: Now) {
        let stood_still_ms = now.monotonic_ms.saturating_sub(self.last_tick_ms);
        if stood_still_ms > OWN_STALL_MS {
            self.excuse(now, stood_still_ms);
            self.last_tick_ms = now.monotonic_ms;
        } else {
            self.note_delay(now, stood_still_ms.saturating_sub(TICK_MS));
        }
    }

    /// Notes that this coordinator has done something this much later than it should have.
    pub fn note_delay(&mut self, now: Now, late_ms: u64) {
        self.lateness.note(now, late_ms);
    }

    /// Whether a tablet has been silent for longer than this coordinator's own lateness explains.
    pub fn is_surely_silent(&self, alias: &TabletAlias, now: Now) -> bool {
        self.silent_ms(alias, now) > SILENCE_MS + self.lateness.patience_ms(now)
    }

    /// Excludes a time in which this coordinator could not read reports from all tablets' silence.
    pub fn excuse(&mut self, now: Now, deaf_ms: u64) {
        let later = |since_ms: &mut u64| {
            *since_ms = (*since_ms + deaf_ms + WAKING_MS).min(now.monotonic_ms.max(*since_ms));
        };
        later(&mut self.baseline_ms);
        let recent = std::mem::take(&mut self.recent).into_iter();
        self.recent = BTreeSet::from_iter(recent.map(|mut it| {
            later(&mut it.0);
            it
        }));
        for tablet in self.tablets.values_mut().map(Arc::make_mut) {
            later(&mut tablet.silent_since_ms);
            for since_ms in [
                &mut tablet.not_answering_since_ms,
                &mut tablet.down_since_ms,
                &mut tablet.deaf_since_ms,
                &mut tablet.connected_since_ms,
                &mut tablet.settled_since_ms,
                &mut tablet.writes_hang_since_ms,
                &mut tablet.commits_wait_since_ms,
                &mut tablet.source_lost_since_ms,
                &mut tablet.bad_disk_since_ms,
            ] {
                since_ms.iter_mut().for_each(later);
            }
        }
    }

    /// Ends the pause that a tablet has announced: its silence counts from now.
    pub fn expect_report(&mut self, alias: &TabletAlias, now: Now) {
        let now_ms = now.monotonic_ms;
        let tablet = self.tablets.get_mut(alias);
        let Some(tablet) = tablet
            .filter(|it| it.aging_from_ms > now_ms)
            .map(Arc::make_mut)
        else {
            return;
        };
        self.recent.remove(&(tablet.silent_since_ms, alias.clone()));
        self.recent.insert((now_ms, alias.clone()));
        (tablet.aging_from_ms, tablet.silent_since_ms) = (now_ms, now_ms);
    }

    /// How long after this leader's election a tablet that has not reported counts as not responding.
    pub fn arrival_ms(&self) -> u64 {
        ARRIVAL_MS + self.crowding_ms
    }

    /// Handles a regular tick. Returns the tablets that have just become silent.
    pub fn tick(&mut self, now: Now) -> Vec<TabletAlias> {
        self.wake(now);
        self.last_tick_ms = now.monotonic_ms;
        let mut fallen = Vec::new();
        let is_old = |since_ms: u64| now.monotonic_ms.saturating_sub(since_ms) > ANSWER_AGE_MS;
        while self.recent.first().is_some_and(|it| is_old(it.0))
            && let Some((_, alias)) = self.recent.pop_first()
        {
            self.silent.insert(alias.clone());
            fallen.push(alias);
        }
        fallen
    }

    /// Records a report, unless it is older than the stored one.
    pub fn report(&mut self, now: Now, report: Report) -> Heard {
        let alias = report.tablet.alias.clone();
        let before = self.get(&alias);
        if let Some(before) = before
            && is_late(before, &report, now)
        {
            return Heard::Late;
        }
        let tablet = TabletHealth::after(before, report, now);
        self.store(alias, tablet)
    }

    fn store(&mut self, alias: TabletAlias, tablet: TabletHealth) -> Heard {
        let before = self.tablets.get(&alias);
        let old = before.map(|before| service(&before.report));
        let changes_abilities =
            before.is_some_and(|it| it.report.atomic_commits != tablet.report.atomic_commits);
        let new = service(&tablet.report);
        let spoke = !self.silent.remove(&alias);
        let mut key = (before.map_or(0, |it| it.silent_since_ms), alias.clone());
        self.recent.remove(&key);
        key.0 = tablet.silent_since_ms;
        self.recent.insert(key);
        self.tablets.insert(alias, Arc::new(tablet));
        match old {
            Some(old) if spoke && old.in_steps() == new.in_steps() && !changes_abilities => {
                Heard::AsBefore
            }
            _ => Heard::Changed,
        }
    }

    /// Notes that an agent's stream has ended. That proves no failure; it only lets another host take the alias.
    pub fn stream_ended(&mut self, alias: &TabletAlias, now: Now) {
        self.expect_report(alias, now);
        if let Some(tablet) = self.tablets.get_mut(alias) {
            Arc::make_mut(tablet).stream_ended = true;
        }
    }

    /// The tablet's health from its latest report, however old.
    pub fn get(&self, alias: &TabletAlias) -> Option<&TabletHealth> {
        self.tablets.get(alias).map(Arc::as_ref)
    }

    /// How many tablets have reported to this leader.
    pub fn count(&self) -> usize {
        self.tablets.len()
    }

    /// All tablets that have reported to this leader, ordered by alias.
    pub fn tablets(&self) -> impl Iterator<Item = (&TabletAlias, &TabletHealth)> {
        self.tablets.iter().map(|(alias, it)| (alias, &**it))
    }

    /// How old the last report is, not counting a pause that it has announced: a change would have been reported.
    pub fn age_ms(&self, alias: &TabletAlias, now: Now) -> Option<u64> {
        let tablet = self.tablets.get(alias)?;
        Some(now.monotonic_ms.saturating_sub(tablet.aging_from_ms))
    }

    /// How long a tablet has been silent while this coordinator was able to hear it.
    pub fn silent_ms(&self, alias: &TabletAlias, now: Now) -> u64 {
        let tablet = self.tablets.get(alias);
        let since_ms = tablet.map_or(self.baseline_ms, |tablet| tablet.silent_since_ms);
        now.monotonic_ms.saturating_sub(since_ms)
    }

    /// Whether a tablet has not reported to this new leader yet, but still has time to do so.
    pub fn is_yet_to_come(&self, alias: &TabletAlias, now: Now) -> bool {
        !self.tablets.contains_key(alias) && self.silent_ms(alias, now) <= self.arrival_ms()
    }

    /// The tablet's latest report, if it is at most [`ANSWER_AGE_MS`] old.
    pub fn answer(&self, alias: &TabletAlias, now: Now) -> Option<&Report> {
        let tablet = self.tablets.get(alias)?;
        (self.age_ms(alias, now)? <= ANSWER_AGE_MS).then_some(&tablet.report)
    }

    /// How long ago a tablet last said that it had lost its source.
    pub fn missed_source_ms(&self, alias: &TabletAlias, now: Now) -> Option<u64> {
        let missed_ms = self.tablets.get(alias)?.source_missed_ms?;
        Some(now.monotonic_ms.saturating_sub(missed_ms))
    }

    /// Whether a tablet has reported to this leader, and was not silent at the last tick.
    pub fn is_heard(&self, alias: &TabletAlias) -> bool {
        self.tablets.contains_key(alias) && !self.silent.contains(alias)
    }

    /// A tablet's health for routers. None if it was silent at the last tick. It does not depend on the report's age,
    /// so it changes only when [`Health::tick`] or [`Health::report`] says so.
    pub fn service(&self, alias: &TabletAlias) -> Option<Service> {
        let tablet = self.tablets.get(alias)?;
        (!self.silent.contains(alias)).then(|| service(&tablet.report))
    }
}

/// Whether an open primary has finished a write since its last report. Its probe shows that even while mysqld answers no query.
fn has_committed(before: &TabletHealth, report: &Report, now: Now) -> bool {
    let passed_ms = now.monotonic_ms.saturating_sub(before.received_ms);
    let Some(probe) = &report.write_probe else {
        return false;
    };
    let positions = before.report.gtid.as_ref().zip(report.gtid.as_ref());
    let began_ms = probe.failure.as_ref().map(|it| it.since_ms);
    began_ms
        .or(probe.success_age_ms)
        .is_some_and(|ms| ms < passed_ms)
        || positions.is_some_and(|(old, new)| old.executed != new.executed)
}

/// Whether a replica has acknowledged a write of its source between these reports.
fn has_received(before: &Report, report: &Report) -> bool {
    let positions = received(before).zip(received(report));
    hears_source(report) && positions.is_some_and(|(old, new)| old != new)
}

fn executed_before(before: &TabletHealth, report: &Report, now: Now) -> Option<GtidSet> {
    let is_recent = now.monotonic_ms.saturating_sub(before.aging_from_ms) <= ANSWER_AGE_MS;
    let serves = report.serving.is_some() && before.report.serving == report.serving;
    let gtid = before
        .report
        .gtid
        .as_ref()
        .filter(|_| is_recent && serves)?;
    Some(gtid.executed.clone())
}

/// Whether a report is a delayed one: it names an older epoch or an older run of mysqld than the stored report.
fn is_late(before: &TabletHealth, report: &Report, now: Now) -> bool {
    let older =
        report.promised < before.report.promised || report.incarnation < before.report.incarnation;
    older && now.monotonic_ms.saturating_sub(before.received_ms) <= LATE_REPORT_MS
}

/// Whether the tablet's mysqld is running with a connected replication IO thread.
pub fn receives(report: &Report) -> bool {
    let replication = report.replication.as_ref();
    report.mysqld == MysqldState::Running && replication.is_some_and(|r| r.io == ThreadState::On)
}

/// Whether the IO thread has heard nothing for so long that it may connect again, too quickly for its agent to see.
fn may_reconnect(report: &Report) -> bool {
    let replication = report.replication.as_ref();
    replication.and_then(|it| it.heartbeat_age_ms) > Some(RECONNECT_SILENCE_MS)
}

/// Whether test writes hang locally. A refused write does not count, nor a logged one that waits for ackers.
fn writes_hang(report: &Report) -> bool {
    let causes = [WriteCause::Unknown, WriteCause::DiskSpace];
    write_cause(report).is_some_and(|cause| causes.contains(&cause))
}

fn commits_wait(report: &Report) -> bool {
    write_cause(report) == Some(WriteCause::Acknowledgements)
}

fn write_cause(report: &Report) -> Option<WriteCause> {
    let failure = report.write_probe.as_ref()?.failure.as_ref()?;
    Some(failure.cause)
}

fn has_lost_source(report: &Report) -> bool {
    report.mysqld == MysqldState::Running && !hears_source(report)
}

fn hears_source(report: &Report) -> bool {
    let replication = report.replication.as_ref();
    replication.is_some_and(Replication::hears_source)
}

/// Whether the tablet has lost contact with its source although its IO thread was not stopped.
fn misses_source(report: &Report) -> bool {
    let replication = report.replication.as_ref();
    has_lost_source(report) && replication.is_some_and(|r| r.io != ThreadState::Off)
}

fn received(report: &Report) -> Option<&GtidSet> {
    report.gtid.as_ref().map(|gtid| &gtid.received)
}

fn source(report: &Report) -> Option<&Endpoint> {
    Some(&report.replication.as_ref()?.source)
}

fn service(report: &Report) -> Service {
    let running = report.mysqld == MysqldState::Running;
    let replication = report.replication.as_ref();
    Service {
        has_differing_rows: !report.differing_tables.is_empty(),
        // A replica with a bad disk will soon serve stale data.
        replicates: running
            && !report.has_bad_disk()
            && replication.is_some_and(|r| {
                r.io == ThreadState::On && r.sql == ThreadState::On && r.error.is_none()
            }),
        down: matches!(
            report.mysqld,
            MysqldState::Starting | MysqldState::Exited { .. } | MysqldState::Held { .. }
        ),
        lag_ms: replication.and_then(|r| r.lag_ms),
        load: report.load,
    }
}
