//! Decides when a tablet's next report is due: five times a second, at once for an urgent change, and only every few
//! seconds if the leader allows that and the tablet sees nothing wrong. It never reads a clock.

use std::time::Duration;

use tokio::time::Instant;
use vt_proto::{
    report::{QUIET_MS, Replication, Report},
    wire::ReportPace,
};

/// The usual interval between reports. The coordinator marks an agent as silent after several are missing.
const REPORT_PERIOD: Duration = Duration::from_millis(200);
/// The same in a large cluster, where the loss of a cell has thousands of tablets watched at once.
const CROWDED_PERIOD: Duration = Duration::from_millis(500);
/// The shortest interval between two urgent reports.
const URGENT_SPACING: Duration = Duration::from_millis(5);
/// A smaller change of the lag does not end a quiet tablet's pause.
const LAG_CHANGE_MS: u64 = 500;

pub(super) struct Pace {
    last: Option<Report>,
    sent_at: Option<Instant>,
    /// The time from the last report to the next.
    pause: Duration,
    wanted: ReportPace,
    /// When the first report was sent.
    began: Option<Instant>,
    is_answered: bool,
}

impl Pace {
    pub(super) fn new(wanted: ReportPace) -> Self {
        Self {
            last: None,
            sent_at: None,
            pause: REPORT_PERIOD,
            wanted,
            began: None,
            is_answered: false,
        }
    }

    pub(super) fn follow(&mut self, wanted: ReportPace) {
        (self.wanted, self.is_answered) = (wanted, true);
        if wanted != ReportPace::Quiet && self.is_quiet() {
            self.hurry();
        }
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.pause > CROWDED_PERIOD
    }

    pub(super) fn hurry(&mut self) {
        self.pause = URGENT_SPACING;
    }

    /// Notes that the report is sent now, and adds the pause that it announces.
    pub(super) fn send(&mut self, report: Option<&mut Report>, now: Instant) {
        self.last = report.map(|report| {
            let is_quiet = self.wanted == ReportPace::Quiet && report.is_calm();
            report.quiet_ms = if is_quiet { QUIET_MS } else { 0 };
            report.clone()
        });
        let quiet_ms = self.last.as_ref().map_or(0, |it| it.quiet_ms);
        self.pause = match self.wanted {
            ReportPace::Quiet | ReportPace::Watched if quiet_ms == 0 => CROWDED_PERIOD,
            _ => REPORT_PERIOD + Duration::from_millis(quiet_ms),
        };
        // A leader that keeps this tablet waiting is overloaded, and more reports would make that worse.
        let waited = now - *self.began.get_or_insert(now);
        if !self.is_answered && self.last.as_ref().is_some_and(Report::is_calm) {
            self.pause = self.pause.max(waited.min(Duration::from_millis(QUIET_MS)));
        }
        self.sent_at = Some(now);
    }

    /// None: at once.
    pub(super) fn due(&self) -> Option<Instant> {
        self.sent_at.map(|at| at + self.pause)
    }

    /// Brings the next report forward if this one has news. While `is_hot`, a new position is news too.
    pub(super) fn consider(&mut self, report: &Report, is_hot: bool) {
        let Some(last) = &self.last else {
            return self.hurry();
        };
        if differs(last, report, is_hot && !self.is_quiet()) {
            self.hurry();
        } else if self.is_quiet() && ends_quiet(last, report) {
            self.pause = REPORT_PERIOD;
        }
    }
}

/// Whether the report has news that is not urgent, but should not wait for seconds.
fn ends_quiet(last: &Report, report: &Report) -> bool {
    let lag_ms = |it: &Report| {
        it.replication
            .as_ref()
            .and_then(|it| it.lag_ms)
            .unwrap_or(0)
    };
    let (before, now) = (lag_ms(last), lag_ms(report));
    !report.is_calm()
        || before.abs_diff(now) > LAG_CHANGE_MS.max(before.min(now) / 2)
        || (last.load, last.atomic_commits) != (report.load, report.atomic_commits)
        || last.differing_tables != report.differing_tables
        || last.lock_queue.is_some() != report.lock_queue.is_some()
}

