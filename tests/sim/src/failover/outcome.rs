//! The result that a simulation reports when its run ends.

use vt_proto::topology::AuditEvent;

use super::{plan::Seen, world::World};
use crate::stories::Outcome;

impl World {
    pub(super) fn outcome(self) -> Outcome<Seen> {
        let locked_out = self.locked_out();
        let deleted = self.events_of("tablet.deleted").count();
        let promised = self.hosts.iter().map(|host| host.persisted.promised.0);
        Outcome {
            seen: Seen {
                epochs: promised.max().unwrap_or_default(),
                moved: self.moved,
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

    fn events_of(&self, kind: &str) -> impl Iterator<Item = &AuditEvent> {
        let events = self.committed.events.iter().map(|(_, event)| event);
        events.filter(move |event| event.kind == kind)
    }

    fn locked_out(&self) -> usize {
        self.events_of("acker.removed")
            .filter(|event| event.message.contains("locked out"))
            .count()
    }
}
