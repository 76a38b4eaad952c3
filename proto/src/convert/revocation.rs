//! Converts revocations to and from protobuf.

use super::{ConvertError, parse};
use crate::{revocation::Revocation, wire};

impl From<Revocation> for wire::Revocation {
    fn from(revocation: Revocation) -> Self {
        Self {
            id: revocation.id.to_string(),
            link_ends_unix_ms: revocation.link_ends_unix_ms,
            holder: revocation.holder,
            reason: revocation.reason,
            revoked_unix_ms: revocation.revoked_unix_ms,
        }
    }
}

impl TryFrom<wire::Revocation> for Revocation {
    type Error = ConvertError;

    fn try_from(revocation: wire::Revocation) -> Result<Self, ConvertError> {
        Ok(Self {
            id: parse("id", &revocation.id)?,
            link_ends_unix_ms: revocation.link_ends_unix_ms,
            holder: revocation.holder,
            reason: revocation.reason,
            revoked_unix_ms: revocation.revoked_unix_ms,
        })
    }
}
