//! The record of one table's vschema. Its keyspace must exist as long as it does.

use vt_proto::{
    convert::{ConvertError, parse},
    ids::KeyspaceName,
    topology::VschemaTable,
    wire,
};

use super::{Concerns, Record, RecordKey};
use crate::log::format;

impl Record for VschemaTable {
    type Key = (KeyspaceName, String);
    type Wire = wire::VschemaTable;
    type WireKey = wire::TableKey;
    const NOUN: &'static str = "vschema table";
    const FORMAT: u32 = format::FIRST;

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn key_to_wire((keyspace, table): Self::Key) -> wire::TableKey {
        wire::TableKey {
            keyspace: keyspace.to_string(),
            table,
        }
    }

    fn key_from_wire(key: wire::TableKey) -> Result<Self::Key, ConvertError> {
        let keyspace = parse("key.vschema_table.keyspace", &key.keyspace)?;
        Ok((keyspace, key.table))
    }

    fn needs(&self, _created: bool, _format: u32) -> Vec<RecordKey> {
        vec![RecordKey::Keyspace(self.keyspace.clone())]
    }

    fn holds(&self, format: u32) -> Vec<RecordKey> {
        self.needs(false, format)
    }
}
