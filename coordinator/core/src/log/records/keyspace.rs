//! The record of a keyspace (a logical database). It refers to no other record; shards and the vschema refer to it.

use vt_proto::{ids::KeyspaceName, topology::Keyspace, wire};

use super::{Concerns, Record};

impl Record for Keyspace {
    type Key = KeyspaceName;
    type Wire = wire::Keyspace;
    const NOUN: &'static str = "keyspace";
    const IS_HELD: bool = true;

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}
