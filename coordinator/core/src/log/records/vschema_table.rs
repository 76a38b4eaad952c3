//! The record of one table's vschema. Its keyspace must exist as long as it does.

use vt_proto::{ids::KeyspaceName, topology::VschemaTable, wire};

use super::{Concerns, Record, RecordKey};

impl Record for VschemaTable {
    type Key = (KeyspaceName, String);
    type Wire = wire::VschemaTable;
    const NOUN: &'static str = "vschema table";

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn needs(&self, _created: bool, _format: u32) -> Vec<RecordKey> {
        vec![RecordKey::Keyspace(self.keyspace.clone())]
    }

    fn holds(&self, format: u32) -> Vec<RecordKey> {
        self.needs(false, format)
    }
}
