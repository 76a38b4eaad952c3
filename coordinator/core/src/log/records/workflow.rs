//! The record of a workflow. Its keyspace must exist as long as it does, and so must the replica sets of an unfinished move.

use vt_proto::{wire, workflow::Workflow};

use super::{Concerns, Record, RecordKey};

impl Record for Workflow {
    type Key = u64;
    type Wire = wire::Workflow;
    const NOUN: &'static str = "workflow";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl workflow`");

    /// Names no replica set. The workflow's sets are notified anyway, as each update also rewrites their shard records.
    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn needs(&self, _created: bool, _format: u32) -> Vec<RecordKey> {
        let moved = self.as_move().filter(|_| !self.is_finished());
        let sets = moved.into_iter().flat_map(|it| [&it.from, &it.to]);
        let mut keys = vec![RecordKey::Keyspace(self.keyspace.clone())];
        keys.extend(
            moved
                .and_then(|it| it.to_keyspace.clone())
                .map(RecordKey::Keyspace),
        );
        keys.extend(sets.cloned().map(RecordKey::ReplicaSet));
        keys
    }

    fn holds(&self, format: u32) -> Vec<RecordKey> {
        self.needs(false, format)
    }
}
