//! The record of a keyspace (a logical database). It refers to no other record; shards and the vschema refer to it.

use vt_proto::{ids::KeyspaceName, topology::Keyspace, wire};

use super::{Concerns, Record};
use crate::log::format;

impl Record for Keyspace {
    type Key = KeyspaceName;
    type Wire = wire::Keyspace;
    const NOUN: &'static str = "keyspace";
    const FORMAT: u32 = format::FIRST;
    const IS_HELD: bool = true;

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}
