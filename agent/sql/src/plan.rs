//! What the router does with a statement, decided from its classification alone: forward it, change
//! the session, answer it itself, or refuse it. Statements on tables of a sharded keyspace also get
//! a [`crate::sharding::Plan`].
//!
//! A plan is small and `Copy`. It holds no text of the statement; names and values stay ranges in
//! [`Statement`].

use std::fmt;

use crate::statement::{Assignment, Begin, Completion, Kill, Kind, Scope, Show, Statement};
use crate::unsupported::{self, Unsupported};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// Send the bytes as they came to the one shard of the keyspace and relay the answer.
    Forward(Access),
    /// Ends or opens a transaction. The statement goes to the connection that holds the transaction, if any.
    Transaction(Transaction),
    /// SET: forward it, and record the values once the server has answered OK. The statement has the assignments.
    Set,
    /// SET of variables that only the router has.
    SetOfRouter,
    /// USE: the session changes its keyspace without contacting a server.
    Use,
    /// CREATE DATABASE IF NOT EXISTS, with which dumps begin. It does nothing if the keyspace exists.
    ExpectKeyspace,
    /// SHOW DATABASES: the keyspaces, as the routing snapshot names them.
    ShowKeyspaces,
    /// SHOW PROCESSLIST: lists the router's sessions, because a server would list the pool's connections.
    ShowProcesslist { full: bool },
    /// SHOW VITRAIL QUERIES: the statements that ran on this router.
    ShowQueries,
    /// SHOW VITRAIL SESSIONS: who is connected to this router, and what each holds.
    ShowSessions,
    /// SHOW GRANTS: the rights of the client's user, not those of the router's account on a server.
    ShowGrants,
    /// VEXPLAIN: explain the plan of the statement that starts at byte `from`.
    Vexplain { from: usize },
    /// KILL: the id is that of a session on the router, not of a server connection.
    Kill(Kill),
    /// Answer with this error and touch no server.
    Refuse(Unsupported),
}

/// Which tablets may run a forwarded statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Any tablet that the session's target allows.
    Read,
    /// The primary only. If the session targets `@replica`, the client gets the replica's own read-only error.
    Write,
    /// The session's last connection, which has its locks, prepared statements and warnings; else the primary.
    Affine,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transaction {
    Begin(Begin),
    Commit(Completion),
    Rollback(Completion),
    Savepoint,
    RollbackToSavepoint,
    ReleaseSavepoint,
}

impl Plan {
    pub fn unsharded(statement: &Statement) -> Plan {
        if let Some(reason) = unsupported::reason(statement) {
            return Plan::Refuse(reason);
        }
        match &statement.kind {
            Kind::Begin(begin) => Plan::Transaction(Transaction::Begin(*begin)),
            Kind::Commit(completion) => Plan::Transaction(Transaction::Commit(*completion)),
            Kind::Rollback(completion) => Plan::Transaction(Transaction::Rollback(*completion)),
            Kind::Savepoint { .. } => Plan::Transaction(Transaction::Savepoint),
            Kind::RollbackToSavepoint { .. } => Plan::Transaction(Transaction::RollbackToSavepoint),
            Kind::ReleaseSavepoint { .. } => Plan::Transaction(Transaction::ReleaseSavepoint),
            Kind::Set(assignments) if assignments.iter().any(is_of_router) => Plan::SetOfRouter,
            Kind::Set(_) | Kind::SetTransaction { .. } => Plan::Set,
            Kind::Use { .. } => Plan::Use,
            Kind::CreateDatabase { .. } => Plan::ExpectKeyspace,
            Kind::Show(Show::Databases) => Plan::ShowKeyspaces,
            Kind::Show(Show::Processlist { full }) => Plan::ShowProcesslist { full: *full },
            Kind::Show(Show::VitrailQueries) => Plan::ShowQueries,
            Kind::Show(Show::VitrailSessions) => Plan::ShowSessions,
            Kind::Show(Show::Grants) => Plan::ShowGrants,
            Kind::Vexplain { from } => Plan::Vexplain { from: *from },
            Kind::Kill(kill) => Plan::Kill(*kill),
            _ => Plan::Forward(access(statement)),
        }
    }
}

fn access(statement: &Statement) -> Access {
    let is_affine = statement.depends_on_previous()
        || matches!(
            statement.kind,
            Kind::Execute { .. }
                | Kind::Deallocate { .. }
                | Kind::Handler
                | Kind::UnlockTables
                | Kind::Xa
        );
    if is_affine {
        Access::Affine
    } else if statement.is_read_only() {
        Access::Read
    } else {
        Access::Write
    }
}

/// Whether the assignment sets a variable that only the router has.
#[must_use]
pub fn is_of_router(assignment: &Assignment) -> bool {
    let name = assignment.name.as_slice();
    let is_of_vitess = matches!(
        name,
        b"transaction_mode" | b"query_timeout" | b"workload" | b"ddl_strategy"
    );
    assignment.scope != Scope::User && (is_of_vitess || name.starts_with(b"vitrail_"))
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Plan::Forward(access) => write!(formatter, "forward {access}"),
            Plan::Transaction(transaction) => write!(formatter, "{transaction}"),
            Plan::Set => write!(formatter, "set"),
            Plan::SetOfRouter => write!(formatter, "set of the router"),
            Plan::Use => write!(formatter, "use"),
            Plan::ExpectKeyspace => write!(formatter, "expect keyspace"),
            Plan::ShowKeyspaces => write!(formatter, "show keyspaces"),
            Plan::ShowProcesslist { full: false } => write!(formatter, "show processlist"),
            Plan::ShowProcesslist { full: true } => write!(formatter, "show full processlist"),
            Plan::ShowQueries => write!(formatter, "show queries"),
            Plan::ShowSessions => write!(formatter, "show sessions"),
            Plan::ShowGrants => write!(formatter, "show grants"),
            Plan::Vexplain { .. } => write!(formatter, "vexplain"),
            Plan::Kill(kill) => {
                let what = if kill.connection {
                    "connection"
                } else {
                    "query"
                };
                match kill.id {
                    Some(id) => write!(formatter, "kill {what} {id}"),
                    None => write!(formatter, "kill {what} by expression"),
                }
            }
            Plan::Refuse(reason) => {
                write!(formatter, "refuse {} {reason:?}", reason.code())
            }
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Access::Read => "read",
            Access::Write => "write",
            Access::Affine => "affine",
        })
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self {
            Transaction::Begin(begin) => {
                let read_only = if begin.read_only { " read only" } else { "" };
                let snapshot = if begin.consistent_snapshot {
                    " snapshot"
                } else {
                    ""
                };
                return write!(formatter, "begin{read_only}{snapshot}");
            }
            Transaction::Commit(completion) => return write!(formatter, "commit{completion}"),
            Transaction::Rollback(completion) => return write!(formatter, "rollback{completion}"),
            Transaction::Savepoint => "savepoint",
            Transaction::RollbackToSavepoint => "rollback to savepoint",
            Transaction::ReleaseSavepoint => "release savepoint",
        };
        formatter.write_str(word)
    }
}

impl fmt::Display for Completion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chain = if self.chain { " chain" } else { "" };
        let release = if self.release { " release" } else { "" };
        write!(formatter, "{chain}{release}")
    }
}
