//! Checks a workflow against this primary's tables before the leader starts it.

use std::time::Duration;

use vt_backup::Server;
use vt_proto::wire::{WorkflowCheck, WorkflowCheckResult};

use super::queue::Queue;

/// The timeout of a workflow check. The coordinator waits a little longer for the answer.
const CHECK_TIME_MAX: Duration = Duration::from_secs(90);
const CHECKS_MAX: usize = 16;

pub struct WorkflowChecker {
    server: Server,
    /// Workflow checks run one at a time, because they share a scratch schema.
    queue: Queue,
}

impl WorkflowChecker {
    pub fn new(server: Server) -> Self {
        let refusal = "too many checks of tables are waiting: try again";
        let queue = Queue::new(CHECKS_MAX, refusal);
        Self { server, queue }
    }

    pub async fn check(&self, request: &WorkflowCheck) -> Result<WorkflowCheckResult, String> {
        let order = request.order.clone().unwrap_or_default();
        let checking = self
            .queue
            .run(Box::pin(vt_workflow::check(&self.server, &order)));
        let checked = tokio::time::timeout(CHECK_TIME_MAX, checking).await;
        checked.map_err(|_| "checking the tables took too long: try again")?
    }
}
