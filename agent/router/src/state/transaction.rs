//! How a session's transaction ends, and how a further connection takes part in it.

use vt_proto::atomic_commit::Xid;

/// How a statement ends the current transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionEnd {
    Commit,
    Rollback,
    /// A rollback after which a new transaction begins at once.
    RollbackAndChain,
}

/// Why a transaction was lost that the client believes is still open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Broken {
    /// The primary of this replica set was replaced.
    Replaced { replica_set: String },
    /// The transaction may have committed: the connection was lost during a statement that can commit.
    Unknown { replica_set: String },
    /// The transaction exceeded the time limit for transactions.
    TooLong { limit_ms: u64 },
    /// Its client sent nothing for longer than a query rule allows.
    Idle { rule: u64, limit_ms: u64 },
}

/// How a transaction's additional server connection takes part in the commit, which may use XA to be atomic.
#[derive(Debug, Clone)]
pub struct Joined {
    /// The XID, if this part of the transaction is an XA branch.
    pub xid: Option<Xid>,
    /// The session or a keyspace has asked for `twopc`, so a non-atomic commit is refused.
    pub must_be_atomic: bool,
    /// XA END was sent.
    pub is_ended: bool,
}
