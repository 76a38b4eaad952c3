//! A supervisor without a mysqld. It does at once what it is told, and its replication has no lag.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use vt_agent::uplink::{desired::Arrival, report::Outgoing};
use vt_proto::{
    desired::{Desired, Goal},
    epoch::Incarnation,
    gtid::{GtidSet, GtidSource},
    report::{GtidPosition, HEARTBEAT_AGE_MS, MysqldState, Replication, Report, ThreadState},
    topology::{Endpoint, Tablet, TabletKind},
};

/// Each replica set has a tablet in each cell.
pub const CELLS: usize = 3;
/// How often a replica of a dead primary looks at its heartbeats, as a real supervisor does.
const OBSERVE_PERIOD: Duration = Duration::from_millis(100);

/// The number of what has died, and when.
#[derive(Clone, Copy, Default)]
pub struct Deaths {
    pub tablet: Option<(usize, Instant)>,
    pub cell: Option<(usize, Instant)>,
}

/// What the tablets of this process share.
#[derive(Default)]
pub struct Fleet {
    pub deaths: watch::Sender<Deaths>,
    /// How many accept writes.
    pub primaries: AtomicU64,
    /// How often a running primary was fenced.
    pub deposed_alive: AtomicU64,
    /// When a primary last became read-only for a switchover.
    pub demoted_unix_us: AtomicU64,
}

pub struct SimulatedTablet {
    fleet: Arc<Fleet>,
    report: Report,
    source: Option<usize>,
}

fn server(number: usize) -> GtidSource {
    GtidSource::from_bytes((number as u128 + 1).to_be_bytes(), "")
        .expect("a source without a tag is valid")
}

impl SimulatedTablet {
    pub fn new(number: usize, fleet: Arc<Fleet>) -> Self {
        let endpoint = |port| Endpoint {
            host: format!("db{number}.example.net"),
            port,
        };
        let tablet = Tablet {
            alias: format!("zone{}-{}", number % CELLS + 1, number + 1)
                .parse()
                .expect("an alias"),
            kind: TabletKind::Replica,
            replica_set: format!("rs-{}", number / CELLS).parse().expect("a name"),
            mysql: endpoint(3306),
            router: Some(endpoint(3307)),
        };
        // Six servers have written, which gives it the length of one that is a few years old.
        let (mut executed, first) = (GtidSet::new(), number - number % CELLS);
        (first..first + 2 * CELLS).for_each(|it| executed.add(server(it), 1, 40_000_000));
        let received = executed.clone();
        let report = Report {
            mysqld: MysqldState::Running,
            incarnation: Incarnation(1),
            server_uuid: Some(server(number).uuid().to_string()),
            gtid: Some(GtidPosition { executed, received }),
            disk_free_bytes: Some(500 << 30),
            super_read_only: Some(true),
            ..Report::starting(tablet)
        };
        Self {
            fleet,
            report,
            source: None,
        }
    }

    pub fn alias(&self) -> String {
        self.report.tablet.alias.to_string()
    }

    pub async fn supervise(
        mut self,
        mut arrivals: watch::Receiver<Option<Arrival>>,
        reports: watch::Sender<Option<Arc<Outgoing>>>,
    ) {
        let (mut deaths, mut is_changed) = (self.fleet.deaths.subscribe(), true);
        loop {
            let Deaths { tablet, cell } = *deaths.borrow_and_update();
            let died = self.source.and_then(|source| {
                let of_cell = cell.filter(|it| it.0 == source % CELLS);
                tablet.filter(|it| it.0 == source).or(of_cell)
            });
            let age_ms = died.map(|it| it.1.elapsed().as_millis() as u64);
            if let Some(replication) = &mut self.report.replication {
                replication.heartbeat_age_ms = age_ms.or(Some(120));
            }
            if std::mem::take(&mut is_changed) || died.is_some() {
                reports.send_replace(Some(Arc::new(Outgoing {
                    report: self.report.clone(),
                    hot: false,
                })));
            }
            tokio::select! {
                Ok(()) = arrivals.changed() => if let Some(arrival) = &*arrivals.borrow_and_update() {
                    is_changed = self.obey(&arrival.desired);
                },
                Ok(()) = deaths.changed() => {}
                () = sleep(OBSERVE_PERIOD), if age_ms.is_some_and(|it| it <= HEARTBEAT_AGE_MS) => {}
            }
        }
    }

    /// Returns whether the desired state is new.
    fn obey(&mut self, desired: &Desired) -> bool {
        let (fleet, report, generation) = (&self.fleet, &mut self.report, Some(desired.generation));
        if desired.generation <= report.generation {
            return false;
        }
        (report.promised, report.generation) = (desired.epoch, desired.generation);
        let was_primary = report.serving.take().is_some();
        (report.revoked, report.fenced) = (None, None);
        match &desired.goal {
            Goal::Standby => {}
            Goal::Primary { .. } => {
                (report.serving, report.replication, self.source) =
                    (Some(desired.epoch), None, None);
                (report.confirmed, report.locked_out) = (generation, generation);
            }
            Goal::Demote { .. } => {
                report.demoted = generation;
                let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                fleet
                    .demoted_unix_us
                    .store(now.as_micros() as u64, Ordering::Relaxed);
            }
            Goal::Revoke => {
                (report.revoked, report.silent) = (Some(desired.epoch), generation);
                report
                    .replication
                    .iter_mut()
                    .for_each(|it| it.io = ThreadState::Off);
            }
            Goal::Fence | Goal::Reveal { .. } => {
                report.fenced = Some(desired.epoch);
                fleet
                    .deposed_alive
                    .fetch_add(was_primary.into(), Ordering::Relaxed);
            }
            Goal::Replica {
                source,
                source_alias,
                acker,
                ..
            } => {
                self.source = Some(source_alias.uid() as usize - 1);
                (report.semi_sync_replica, report.prepared) = (Some(*acker), generation);
                report.replication = Some(replicating(source));
            }
        }
        let is_primary = report.serving.is_some();
        (report.super_read_only, report.semi_sync_source) = (Some(!is_primary), Some(is_primary));
        fleet
            .primaries
            .fetch_add(is_primary.into(), Ordering::Relaxed);
        fleet
            .primaries
            .fetch_sub(was_primary.into(), Ordering::Relaxed);
        true
    }
}

impl Drop for SimulatedTablet {
    fn drop(&mut self) {
        self.fleet
            .primaries
            .fetch_sub(self.report.serving.is_some().into(), Ordering::Relaxed);
    }
}

fn replicating(source: &Endpoint) -> Replication {
    Replication {
        source: source.clone(),
        io: ThreadState::On,
        sql: ThreadState::On,
        heartbeat_age_ms: None,
        lag_ms: Some(0),
        error: None,
        source_uuid: None,
        stuck: false,
        applier_error: None,
    }
}
