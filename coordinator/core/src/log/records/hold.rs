//! The record of a hold on a replica set's failovers. An expired hold has no effect.

use vt_proto::{
    convert::{ConvertError, parse},
    ids::ReplicaSetName,
    topology::Hold,
    wire,
};

use super::{Concerns, Record};
use crate::log::format;

impl Record for Hold {
    type Key = ReplicaSetName;
    type Wire = wire::Hold;
    type WireKey = String;
    const NOUN: &'static str = "hold";
    const FORMAT: u32 = format::HOLDS;
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl hold`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }

    fn key_to_wire(set: ReplicaSetName) -> String {
        set.to_string()
    }

    fn key_from_wire(set: String) -> Result<ReplicaSetName, ConvertError> {
        parse("key.hold", &set)
    }
}
