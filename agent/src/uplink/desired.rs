//! Desired states as they are received. The core decides whether to accept one.

use vt_proto::{convert::ConvertError, desired::Desired, wire};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    pub cluster_id: String,
    pub desired: Desired,
}

/// Decodes a coordinator's message. One without a desired state is only a keepalive.
pub fn read(message: wire::CoordinatorMessage) -> Result<Option<Arrival>, ConvertError> {
    let Some(desired) = message.desired else {
        return Ok(None);
    };
    let desired = Desired::try_from(desired)?;
    Ok(Some(Arrival {
        cluster_id: message.cluster_id,
        desired,
    }))
}