/// Whether two reports differ in something urgent. Ages and free space do not count, but losing contact with the source
/// does, because a failover may be waiting for it. Positions count only with `with_positions`.
fn differs(one: &Report, other: &Report, with_positions: bool) -> bool {
    let hears = |report: &Report| report.replication.as_ref().map(Replication::hears_source);
    let essence = |report: &Report| {
        let mut report = report.clone();
        report.disk_free_bytes = None;
        report.lock_queue = None;
        (report.tasks, report.workflows, report.quiet_ms) = (None, None, 0);
        (report.load, report.differing_tables) = Default::default();
        if let Some(replication) = &mut report.replication {
            replication.heartbeat_age_ms = None;
            replication.lag_ms = None;
        }
        if let Some(probe) = &mut report.write_probe {
            probe.success_age_ms = None;
            if let Some(failure) = &mut probe.failure {
                failure.since_ms = 0;
            }
        }
        if let Some(probe) = &mut report.disk_probe {
            probe.success_age_ms = None;
        }
        if let vt_proto::report::MysqldState::Unresponsive { since_ms } = &mut report.mysqld {
            *since_ms = 0;
        }
        if !with_positions {
            report.gtid = None;
        }
        report
    };
    hears(one) != hears(other) || essence(one) != essence(other)
}

#[cfg(test)]
mod tests {
    use vt_proto::{
        report::{HEARTBEAT_AGE_MS, MysqldState, ThreadState},
        topology::Endpoint,
    };

    use super::*;
    use crate::uplink::report::tests::a_report;

    fn heard(age_ms: u64, lag_ms: u64, io: ThreadState) -> Report {
        let source = Endpoint {
            host: "h".to_owned(),
            port: 2,
        };
        let replication = Replication {
            source,
            io,
            sql: ThreadState::On,
            heartbeat_age_ms: Some(age_ms),
            lag_ms: Some(lag_ms),
            error: None,
            source_uuid: None,
            stuck: false,
            applier_error: None,
        };
        Report {
            mysqld: MysqldState::Running,
            replication: Some(replication),
            ..a_report()
        }
    }

    /// In milliseconds, after a healthy report and then this one.
    fn pause_after(wanted: ReportPace, next: &Report) -> u128 {
        let mut pace = Pace::new(wanted);
        pace.send(Some(&mut heard(10, 0, ThreadState::On)), Instant::now());
        pace.consider(next, true);
        pace.pause.as_millis()
    }

    #[test]
    fn losing_the_source_is_reported_at_once_and_missed_heartbeats_or_new_lag_end_a_quiet_pause() {
        for (age_ms, lag_ms, io, usual, quiet) in [
            (300, 400, ThreadState::On, 200, 4_700),
            (300, 900, ThreadState::On, 200, 200),
            (HEARTBEAT_AGE_MS, 0, ThreadState::On, 200, 200),
            (HEARTBEAT_AGE_MS + 1, 0, ThreadState::On, 5, 5),
            (10, 0, ThreadState::Connecting, 5, 5),
        ] {
            let next = heard(age_ms, lag_ms, io);
            let found =
                [ReportPace::Unspecified, ReportPace::Quiet].map(|it| pause_after(it, &next));
            assert_eq!(found, [usual, quiet], "{age_ms} {lag_ms} {io:?}");
        }
        let lost = |times: u64| heard(times * HEARTBEAT_AGE_MS, 0, ThreadState::On);
        assert!(!differs(&lost(2), &lost(5), true));
    }

    #[test]
    fn reports_get_rarer_until_the_leader_answers() {
        let (mut pace, began) = (Pace::new(ReportPace::Unspecified), Instant::now());
        let pauses = [0, 200, 800, 9_000].map(|ms| {
            let now = began + Duration::from_millis(ms);
            pace.send(Some(&mut heard(10, 0, ThreadState::On)), now);
            pace.pause.as_millis()
        });
        assert_eq!(pauses, [200, 200, 800, 4_500]);
        pace.follow(ReportPace::Unspecified);
        assert_eq!(pace.pause, URGENT_SPACING);
    }

    #[test]
    fn a_quiet_tablet_reports_at_once_when_the_leader_watches_it() {
        let (mut pace, mut report) = (Pace::new(ReportPace::Quiet), heard(10, 0, ThreadState::On));
        pace.send(Some(&mut report), Instant::now());
        assert_eq!(report.quiet_ms, QUIET_MS);
        pace.follow(ReportPace::Watched);
        assert_eq!(pace.pause, URGENT_SPACING);
        pace.send(Some(&mut report), Instant::now());
        assert_eq!((report.quiet_ms, pace.pause), (0, CROWDED_PERIOD));
    }
}
