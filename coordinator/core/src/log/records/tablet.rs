//! The record of a tablet: one mysqld with its agent. Its cell and replica set must exist as long as it does.

use vt_proto::{ids::TabletAlias, topology::Tablet, wire};

use super::{Concerns, Record, RecordKey};
use crate::log::format;

impl Record for Tablet {
    type Key = TabletAlias;
    type Wire = wire::Tablet;
    const NOUN: &'static str = "tablet";
    const WRITTEN_BY: Option<&'static str> = Some("the configuration of its agent");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.replica_set)
    }

    fn needs(&self, _created: bool, format: u32) -> Vec<RecordKey> {
        let cell = (format >= format::COORDINATORS).then(|| self.alias.cell().clone());
        cell.map(RecordKey::Cell).into_iter().collect()
    }

    fn holds(&self, format: u32) -> Vec<RecordKey> {
        let mut holds = self.needs(false, format);
        holds.push(RecordKey::ReplicaSet(self.replica_set.clone()));
        holds
    }
}
