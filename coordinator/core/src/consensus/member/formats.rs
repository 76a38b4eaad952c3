//! Records which format each member supports, so that the group's format rises once all are upgraded.

use vt_proto::topology::Coordinator;

use super::Member;
use crate::log::{
    command::{Change, Command, RecordValue},
    format,
    state::Versioned,
};

impl Member {
    /// Proposes an update of the records of members whose newest format has changed.
    pub(super) fn formats_turn(&mut self) {
        let records = self.core.state().coordinators.values();
        let changes = Vec::from_iter(records.filter_map(|it| self.news_of(it)));
        let Some(first) = changes.first() else {
            return;
        };
        // Attempts on the same revisions have the same id, so the change is applied only once.
        let revisions: u64 = changes.iter().map(|it| it.expected.0).sum();
        let request_id = format!("formats-{}-{revisions}", first.key);
        // A rejected proposal is made again at the next tick.
        drop(self.propose(&Command::new(request_id, changes, Vec::new())));
    }

    fn news_of(&self, record: &Versioned<Coordinator>) -> Option<Change> {
        let old = &record.value;
        let heard = self.heard_formats.get(&old.id).copied();
        let own = (old.id == self.config.id).then_some(format::NEWEST);
        let formats = own.or(heard).unwrap_or(old.formats).max(format::PREVIOUS);
        let new = Coordinator {
            formats,
            ..old.clone()
        };
        (new != *old).then(|| Change::put(record.revision, RecordValue::Coordinator(new)))
    }
}
