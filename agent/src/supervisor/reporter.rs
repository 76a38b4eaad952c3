//! Sends reports while the loop is busy with an action.

use std::sync::Arc;

use tokio::sync::watch;
use vt_agent_core::{Action, Memory, NextStep, Observed, report};
use vt_proto::{desired::Desired, topology::Tablet};

use crate::{state_file::StateFile, uplink::report::Outgoing};

/// Sends reports while an action runs, because mysqld may exit during it.
pub(super) struct Reporter<'a> {
    pub tablet: &'a Tablet,
    pub state: &'a StateFile,
    pub memory: &'a Memory,
    pub desired: Option<&'a Desired>,
    pub reports: &'a watch::Sender<Option<Arc<Outgoing>>>,
}

impl Reporter<'_> {
    pub(super) fn publish(&self, observed: &Observed, action: &Action) {
        let step = NextStep {
            action: Some(action.clone()),
            blocked: None,
        };
        let report = report(
            self.tablet,
            observed,
            self.state.state(),
            self.memory,
            self.desired,
            &step,
        );
        self.reports
            .send_replace(Some(Arc::new(Outgoing { report, hot: true })));
    }
}
