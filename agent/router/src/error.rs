//! The errors that the router itself returns, with their number, SQLSTATE and message.
//!
//! Errors from a server keep their own number and SQLSTATE.

mod commit;
mod overload;
mod workflow;

use thiserror::Error;
use vt_planner::sharding::Refusal;
use vt_sql::Unsupported;
use vt_wire::error_code::{
    self, ErrorCode, NET_PACKET_TOO_LARGE, USER_LIMIT_REACHED, WRONG_VALUE_FOR_VARIABLE,
};
use vt_wire::packet::{FrameError, put_packet};
use vt_wire::response::ErrPacket;

pub use self::commit::CommitError;
pub use self::overload::OverloadError;
pub use self::workflow::WorkflowError;

/// The connection broke after the statement was sent, so it may or may not have run.
pub const OUTCOME_UNKNOWN: ErrorCode = 9001;
/// The transaction was lost with its connection, and is rolled back.
pub const TRANSACTION_LOST: ErrorCode = 9002;
/// User variables, temporary tables or locks were lost with their connection.
pub const SESSION_STATE_LOST: ErrorCode = 9003;
/// No primary became available within the hold time limit.
pub const NO_PRIMARY: ErrorCode = 9004;
/// The limit on held statements has been reached.
pub const HOLD_FULL: ErrorCode = 9005;
/// No connection to the server became free in time.
pub const POOL_EXHAUSTED: ErrorCode = 9006;
/// No replica of the requested kind is usable.
pub const NO_REPLICA: ErrorCode = 9007;
/// The server refuses the router's connection.
pub const BACKEND_REFUSED: ErrorCode = 9008;
/// The warnings or row counts of the previous statement are no longer available.
pub const DIAGNOSTICS_LOST: ErrorCode = 9009;
/// The statement names keyspaces of several replica sets.
pub const SEVERAL_REPLICA_SETS: ErrorCode = 9010;
/// The router's memory budget for client commands is used up.
pub const MEMORY_EXHAUSTED: ErrorCode = 9013;
/// The transaction exceeded the router's time limit, and was rolled back.
pub const TRANSACTION_TOO_LONG: ErrorCode = 9012;
/// A transaction over several replica sets was committed on only some of them.
pub const PARTLY_COMMITTED: ErrorCode = 9014;
/// An operator's query rule has refused or stopped the statement.
pub const QUERY_RULE: ErrorCode = 9015;
/// The server is overloaded, so the router has held back or stopped this slow statement.
pub const OVERLOADED: ErrorCode = 9016;
/// The replica has not applied the session's writes, and the statement may not run on the primary instead.
pub const REPLICA_BEHIND: ErrorCode = 9011;
/// MySQL's ER_DB_CREATE_EXISTS.
const DATABASE_EXISTS: ErrorCode = 1007;
/// MySQL's ER_SOURCE_FATAL_ERROR_READING_BINLOG, at which replicas stop trying.
const STREAM_FAILED: ErrorCode = 1236;

/// MySQL's ER_TABLE_DEF_CHANGED, after which applications retry.
const TABLE_DEFINITION_CHANGED: ErrorCode = 1412;
/// MySQL's ER_LOCK_DEADLOCK, after which applications retry the transaction.
const DEADLOCK: ErrorCode = 1213;

