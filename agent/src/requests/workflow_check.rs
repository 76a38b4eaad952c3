//! Checks a workflow against this primary's tables before the leader starts it.

use std::time::Duration;

use tokio::sync::Semaphore;
use vt_backup::Server;
use vt_proto::wire::{WorkflowCheck, WorkflowCheckResult};

/// The timeout of a workflow check. The coordinator waits a little longer for the answer.
const CHECK_TIME_MAX: Duration = Duration::from_secs(90);
const CHECKS_MAX: usize = 16;

pub struct WorkflowChecker {
    server: Server,
    /// Checks run at the same time, so that a quick schema change does not wait for the check of a large one.
    places: Semaphore,
}

impl WorkflowChecker {
    pub fn new(server: Server) -> Self {
        let places = Semaphore::new(CHECKS_MAX);
        Self { server, places }
    }

    pub async fn check(&self, request: &WorkflowCheck) -> Result<WorkflowCheckResult, String> {
        let order = request.order.clone().unwrap_or_default();
        let _place = (self.places.try_acquire())
            .map_err(|_| "too many checks of tables are running: try again")?;
        let checking = Box::pin(vt_workflow::check(&self.server, &order));
        let checked = tokio::time::timeout(CHECK_TIME_MAX, checking).await;
        let checked = checked.map_err(|_| "checking the tables took too long: try again")?;
        checked.map_err(|error| error.to_string())
    }
}
