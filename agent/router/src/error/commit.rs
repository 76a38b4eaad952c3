//! The errors of atomic commits across replica sets, and of XA.

use vt_wire::error_code::{self, ErrorCode};

use super::{LOCK_WAIT_TIMEOUT, OUTCOME_UNKNOWN, TRANSACTION_LOST};

/// MySQL's XAER_INVAL.
const INVALID_XID: ErrorCode = 1398;
const UNKNOWN_XID: ErrorCode = 1397;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitError {
    #[error(
        "vitrail: the transaction was rolled back on all replica sets, because a step of its atomic commit failed: {0}"
    )]
    RolledBack(String),
    #[error(
        "vitrail: outcome unknown: the primary of {0} did not confirm the COMMIT; the transaction takes effect on all replica sets or on none; check which before you retry"
    )]
    Unknown(String),
    #[error(
        "vitrail: outcome unknown: the transaction is committed on {0}, but took too long to prove that of its other parts; they are committed unless somebody rolled them back by hand; check the data, and do not retry"
    )]
    Unproven(String),
    #[error(
        "vitrail: the transaction was rolled back, because {0} and {1} cannot commit it atomically: that needs MySQL 8.4 or newer, and a session without LOCK TABLES; SET transaction_mode = 'multi' commits on one after the other"
    )]
    Unsupported(String, String),
    #[error(
        "vitrail: this statement may commit a transaction that has written to several replica sets; send COMMIT or ROLLBACK as a statement of its own first"
    )]
    NotAlone,
    #[error(
        "vitrail: no consistent snapshot was opened, because an atomic commit at {0} did not finish in time; retry, and see: vtctl xa list {0}"
    )]
    SnapshotBlocked(String),
    #[error(
        "vitrail: the transaction was rolled back, because it reads a further replica set that has other commits than its snapshot; try restarting transaction"
    )]
    SnapshotConflict,
    #[error(
        "vitrail: the transaction was rolled back, because it could not get a snapshot of several replica sets; try restarting transaction. {0}"
    )]
    NoSnapshot(String),
    #[error(
        "vitrail: the replicas did not have the same commits within vitrail_read_wait_ms; raise that, read from the primaries, or SET vitrail_snapshot = 'off'"
    )]
    ReplicasDiffer,
    #[error(
        "vitrail: atomic commits kept changing the replica sets that this query reads; send it before the transaction locks rows, or at REPEATABLE READ"
    )]
    Overtaken,
    #[error(
        "vitrail: the XA format id 5657682 is reserved for Vitrail's atomic commits; use another"
    )]
    ReservedFormat,
    #[error("vitrail: cannot read this XID; write it as 'gtrid', 'bqual' and an integer format id")]
    UnreadableXid,
    /// The same error as MySQL returns for an unknown XID.
    #[error("XAER_NOTA: Unknown XID")]
    UnknownXid,
    #[error(
        "vitrail: XA COMMIT and XA ROLLBACK cannot be in one query with LOAD DATA LOCAL; send them separately"
    )]
    XaBesideUpload,
    #[error("vitrail: the schema vitrail is internal, and no user can access it")]
    InternalSchema,
}

impl CommitError {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            Self::RolledBack(_) => TRANSACTION_LOST,
            Self::Unknown(_) | Self::Unproven(_) => OUTCOME_UNKNOWN,
            Self::Unsupported(..) | Self::NotAlone | Self::XaBesideUpload => {
                error_code::NOT_SUPPORTED_YET
            }
            Self::SnapshotBlocked(_) | Self::ReplicasDiffer | Self::Overtaken => LOCK_WAIT_TIMEOUT,
            Self::SnapshotConflict | Self::NoSnapshot(_) => error_code::LOCK_DEADLOCK,
            Self::ReservedFormat | Self::UnreadableXid => INVALID_XID,
            Self::UnknownXid => UNKNOWN_XID,
            Self::InternalSchema => error_code::TABLE_ACCESS_DENIED,
        }
    }
}
