//! The record that an old server is kept current after a migration. It blocks the deletion of the replica set and of the
//! keyspaces that the server replicates.

use vt_proto::{follow::WayBack, ids::ReplicaSetName, wire};

use super::{Concerns, Record, RecordKey};

impl Record for WayBack {
    type Key = ReplicaSetName;
    type Wire = wire::WayBack;
    const NOUN: &'static str = "way back";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl replica-set open --replicate-back`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn holds(&self, _format: u32) -> Vec<RecordKey> {
        let keyspaces = self.databases.iter().cloned().map(RecordKey::Keyspace);
        keyspaces
            .chain([RecordKey::ReplicaSet(self.set.clone())])
            .collect()
    }
}
