//! The record of a shard: a range of keyspace ids and the replica set that stores it. Its keyspace and replica set must
//! exist as long as it does.

use vt_proto::{ids::KeyspaceName, keyrange::KeyRange, topology::Shard, wire};

use super::{Concerns, Record, RecordKey};

impl Record for Shard {
    type Key = (KeyspaceName, KeyRange);
    type Wire = wire::Shard;
    const NOUN: &'static str = "shard";

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.replica_set)
    }

    fn needs(&self, _created: bool, _format: u32) -> Vec<RecordKey> {
        vec![
            RecordKey::Keyspace(self.keyspace.clone()),
            RecordKey::ReplicaSet(self.replica_set.clone()),
        ]
    }

    fn holds(&self, format: u32) -> Vec<RecordKey> {
        self.needs(false, format)
    }
}
