//! Records which data format versions each member supports, so that the group's format rises once all are upgraded.

use vt_proto::topology::Coordinator;

use super::Member;
use crate::log::{
    command::{Change, Command, RecordValue},
    format,
    state::Versioned,
};
use crate::{event::Now, health::SILENCE_MS};

impl Member {
    /// Proposes an update of one member's record if the formats that it supports have changed.
    pub(super) fn formats_turn(&mut self) {
        let most = self.core.state().format.max(format::UNASKED);
        let mut records = self.core.state().coordinators.values();
        let news = records.find_map(|record| {
            let formats = self.formats_of(record.value.id)?.min(most);
            (formats != record.value.formats).then(|| (record.clone(), formats))
        });
        if let Some((record, formats)) = news {
            let command = learn(record, formats);
            // A rejected proposal is made again at the next tick.
            drop(self.propose(&command));
        }
    }

    /// Forgets the data formats of members that are down: one may restart as an older release that cannot read them.
    pub(super) fn forget_formats_of_silent_members(&mut self, now: Now) {
        let is_recent = |at: &u64| now.monotonic_ms.saturating_sub(*at) <= SILENCE_MS;
        self.heard_formats
            .retain(|id, _| self.last_heard_ms.get(id).is_some_and(is_recent));
    }

    pub(super) fn formats_of(&self, id: u64) -> Option<u32> {
        if id == self.config.id {
            return Some(format::NEWEST);
        }
        self.heard_formats.get(&id).copied()
    }
}

fn learn(record: Versioned<Coordinator>, formats: u32) -> Command {
    let id = record.value.id;
    let value = Coordinator {
        formats,
        ..record.value
    };
    // The id is the same for every attempt on this revision of the record, so the change is applied only once.
    let request_id = format!("formats-{id}-{}-{formats}", record.revision);
    let change = Change::put(record.revision, RecordValue::Coordinator(value));
    Command::new(request_id, vec![change], Vec::new())
}
