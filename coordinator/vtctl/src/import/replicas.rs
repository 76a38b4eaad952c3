//! Watches a keyspace's replicas during an import: finds those that lag, and waits until all have the rows.

use std::time::{Duration, Instant};

use vt_proto::gtid::GtidSet;

use crate::{
    client::Client,
    dump::{Severity, Survey},
    fetch::fetch_set,
    progress::Progress,
    views::tablet::Tablet,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time allowed between an agent's check of its mysqld and the arrival of its report.
const REPORT_DELAY: Duration = Duration::from_secs(1);

pub struct Replicas<'a> {
    pub client: &'a mut Client,
    pub sets: Vec<String>,
    pub lag_max: Duration,
    /// How long to wait for a replica that makes no progress.
    pub patience: Duration,
}

fn executed(tablet: &Tablet) -> Option<GtidSet> {
    tablet.report.as_ref()?.gtid_executed.as_ref()?.parse().ok()
}

/// The replication lag of a tablet that is connected and has both replication threads running.
fn lag(tablet: &Tablet) -> Option<Duration> {
    let replication = tablet.report.as_ref()?.replication.as_ref()?;
    let is_applying = tablet.connected && replication.io == "on" && replication.sql == "on";
    replication
        .lag_ms
        .filter(|_| is_applying)
        .map(Duration::from_millis)
}

impl Replicas<'_> {
    /// Finds a replica that lags so much that the import should pause. Returns `None` if the coordinators are
    /// unreachable, because loading rows does not need them.
    pub(super) async fn late(&mut self) -> Option<String> {
        for set in &self.sets {
            let mut tablets = fetch_set(self.client, set).await.ok()?.tablets.into_iter();
            if let Some(tablet) = tablets.find(|it| lag(it) > Some(self.lag_max)) {
                return Some(tablet.alias);
            }
        }
        None
    }

    /// Waits until each connected tablet has applied its primary's current GTID set. Returns the union of those sets.
    pub async fn wait_for_all(&mut self, survey: &mut Survey) -> anyhow::Result<GtidSet> {
        let mut all = GtidSet::new();
        let (began, mut progress) = (Instant::now(), Progress::quietly());
        for name in &self.sets {
            let (mut wanted, mut last, mut moved) = (None, Vec::new(), Instant::now());
            loop {
                let since = began.elapsed();
                let set = fetch_set(self.client, name).await?;
                let is_fresh = |it: &&Tablet| {
                    it.report_age_ms
                        .is_some_and(|age| Duration::from_millis(age) + REPORT_DELAY < since)
                };
                let primary = set
                    .tablets
                    .iter()
                    .find(|it| set.serving && set.primary.as_ref() == Some(&it.alias));
                wanted = wanted.or_else(|| primary.filter(is_fresh).and_then(executed));
                let has_all = |it: &Tablet| {
                    executed(it)
                        .zip(wanted.as_ref())
                        .is_some_and(|(has, all)| has.contains(all))
                };
                let (behind, away): (Vec<_>, Vec<_>) = set
                    .tablets
                    .iter()
                    .filter(|it| !has_all(it))
                    .partition(|it| it.connected);
                if let Some(wanted) = wanted.as_ref().filter(|_| behind.is_empty()) {
                    all = all.union(wanted);
                    for tablet in away {
                        survey.remark(
                            Severity::Different,
                            format!(
                                "{} is not connected; it will get the rows when it is back",
                                tablet.alias
                            ),
                        );
                    }
                    break;
                }
                let now: Vec<_> = behind.iter().map(|it| executed(it)).collect();
                if now != last {
                    (last, moved) = (now, Instant::now());
                }
                anyhow::ensure!(
                    moved.elapsed() < self.patience,
                    "a tablet of {name} is not catching up; `vtctl replica-set show {name}` says why"
                );
                progress.step(&format!(
                    "waiting until all tablets of {name} have the rows"
                ));
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(all)
    }
}
