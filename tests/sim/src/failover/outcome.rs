//! The result that a simulation reports when its run ends.

use super::{
    plan::{Plan, Seen},
    world::{self, World},
};
use crate::runs::{RunOptions, RunResult, Simulation};

impl World {
    pub(super) fn outcome(self) -> RunResult<Seen> {
        let events = || self.committed.events.iter().map(|(_, event)| event);
        let removals = events().filter(|it| it.kind == "acker.removed");
        let locked_out = removals
            .filter(|it| it.message.contains("locked out"))
            .count();
        let deleted = events().filter(|it| it.kind == "tablet.deleted").count();
        let promised = self.hosts.iter().map(|host| host.persisted.promised.0);
        RunResult {
            seen: Seen {
                epochs: promised.max().unwrap_or_default(),
                moved: self.moved,
                quiet_reports: self.quiet_reports,
                locked_out,
                deleted,
                acknowledged: self.acked_writes.count(),
            },
            healed_in_ms: self
                .done_ms
                .zip(self.healed_ms)
                .map(|(done, healed)| done - healed),
            violation: self.violation,
            trace: self.trace.into(),
            faults: self.faults.len(),
        }
    }
}

impl Simulation for Plan {
    type Seen = Seen;

    fn run_options(&mut self) -> &mut RunOptions {
        &mut self.run_options
    }

    fn run(&self) -> RunResult<Seen> {
        world::run(self)
    }
}
