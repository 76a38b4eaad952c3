//! The routers' latest reports of overloaded servers. A router repeats its report for as long as it holds.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use vt_coordinator_core::findings::{Finding, overload_findings};
use vt_proto::wire::OverloadReport;

/// Routers report every second, but may be late on a host that is short of CPU time.
const REPORT_AGE_MAX: Duration = Duration::from_secs(4);

/// By the number of each router's stream.
type Reports = BTreeMap<u64, (Instant, OverloadReport)>;

#[derive(Default)]
pub struct Overloads(Mutex<Reports>);

impl Overloads {
    pub fn note(&self, link: u64, report: OverloadReport) {
        self.lock().insert(link, (Instant::now(), report));
    }

    pub fn findings(&self) -> Vec<Finding> {
        let mut reports = self.lock();
        reports.retain(|_, (at, _)| at.elapsed() < REPORT_AGE_MAX);
        overload_findings(reports.values().map(|(_, report)| report))
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
