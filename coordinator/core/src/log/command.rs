//! An entry of the replicated log: an atomic batch of compare-and-set changes to records, with the
//! audit events that explain them.

use vt_proto::{convert::ConvertError, epoch::Revision, topology::AuditEvent, wire};

pub use crate::log::records::{RecordKey, RecordValue};

use crate::log::{format, refusal::Refusal};

/// The most changes in one command: more than any decision needs, and few enough to be applied within a tick.
pub const CHANGES_MAX: usize = 1_024;
/// The size limit of an encoded command: several fit in one Raft append message, and storage keeps each in one piece.
pub const PROPOSAL_BYTES_MAX: usize = 128 << 10;
/// The size limit of a command since [`format::LARGE_COMMANDS`]. A sharding workflow's switch can hold the largest
/// vschema three times: the old and the new one in the workflow's record, and the new one's own records.
pub const LARGE_PROPOSAL_BYTES_MAX: usize = 24 << 20;

/// One compare-and-set. `expected` is the record's revision, zero if it must not exist; no value deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub key: RecordKey,
    pub expected: Revision,
    pub value: Option<RecordValue>,
}

impl Change {
    /// Creates or replaces a record, provided that its revision is `expected`.
    pub fn put(expected: Revision, value: RecordValue) -> Self {
        Self {
            key: value.key(),
            expected,
            value: Some(value),
        }
    }

    /// Deletes a record, provided that its revision is `expected`.
    pub fn delete(expected: Revision, key: RecordKey) -> Self {
        Self {
            key,
            expected,
            value: None,
        }
    }
}

impl Change {
    /// Converts a change from its protobuf form.
    pub fn from_wire(change: wire::RecordChange) -> Result<Self, ConvertError> {
        Ok(Self {
            key: RecordKey::from_wire(change.key)?,
            expected: Revision(change.expected_revision),
            value: change.value.map(RecordValue::from_wire).transpose()?,
        })
    }
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// A command is applied only once for each id, even if another leader proposes it again.
    pub request_id: String,
    pub changes: Vec<Change>,
    pub events: Vec<AuditEvent>,
    /// If set, nothing changes and this is stored as the request's outcome.
    pub refusal: Option<Refusal>,
}

impl Command {
    /// Creates a command from changes and the audit events that explain them.
    pub fn new(request_id: String, changes: Vec<Change>, events: Vec<AuditEvent>) -> Self {
        Self {
            request_id,
            changes,
            events,
            refusal: None,
        }
    }

    /// Whether the command may exceed the old size limits: the group's format allows that, or the command raises it.
    pub(crate) fn may_be_large(&self, group_format: u32) -> bool {
        let raises = |change: &Change| matches!(&change.value, Some(RecordValue::Coordinator(it)) if it.formats >= format::LARGE_COMMANDS);
        group_format >= format::LARGE_COMMANDS || self.changes.iter().any(raises)
    }

    /// Creates a command that only stores a request's refusal; see [`crate::intent::plan`].
    pub(crate) fn refusal(request_id: String, refusal: Refusal) -> Self {
        Self {
            refusal: Some(refusal.bounded()),
            ..Self::new(request_id, Vec::new(), Vec::new())
        }
    }
}
