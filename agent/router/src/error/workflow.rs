//! The errors that workflows cause.

use vt_wire::error_code::{self, ErrorCode};

use super::{DEADLOCK, NO_PRIMARY, TABLE_DEFINITION_CHANGED};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WorkflowError {
    #[error(
        "vitrail: keyspace {0} switched to other shards or servers before the statement was sent; run it again"
    )]
    SwitchedInStatement(String),
    #[error(
        "vitrail: keyspace {0} switched to other shards or servers, or to an altered table, so the transaction was rolled back; try restarting transaction"
    )]
    SwitchedInTransaction(String),
    #[error(
        "vitrail: keyspace {keyspace} is switching to other shards or servers, and has not finished within {waited_ms} ms; the statement was not sent"
    )]
    SwitchTooLong { keyspace: String, waited_ms: u64 },
    #[error(
        "vitrail: keyspace {0} may have moved to other servers, and this router cannot learn that from a coordinator; the statement was not sent; connect to another router"
    )]
    OutdatedRouter(String),
    #[error(
        "vitrail: workflow {0} is copying these tables, so they cannot be changed; complete or cancel it first with `vtctl workflow`"
    )]
    InWorkflow(String),
    #[error("vitrail: online schema change: {0}")]
    Refused(String),
    #[error("vitrail: this router has too many recordings running; {0}; end one of them")]
    TooManyRecorders(&'static str),
    #[error(
        "vitrail: keyspace {0} has no new shards to rehearse; start `vtctl keyspace shard` first"
    )]
    NothingToRehearse(String),
}

impl WorkflowError {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            Self::SwitchedInStatement(_) => TABLE_DEFINITION_CHANGED,
            Self::SwitchedInTransaction(_) => DEADLOCK,
            Self::SwitchTooLong { .. } | Self::OutdatedRouter(_) => NO_PRIMARY,
            Self::InWorkflow(_) | Self::NothingToRehearse(_) => error_code::NOT_SUPPORTED_YET,
            Self::Refused(_) | Self::TooManyRecorders(_) => error_code::UNKNOWN_ERROR,
        }
    }
}
