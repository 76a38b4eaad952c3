//! Serializes a GTID set in MySQL's text form, for `#[serde(with = "gtid_text")]`.

use serde::{Deserialize, Deserializer, Serializer, de::Error};
use vt_proto::gtid::GtidSet;

pub fn serialize<S: Serializer>(set: &GtidSet, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(set)
}

pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<GtidSet, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}
