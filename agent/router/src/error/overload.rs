//! The errors with which the router protects a server from overload. None has SQLSTATE 40001, at which frameworks would
//! retry at once.

use vt_proto::query_rule::StatementId;
use vt_wire::error_code::{self, ErrorCode};

use super::{OVERLOADED, POOL_EXHAUSTED, QUERY_RULE, TRANSACTION_TOO_LONG};

/// MySQL's ER_NET_READ_INTERRUPTED.
const NET_READ_TIMEOUT: ErrorCode = 1159;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OverloadError {
    #[error("vitrail: query rule {rule} blocks this statement; see: vtctl queries rules")]
    Blocked { rule: u64 },
    #[error(
        "vitrail: query rule {rule} limits such statements to {limit} at a time on this router, so this one has not run; retry later, or see: vtctl queries rules"
    )]
    Limited { rule: u64, limit: u64 },
    #[error(
        "vitrail: query rule {rule} has delayed this statement for {waited_ms} ms, and it has not run, because {reason}; retry later"
    )]
    Delayed {
        rule: u64,
        waited_ms: u64,
        reason: String,
    },
    #[error("vitrail: the statement timed out after {limit_ms} ms, the limit of query rule {rule}")]
    TimedOut { rule: u64, limit_ms: u64 },
    #[error(
        "vitrail: the transaction was rolled back because its client sent nothing for {limit_ms} ms, the limit of query rule {rule}; send ROLLBACK"
    )]
    IdleTransaction { rule: u64, limit_ms: u64 },
    #[error(
        "vitrail: {server} is overloaded, so only a few slow statements run at a time, and this one ({id}) has not run; retry later, and see: vtctl status"
    )]
    HeldBack { server: String, id: StatementId },
    #[error(
        "vitrail: this slow query ({id}) was stopped because {server} is overloaded by it; retry later, and see: vtctl status"
    )]
    Stopped { server: String, id: StatementId },
    #[error(
        "vitrail: mysqld at {server} has reached max_connections (error 1040), and no connection of this router became free; raise max_connections, or lower server_connections_max in [router]"
    )]
    ServerFull { server: String },
    #[error(
        "vitrail: the client has not finished its login within {seconds} s; open fewer connections at a time"
    )]
    SlowLogin { seconds: u64 },
}

impl OverloadError {
    pub(super) fn code(&self) -> ErrorCode {
        match self {
            Self::Blocked { .. } | Self::Limited { .. } | Self::Delayed { .. } => QUERY_RULE,
            Self::TimedOut { .. } => error_code::QUERY_TIMEOUT,
            Self::IdleTransaction { .. } => TRANSACTION_TOO_LONG,
            Self::HeldBack { .. } | Self::Stopped { .. } => OVERLOADED,
            Self::ServerFull { .. } => POOL_EXHAUSTED,
            Self::SlowLogin { .. } => NET_READ_TIMEOUT,
        }
    }
}
