//! The record of a schema change (DDL for a keyspace). The keyspace must exist when it is created, but may be deleted
//! later.

use vt_proto::{topology::SchemaChange, wire};

use super::{Concerns, Record, RecordKey};

impl Record for SchemaChange {
    type Key = u64;
    type Wire = wire::SchemaChange;
    const NOUN: &'static str = "schema change";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl schema apply`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn needs(&self, created: bool, _format: u32) -> Vec<RecordKey> {
        let keyspace = created.then(|| RecordKey::Keyspace(self.keyspace.clone()));
        keyspace.into_iter().collect()
    }
}
