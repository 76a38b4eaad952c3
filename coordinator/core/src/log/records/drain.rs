//! The record that marks a tablet as drained. The tablet must exist when it is created, but may be deleted later.

use vt_proto::{ids::TabletAlias, topology::Drain, wire};

use super::{Concerns, Record, RecordKey};

impl Record for Drain {
    type Key = TabletAlias;
    type Wire = wire::Drain;
    const NOUN: &'static str = "drain";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl host drain` and `vtctl host undrain`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::SetOf(&self.alias)
    }

    fn needs(&self, created: bool, _format: u32) -> Vec<RecordKey> {
        let tablet = created.then(|| RecordKey::Tablet(self.alias.clone()));
        tablet.into_iter().collect()
    }
}
