//! The record of a hold on a replica set's failovers. An expired hold has no effect.

use vt_proto::{ids::ReplicaSetName, topology::Hold, wire};

use super::{Concerns, Record};

impl Record for Hold {
    type Key = ReplicaSetName;
    type Wire = wire::Hold;
    const NOUN: &'static str = "hold";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl hold`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }
}