/// MySQL's ER_LOCK_WAIT_TIMEOUT.
pub const LOCK_WAIT_TIMEOUT: ErrorCode = 1205;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RouterError {
    #[error(
        "vitrail: outcome unknown: the connection to the primary of {replica_set} broke after the statement was sent; check whether it took effect before you retry"
    )]
    OutcomeUnknown { replica_set: String },
    #[error(
        "vitrail: the transaction was rolled back because its connection to {replica_set} ended: the primary was replaced, or the transaction blocked replication on a replica (applier_wait_max_s); send ROLLBACK and retry the transaction"
    )]
    TransactionLost { replica_set: String },
    #[error("vitrail: {0} has no reachable server; rows of its shards may be missing")]
    LeftOut(String),
    #[error(
        "vitrail: a unique key could not be checked on the primary of {replica_set} (error {cause}), so the statement has changed nothing; send it again"
    )]
    KeyUnconfirmed {
        replica_set: String,
        cause: ErrorCode,
    },
    #[error(
        "vitrail: it is not known whether the transaction was committed when the connection to the primary of {replica_set} broke; send ROLLBACK, and check whether it took effect before you retry"
    )]
    TransactionUnknown { replica_set: String },
    #[error(
        "vitrail: the transaction was rolled back because it was open for more than {limit_ms} ms, the router's limit (transaction_time_max_s); send ROLLBACK"
    )]
    TransactionTooLong { limit_ms: u64 },
    #[error(
        "vitrail: user variables, temporary tables and locks of this session were lost with the connection to {replica_set}; set them again"
    )]
    SessionStateLost { replica_set: String },
    #[error(
        "vitrail: replica set {replica_set} had no primary that accepts statements for {waited_ms} ms; see: vtctl replica-set show {replica_set}"
    )]
    NoPrimary { replica_set: String, waited_ms: u64 },
    #[error(
        "vitrail: {held} statements are already waiting for the new primary of {replica_set}; retry later"
    )]
    HoldFull { replica_set: String, held: usize },
    #[error(
        "vitrail: all {size} connections of this router thread to {endpoint} were in use for {waited_ms} ms; raise server_connections_max in [router], or shorten transactions"
    )]
    PoolExhausted {
        endpoint: String,
        size: usize,
        waited_ms: u64,
    },
    #[error(
        "vitrail: {waiting} statements are waiting for the {size} connections of this router thread to {endpoint}; this one would wait {expected_ms} ms, and the limit is {limit_ms} ms; send fewer statements at a time, or retry later"
    )]
    QueueTooLong {
        endpoint: String,
        size: usize,
        waiting: usize,
        expected_ms: u64,
        limit_ms: u64,
    },
    #[error("vitrail: no healthy {kind} in replica set {replica_set}; see: vtctl tablet list")]
    NoReplica {
        replica_set: String,
        kind: &'static str,
    },
    #[error(
        "vitrail: the replica of {replica_set} that must run this statement did not catch up with the session's writes within {waited_ms} ms; retry, or read from the primary"
    )]
    ReplicaBehind { replica_set: String, waited_ms: u64 },
    #[error("vitrail: the server at {endpoint} refuses the router's connection: {reason}")]
    BackendRefused { endpoint: String, reason: String },
    #[error(
        "vitrail: the server at {endpoint} did not get the account and rights of user '{user}' within {waited_ms} ms; search its agent's log for: settle-users"
    )]
    UserUnknownThere {
        endpoint: String,
        user: String,
        waited_ms: u64,
    },
    #[error(
        "vitrail: user '{0}' has the name of an internal account, so servers cannot enforce its rights; create a user with another name: vtctl user create"
    )]
    UserReserved(String),
    /// A server's error, passed on unchanged, from a command that the router sent for the client's statement.
    #[error("{message}")]
    OfServer {
        code: ErrorCode,
        sql_state: [u8; 5],
        message: String,
    },
    #[error(
        "vitrail: the warnings, ROW_COUNT() and FOUND_ROWS() of the last statement are no longer available; read them in the same transaction"
    )]
    DiagnosticsLost,
    #[error(
        "vitrail: the shards or routing rules of keyspace {0} changed while the statement was running; run it again"
    )]
    RoutingChanged(String),
    #[error(transparent)]
    Workflow(#[from] WorkflowError),
    #[error(transparent)]
    Overload(#[from] OverloadError),
    #[error(
        "vitrail: XA statements must run on the primary, and this session would send them to a replica; select the keyspace without @replica"
    )]
    XaOnReplica,
    #[error(
        "vitrail: the statement needs several replica sets ({first} and {second}); send one statement to each, and if the session has a transaction, user variables or locks on one, use another session for the other"
    )]
    SeveralReplicaSets { first: String, second: String },
    #[error(
        "vitrail: no single server can answer this information_schema query (it covers keyspaces such as {0}); select one keyspace first, or filter on table_schema = 'NAME', without DATABASE(), variables and other tables"
    )]
    MetadataApart(String),
    #[error(
        "vitrail: the transaction is committed on {committed}, and not on {failed}; check the data before you retry"
    )]
    PartlyCommitted { committed: String, failed: String },
    #[error(
        "vitrail: outcome unknown: the connection to the primary of {first} broke during COMMIT, so the transaction may be committed there; it was rolled back on {others}; check the data before you retry"
    )]
    FirstCommitUnknown { first: String, others: String },
    #[error(
        "vitrail: an intermediate result of the statement exceeds the router's limit ({0} bytes); add conditions that select fewer rows"
    )]
    AnswerTooLong(usize),
    #[error(
        "vitrail: with its values filled in, the statement for a shard exceeds the maximum packet size ({0} bytes); send fewer or shorter values at once, or raise max_allowed_packet and packet_max_mb in [router]"
    )]
    ShardStatementTooLong(usize),
    #[error("vitrail: the vschema of {keyspace} was not changed: {reason}")]
    VschemaUnchanged { keyspace: String, reason: String },
    #[error(
        "vitrail: VEXPLAIN PLAN and QUERIES work only in a sharded keyspace; use plain VEXPLAIN to see where other statements go"
    )]
    VexplainElsewhere,
    #[error(
        "vitrail: VEXPLAIN ALL and TRACE, and QUERIES of a write, are not supported yet; use VEXPLAIN PLAN"
    )]
    VexplainUnknown,
    #[error("No database selected")]
    NoDatabase,
    #[error("vitrail: no keyspace is known yet; create one with: vtctl keyspace create")]
    NoKeyspace,
    #[error(
        "vitrail: a named lock needs a database, because those of {0} are on another replica set; run USE first"
    )]
    LockWithoutDatabase(String),
    #[error("{prefix}{0}", prefix = if .0.is_mysqls() { "" } else { "vitrail: " })]
    OverShards(Refusal),
    #[error("Can't create database '{0}'; database exists")]
    DatabaseExists(String),
    #[error("vitrail: keyspace {keyspace}: {reason}")]
    Keyspace { keyspace: String, reason: String },
    #[error("Unknown database '{0}'")]
    UnknownDatabase(String),
    #[error("Access denied for user '{user}'@'{host}' (using password: {})", if *using_password { "YES" } else { "NO" })]
    AccessDenied {
        user: String,
        host: String,
        using_password: bool,
    },
    #[error("Access denied for user '{user}'@'%' to database '{database}'")]
    DatabaseDenied { user: String, database: String },
    #[error(
        "vitrail: user '{user}' lacks the right {lacking} in {place}; an operator can grant it: vtctl user grant {user} {lacking} {place}"
    )]
    RightMissing {
        user: String,
        lacking: String,
        place: String,
    },
    #[error(
        "User '{user}' has exceeded the 'max_user_connections' resource (current value: {limit})"
    )]
    UserConnections { user: String, limit: u32 },
    #[error(
        "User '{user}' has exceeded the 'max_statements_per_second' resource (current value: {limit})"
    )]
    UserStatements { user: String, limit: u32 },
    #[error("vitrail: user '{0}' was dropped, so its sessions are closed")]
    UserDropped(String),
    #[error("Connections using insecure transport are prohibited by this router; connect with TLS")]
    TlsRequired,
    #[error("Unknown prepared statement handler ({0}) given to mysql_stmt_precheck")]
    UnknownStatement(u32),
    #[error("The statement ({0}) has no open cursor.")]
    NoOpenCursor(u32),
    #[error("This command is not supported in the prepared statement protocol yet")]
    NotPreparable,
    #[error("vitrail: more than {0} prepared statements in one session; close some")]
    TooManyStatements(usize),
    #[error(
        "vitrail: the types of a statement's parameters, with the names of its query attributes, take more than {} KiB; shorten the names", .0 >> 10
    )]
    TypesTooLong(usize),
    #[error("vitrail: the router does not support {0}")]
    CommandRefused(&'static str),
    #[error(
        "vitrail: reading the binary log by file and position is not supported, because positions change in a failover; use GTIDs: SOURCE_AUTO_POSITION = 1, or mysqlbinlog --read-from-remote-source=BINLOG-DUMP-GTIDS"
    )]
    DumpByFile,
    #[error("vitrail: {0}")]
    Stream(String),
    #[error("{}", .0.message())]
    Unsupported(Unsupported),
    #[error(
        "vitrail: USE, KILL, VEXPLAIN, SHOW DATABASES, SHOW GRANTS, SHOW PROCESSLIST, SHOW VITRAIL and SET vitrail_... cannot be part of a multi-statement query; send them separately"
    )]
    NotAmongSeveral,
    #[error(
        "vitrail: PREPARE ... FROM @variable cannot be part of a multi-statement query that has LOAD DATA LOCAL, because the router must read the variable first; send it separately"
    )]
    VariableAmongSeveral,
    #[error(
        "vitrail: a SET of the character set or of sql_mode may change how the rest of a multi-statement query is parsed; send it separately"
    )]
    ReadingChanges,
    #[error(
        "vitrail: the router cannot evaluate this value for session_track_system_variables; set it to a string literal"
    )]
    UnknownReports,
    #[error(
        "vitrail: this form of SHOW DATABASES is not supported by the router; use SHOW DATABASES [LIKE 'pattern']"
    )]
    ShowFilter,
    #[error("Unknown system variable '{0}'")]
    UnknownVariable(String),
    #[error("Variable '{0}' is a SESSION variable and can't be used with SET GLOBAL")]
    SessionVariable(String),
    #[error("vitrail: variable '{name}' takes a whole number from 0 to {max}, or DEFAULT")]
    WrongValue { name: String, max: u64 },
    #[error(
        "vitrail: one SET cannot mix router variables and MySQL variables; set them in separate statements"
    )]
    MixedVariables,
    #[error("Unknown thread id: {0}")]
    KillUnknown(u64),
    #[error("You are not owner of thread {0}")]
    KillDenied(u64),
    #[error(
        "Unknown thread id: {id}; vitrail: this router has no such session, and could not ask all other routers: {reason}; see: vtctl session list"
    )]
    KillUnsure { id: u64, reason: String },
    #[error(
        "vitrail: {routers} each have a session {id}; send KILL to the router that you mean, or run: vtctl session kill"
    )]
    KillAmbiguous { id: u64, routers: String },
    #[error("Query execution was interrupted")]
    Interrupted,
    #[error("Session was killed.")]
    Killed,
    #[error("vitrail: the statement timed out after {limit_ms} ms, the router's limit ({setting})")]
    StatementTooLong {
        limit_ms: u64,
        setting: &'static str,
    },
    #[error("vitrail: variable '{name}' takes {choices}")]
    WrongChoice { name: String, choices: &'static str },
    #[error("vitrail: directive {0}")]
    WrongDirective(String),
    #[error(transparent)]
    Commit(#[from] CommitError),
    #[error(
        "Deadlock found when trying to get lock; try restarting transaction; vitrail: it spans several connections or replica sets, and this was the youngest transaction in it"
    )]
    Deadlock,
    #[error(
        "vitrail: transaction_mode cannot change inside a transaction; send COMMIT or ROLLBACK first"
    )]
    ModeInTransaction,
    #[error(
        "vitrail: multi-db transaction attempted: [{first} {second}]; with transaction_mode 'single' a transaction can write to only one replica set"
    )]
    SecondWriter { first: String, second: String },
    #[error(
        "vitrail: a routing rule redirects table {0}, and cannot be applied to this statement; name the rule's target table, or send a single SELECT, INSERT, UPDATE or DELETE"
    )]
    Unroutable(String),
    #[error(
        "vitrail: a routing rule redirects table {0}, and matches that name only in UTF-8; connect with utf8mb4, or name the rule's target table"
    )]
    NameCharset(String),
    #[error("vitrail: KILL needs a literal connection id, as returned by CONNECTION_ID()")]
    KillExpression,
    #[error(
        "vitrail: running commands and prepared statements have used up this router's memory limit of {limit_mib} MiB (memory_max_mb in [router]); send less data at a time, or retry later"
    )]
    MemoryExhausted { limit_mib: usize },
    #[error("Got a packet bigger than {0} bytes")]
    PacketTooLarge(usize),
    #[error("Got packets out of order")]
    PacketsOutOfOrder,
    #[error("Malformed communication packet: {0}")]
    Malformed(&'static str),
    #[error("vitrail: this address is in proxy_protocol_from, so it must send a PROXY header: {0}")]
    ProxyHeader(&'static str),
    #[error("Too many connections")]
    TooManyConnections,
    #[error("vitrail: this router is shutting down; connect again")]
    Draining,
    #[error(
        "vitrail: the server at {endpoint} sent a reply that the router cannot parse: {reason}"
    )]
    BackendProtocol {
        endpoint: String,
        reason: &'static str,
    },
}

