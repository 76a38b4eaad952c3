//! Converts holds (pauses of failovers) to and from protobuf.

use super::{ConvertError, parse};
use crate::{topology::Hold, wire};

impl From<Hold> for wire::Hold {
    fn from(hold: Hold) -> Self {
        Self {
            replica_set: hold.set.to_string(),
            until_unix_ms: hold.until_unix_ms,
            reason: hold.reason,
        }
    }
}

impl TryFrom<wire::Hold> for Hold {
    type Error = ConvertError;

    fn try_from(hold: wire::Hold) -> Result<Self, ConvertError> {
        Ok(Self {
            set: parse("replica_set", &hold.replica_set)?,
            until_unix_ms: hold.until_unix_ms,
            reason: hold.reason,
        })
    }
}