impl RouterError {
    /// Refuses something that sharded keyspaces do not support.
    pub(crate) fn construct(what: impl Into<String>) -> Self {
        Self::OverShards(Refusal::Construct(what.into()))
    }

    /// An error that the router gives under one of MySQL's numbers.
    pub(crate) fn of_server(code: ErrorCode, state: &[u8; 5], message: impl Into<String>) -> Self {
        Self::OfServer {
            code,
            sql_state: *state,
            message: message.into(),
        }
    }

    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::OutcomeUnknown { .. } | Self::TransactionUnknown { .. } => OUTCOME_UNKNOWN,
            Self::FirstCommitUnknown { .. } => OUTCOME_UNKNOWN,
            Self::TransactionLost { .. } => TRANSACTION_LOST,
            Self::TransactionTooLong { .. } => TRANSACTION_TOO_LONG,
            Self::SessionStateLost { .. } => SESSION_STATE_LOST,
            Self::NoPrimary { .. } | Self::LeftOut(_) | Self::KeyUnconfirmed { .. } => NO_PRIMARY,
            Self::HoldFull { .. } => HOLD_FULL,
            Self::PoolExhausted { .. } | Self::QueueTooLong { .. } => POOL_EXHAUSTED,
            Self::NoReplica { .. } => NO_REPLICA,
            Self::ReplicaBehind { .. } => REPLICA_BEHIND,
            Self::BackendRefused { .. } | Self::BackendProtocol { .. } => BACKEND_REFUSED,
            Self::UserReserved(_) | Self::UserUnknownThere { .. } => BACKEND_REFUSED,
            Self::OfServer { code, .. } => *code,
            Self::DiagnosticsLost => DIAGNOSTICS_LOST,
            Self::RoutingChanged(_) => TABLE_DEFINITION_CHANGED,
            Self::SeveralReplicaSets { .. } | Self::MetadataApart(_) => SEVERAL_REPLICA_SETS,
            Self::PartlyCommitted { .. } => PARTLY_COMMITTED,
            Self::AnswerTooLong(_) => error_code::TOO_BIG_SELECT,
            Self::XaOnReplica => error_code::OPTION_PREVENTS_STATEMENT,
            Self::DatabaseExists(_) => DATABASE_EXISTS,
            Self::UnknownDatabase(_) => error_code::BAD_DATABASE,
            Self::AccessDenied { .. } | Self::UserDropped(_) => error_code::ACCESS_DENIED,
            Self::DatabaseDenied { .. } => error_code::DATABASE_ACCESS_DENIED,
            Self::RightMissing { .. } => error_code::TABLE_ACCESS_DENIED,
            Self::UserConnections { .. } | Self::UserStatements { .. } => USER_LIMIT_REACHED,
            Self::TlsRequired => error_code::SECURE_TRANSPORT_REQUIRED,
            Self::UnknownStatement(_) => error_code::UNKNOWN_STATEMENT_HANDLER,
            Self::NoOpenCursor(_) => error_code::NO_OPEN_CURSOR,
            Self::NotPreparable => error_code::UNSUPPORTED_PREPARED,
            Self::TooManyStatements(_) => error_code::TOO_MANY_STATEMENTS,
            Self::CommandRefused(_) | Self::DumpByFile => error_code::UNKNOWN_COMMAND,
            Self::Stream(_) => STREAM_FAILED,
            Self::Unsupported(reason) => reason.code(),
            Self::OverShards(refusal) => refusal.code(),
            Self::NoDatabase => error_code::NO_DATABASE_SELECTED,
            Self::VschemaUnchanged { .. } | Self::Keyspace { .. } => error_code::UNKNOWN_ERROR,
            Self::Workflow(error) => error.code(),
            Self::Overload(error) => error.code(),
            Self::Commit(error) => error.code(),
            Self::Deadlock => DEADLOCK,
            Self::VexplainElsewhere | Self::VexplainUnknown => error_code::NOT_SUPPORTED_YET,
            Self::NoKeyspace | Self::ModeInTransaction => error_code::NOT_SUPPORTED_YET,
            Self::Unroutable(_) | Self::NameCharset(_) => error_code::NOT_SUPPORTED_YET,
            Self::LockWithoutDatabase(_) | Self::TypesTooLong(_) => error_code::NOT_SUPPORTED_YET,
            Self::SecondWriter { .. }
            | Self::NotAmongSeveral
            | Self::VariableAmongSeveral
            | Self::ReadingChanges
            | Self::UnknownReports
            | Self::ShowFilter
            | Self::MixedVariables => error_code::NOT_SUPPORTED_YET,
            Self::UnknownVariable(_) => error_code::UNKNOWN_SYSTEM_VARIABLE,
            Self::SessionVariable(_) => error_code::LOCAL_VARIABLE,
            Self::WrongValue { .. } | Self::WrongChoice { .. } => WRONG_VALUE_FOR_VARIABLE,
            Self::WrongDirective(_) => WRONG_VALUE_FOR_VARIABLE,
            Self::KillUnknown(_) | Self::KillUnsure { .. } => error_code::NO_SUCH_THREAD,
            Self::KillAmbiguous { .. } | Self::KillExpression => error_code::NO_SUCH_THREAD,
            Self::KillDenied(_) => error_code::KILL_DENIED,
            Self::Interrupted => error_code::QUERY_INTERRUPTED,
            Self::StatementTooLong { .. } => error_code::QUERY_TIMEOUT,
            Self::Killed => error_code::SESSION_WAS_KILLED,
            Self::MemoryExhausted { .. } => MEMORY_EXHAUSTED,
            Self::PacketTooLarge(_) | Self::ShardStatementTooLong(_) => NET_PACKET_TOO_LARGE,
            Self::PacketsOutOfOrder => error_code::PACKETS_OUT_OF_ORDER,
            Self::Malformed(_) => error_code::MALFORMED_PACKET,
            Self::ProxyHeader(_) => error_code::HANDSHAKE_ERROR,
            Self::TooManyConnections => error_code::TOO_MANY_CONNECTIONS,
            Self::Draining => error_code::SERVER_SHUTDOWN,
        }
    }

    #[must_use]
    pub fn sql_state(&self) -> [u8; 5] {
        match self {
            // Frameworks retry a transaction that fails with SQLSTATE 40001.
            Self::TransactionLost { .. }
            | Self::Deadlock
            | Self::Commit(
                CommitError::RolledBack(_)
                | CommitError::SnapshotConflict
                | CommitError::NoSnapshot(_),
            )
            | Self::Workflow(WorkflowError::SwitchedInTransaction(_)) => *b"40001",
            Self::Commit(CommitError::UnknownXid) => *b"XAE04",
            Self::Unsupported(reason) => *reason.sql_state(),
            Self::OverShards(refusal) => *refusal.sql_state(),
            Self::OfServer { sql_state, .. } => *sql_state,
            other => *error_code::sql_state(other.code()),
        }
    }

    /// Appends the ERR packet with the given sequence id.
    pub fn put(&self, out: &mut Vec<u8>, sequence: u8) {
        put_packet(out, sequence, &self.payload());
    }

    /// The payload of the ERR packet.
    #[must_use]
    pub fn payload(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        let message = self.to_string();
        ErrPacket {
            code: self.code(),
            sql_state: self.sql_state(),
            message: message.as_bytes(),
        }
        .put(&mut payload);
        payload
    }
}

impl From<ErrPacket<'_>> for RouterError {
    fn from(error: ErrPacket<'_>) -> Self {
        Self::OfServer {
            code: error.code,
            sql_state: error.sql_state,
            message: String::from_utf8_lossy(error.message).into_owned(),
        }
    }
}

impl From<FrameError> for RouterError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::TooLong { limit_bytes } => Self::PacketTooLarge(limit_bytes),
            FrameError::OutOfOrder { .. } => Self::PacketsOutOfOrder,
        }
    }
}

impl From<vt_wire::Malformed> for RouterError {
    fn from(error: vt_wire::Malformed) -> Self {
        Self::Malformed(error.0)
    }
}
