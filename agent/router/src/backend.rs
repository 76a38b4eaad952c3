//! Sends a request to one server, and forwards its response.
//!
//! It decides when to wait for a new primary, when to retry, and when to report an unknown outcome. It knows nothing of
//! plans or of other participants.

mod acquire;
pub mod at_once;
pub mod attempt;
mod choice;
pub mod closings;
pub mod deferred;
pub mod diagnostics;
pub mod fence;
mod habits;
pub mod head;
pub mod hold;
pub mod internal;
mod keyspaces;
pub mod layout;
pub mod moving;
pub mod neighbours;
mod not_run;
pub mod own_account;
mod preparation;
pub mod prologue;
pub mod reads;
pub mod relay;
pub mod renamed;
pub mod retry;
pub mod route;
pub mod settle;
pub mod single;
pub mod sink;
pub mod streams;
pub mod user_variable;
pub mod watch;
pub mod xa;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vt_planner::sharding::Refusal;
use vt_proto::ids::CellName;
use vt_proto::topology::Endpoint;
use vt_sql::{Kind, Traits, classify};
use vt_wire::Capabilities;
use vt_wire::command::Command;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::prepared::PARAMETER_COUNT_AVAILABLE;
use vt_wire::scanner::Answer;

use self::attempt::Progress;
use self::hold::Hold;
use super::analysis::Analysis;
use super::analysis::cache::StatementCache;
use super::catalog::{CatalogCache, Names, Origins, Reach};
use super::error::CommitError;
use super::error::RouterError;
use super::observe::digests::{DigestId, ThreadDigests};
use super::observe::metrics::Metrics;
use super::observe::spans::Sampler;
use super::observe::statement_log::StatementLog;
use super::pool::Pool;
pub use super::pool::place::Target;
use super::pool::settings::Untracked;
use super::state::variables::Defaults;
use super::state::{Lease, LockChange, State, TransactionEnd, Visibility};
use super::topology::Topology;
use crate::spans::Span;

/// The length in bytes above which the router does not parse a statement a second time.
const SHORT_LENGTH_MAX: usize = 4096;
/// How long an unreachable replica is skipped.
const SHUN_TIME: Duration = Duration::from_secs(1);
/// How long the router remembers that a server has no account for a user of this router's local file.
const STRANGER_TIME: Duration = Duration::from_secs(60);

/// The state shared by the sessions of one thread.
#[derive(Debug)]
pub struct Worker {
    pub topology: Topology,
    pub pool: Rc<Pool>,
    pub hold: Arc<Hold>,
    pub metrics: Metrics,
    /// This router's cell. Replicas in the same cell are preferred.
    pub cell: Option<CellName>,
    /// Statements that run longer than this are killed.
    pub statement_time_max: Option<Duration>,
    /// A client that reads none of its response for this long is disconnected.
    pub client_write_time_max: Duration,
    /// The default settings for replica reads, for sessions that have not set their own.
    pub reads: Defaults,
    pub applied: reads::Applied,
    pub digests: Arc<ThreadDigests>,
    pub statement_log: StatementLog,
    /// Selects the statements to trace. `None` disables tracing.
    pub sampler: Option<Sampler>,
    pub shunned: RefCell<BTreeMap<Endpoint, Instant>>,
    /// The (server, user) pairs where a user of this router's local file has no account, and uses the routers' own.
    pub strangers: RefCell<BTreeMap<(Endpoint, String), Instant>>,
    pub catalog: CatalogCache,
    pub closings: Arc<closings::Closings>,
    pub habits: habits::Habits,
    pub statements: StatementCache,
    /// A second worker with its own small pool. Without it, sessions whose transactions fill the main pool could not
    /// get a connection to generate an id.
    pub side: Option<Box<Worker>>,
}

impl Worker {
    #[must_use]
    pub fn side(&self) -> &Worker {
        self.side.as_deref().unwrap_or(self)
    }

    /// The error that names the exceeded time limit. It replaces MySQL's "query interrupted" error.
    #[must_use]
    pub fn too_long(&self) -> RouterError {
        let limit = self.statement_time_max.unwrap_or_default();
        let limit_ms = limit.as_millis() as u64;
        RouterError::StatementTooLong {
            limit_ms,
            setting: "statement_time_max_s",
        }
    }

    pub fn shun(&self, endpoint: &Endpoint) {
        self.shunned
            .borrow_mut()
            .insert(endpoint.clone(), Instant::now() + SHUN_TIME);
    }

    /// Records that a server has no account for this user, who exists only in this router's file.
    pub fn note_stranger(&self, endpoint: &Endpoint, user: &str) {
        let until = Instant::now() + STRANGER_TIME;
        let key = (endpoint.clone(), user.to_owned());
        self.strangers.borrow_mut().insert(key, until);
    }

    #[must_use]
    pub fn is_stranger(&self, endpoint: &Endpoint, user: &str) -> bool {
        let mut strangers = self.strangers.borrow_mut();
        if strangers.is_empty() {
            return false;
        }
        let now = Instant::now();
        strangers.retain(|_, until| *until > now);
        strangers.contains_key(&(endpoint.clone(), user.to_owned()))
    }

    #[must_use]
    pub fn is_shunned(&self, endpoint: &Endpoint) -> bool {
        let mut shunned = self.shunned.borrow_mut();
        if shunned.is_empty() {
            return false;
        }
        let now = Instant::now();
        shunned.retain(|_, until| *until > now);
        shunned.contains_key(endpoint)
    }
}

/// A command to send to a server.
#[derive(Debug)]
pub struct Request {
    /// The command's packets, as the client sent them or as the router built them.
    pub wire: Vec<u8>,
    pub answer: Answer,
    /// Whether the request is safe to run twice.
    pub is_read_only: bool,
    /// Whether the statement may change rows, not counting stored functions; see [`Request::writes`].
    pub may_write: bool,
    /// Whether it is, or is a part of, a client's read of a table without locks.
    pub reads_snapshot: bool,
    /// Whether it calls a stored function that uses tables, although `traits` does not say so.
    pub runs_program: bool,
    /// The rows that it may read or write.
    pub reach: Reach,
    pub traits: Traits,
    pub untracked: Untracked,
    pub visibility: Visibility,
    /// The keyspaces named in the text. Empty means the session's current keyspace.
    pub schemas: Vec<String>,
    pub ends_transaction: Option<TransactionEnd>,
    /// The request only ends the transaction, so the session's current database does not matter.
    pub only_ends: bool,
    /// Set for a savepoint statement, which runs on every replica set where the transaction is open.
    pub savepoint: Option<Savepoint>,
    /// Set if the request takes or releases a GET_LOCK() lock in a way that the router can count.
    pub lock: Option<Box<LockChange>>,
    /// Whether this is LOAD DATA LOCAL, for which the server requests a file from the client.
    pub uploads: bool,
    /// Whether this is DDL of which other routers must hear before the client does.
    pub outdates: bool,
    /// The file for the router's own LOAD DATA LOCAL.
    pub file: Option<Rc<[u8]>>,
    /// Whether the statement may be sent later, together with the next one.
    pub may_wait: bool,
    /// Whether the text has several of the router's statements, which the caller undoes together if one fails.
    pub is_batch: bool,
    /// Whether this is an `information_schema` query that runs in the keyspace it asks about.
    pub is_detour: bool,
    /// The id in the OK packet was stored explicitly, not generated, so LAST_INSERT_ID() must not change.
    pub keeps_insert_id: bool,
    /// The digest under which the statement is counted in the statistics.
    pub digest: Option<DigestId>,
    /// How the request uses a prepared statement, if it does.
    pub prepared: Option<PreparedUse>,
    /// The tracing span, if the request is traced.
    pub span: Option<Box<Span>>,
    /// An explicit destination, which overrides the keyspaces that the text names.
    pub target: Option<Target>,
    /// The schema names to translate for the client in a server's errors and column definitions.
    pub names: Option<Rc<Names>>,
    /// The original column definitions for columns that the server reads from a union of shards.
    pub origins: Option<Origins>,
    /// Set if the short path has already found the connection for the first attempt.
    pub begun: Option<Box<Begun>>,
    pub prologue: Option<Box<prologue::Prologue>>,
}

/// How far the short path has come with a request.
#[derive(Debug)]
pub struct Begun {
    pub lease: Lease,
    pub started: std::time::Instant,
    pub progress: Progress,
}

impl Request {
    /// Whether the command has this name, even inside a string or a longer name.
    fn names(&self, name: &str) -> bool {
        let mut parts = self.wire.windows(name.len());
        parts.any(|it| it == name.as_bytes())
    }

    #[must_use]
    pub fn new(wire: Vec<u8>, answer: Answer) -> Self {
        Self {
            wire,
            answer,
            is_read_only: false,
            may_write: false,
            reads_snapshot: false,
            runs_program: false,
            reach: Reach::ALL,
            traits: Traits::NONE,
            untracked: Untracked::Nothing,
            visibility: Visibility::All,
            schemas: Vec::new(),
            ends_transaction: None,
            only_ends: false,
            savepoint: None,
            lock: None,
            uploads: false,
            outdates: false,
            file: None,
            may_wait: false,
            is_batch: false,
            is_detour: false,
            keeps_insert_id: false,
            digest: None,
            prepared: None,
            span: None,
            target: None,
            names: None,
            origins: None,
            begun: None,
            prologue: None,
        }
    }

    /// Copies the analysis of the request's SQL into the request.
    pub fn describe(&mut self, analysis: &Analysis) {
        self.is_read_only = analysis.is_read_only;
        self.may_write = analysis.may_write;
        self.reads_snapshot = analysis.reads_snapshot;
        self.traits = analysis.traits;
        self.untracked = analysis.untracked;
        self.visibility = analysis.visibility;
        self.schemas.clone_from(&analysis.schemas);
        self.ends_transaction = analysis.ends_transaction;
        self.savepoint = Savepoint::of(&analysis.first.kind);
        self.only_ends = analysis.ends_transaction.is_some();
    }

    /// Whether it may change rows in the open transaction.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.may_write || self.traits.contains(Traits::STORED_FUNCTION)
    }

    /// The kind of the statement, if it may commit implicitly and is short enough to parse again.
    #[must_use]
    pub fn committing_kind(&self, state: &State) -> Option<Kind> {
        let commits = self.traits.contains(Traits::IMPLICIT_COMMIT);
        let sql = self
            .short_sql(state.common.capabilities)
            .filter(|_| commits)?;
        let statement = classify(sql, &state.common.lex);
        statement.rest.is_none().then_some(statement.kind)
    }

    /// The statement, if this is a COM_QUERY.
    #[must_use]
    pub fn sql(&self, capabilities: Capabilities) -> Option<&[u8]> {
        match Command::parse(self.wire.get(HEADER_LENGTH..)?, capabilities) {
            Ok(Command::Query(sql)) => Some(sql),
            _ => None,
        }
    }

    /// Like `sql`, but `None` if the statement is too long to parse again.
    #[must_use]
    pub fn short_sql(&self, capabilities: Capabilities) -> Option<&[u8]> {
        let is_short = self.wire.len() <= HEADER_LENGTH + SHORT_LENGTH_MAX;
        self.sql(capabilities).filter(|_| is_short)
    }

    /// The id of the prepared statement that this request executes, fetches from or resets.
    #[must_use]
    pub fn execution(&self) -> Option<u32> {
        match self.prepared {
            Some(PreparedUse::Execute(id) | PreparedUse::Continue(id)) => Some(id),
            Some(PreparedUse::Prepare(_)) | None => None,
        }
    }

    /// Whether it executes a prepared statement, and asks for a cursor.
    #[must_use]
    pub fn wants_cursor(&self) -> bool {
        // The flags follow the command's byte and the statement's id.
        let flags = || self.wire.get(HEADER_LENGTH + 5).copied().unwrap_or(0);
        matches!(self.prepared, Some(PreparedUse::Execute(_)))
            && flags() & !PARAMETER_COUNT_AVAILABLE != 0
    }
}

/// What a command does with a prepared statement, identified by the client's statement id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreparedUse {
    Prepare(u32),
    Execute(u32),
    /// FETCH or RESET, which must go to the connection that executed the statement.
    Continue(u32),
}

impl PreparedUse {
    #[must_use]
    pub fn id(self) -> u32 {
        match self {
            Self::Prepare(id) | Self::Execute(id) | Self::Continue(id) => id,
        }
    }
}

/// What a savepoint statement does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Savepoint {
    /// SAVEPOINT and RELEASE SAVEPOINT
    Mark,
    /// The router's own SAVEPOINT before a statement. Only the servers that the statement reaches need it.
    BeforeStatement,
    RollBack,
}

impl Savepoint {
    #[must_use]
    pub fn of(kind: &Kind) -> Option<Self> {
        match kind {
            Kind::Savepoint { .. } | Kind::ReleaseSavepoint { .. } => Some(Self::Mark),
            Kind::RollbackToSavepoint { .. } => Some(Self::RollBack),
            _ => None,
        }
    }
}

/// How a request failed without a complete response from the server.
#[derive(Debug)]
pub enum Failure {
    /// The client gets this error and the session goes on.
    Answer(RouterError),
    /// Part of a response was already sent, so the error must use this sequence id.
    AnswerAfterPart(RouterError, u8),
    /// The client connection failed, which ends the session.
    Client(io::Error),
}

impl From<CommitError> for Failure {
    fn from(error: CommitError) -> Self {
        Self::Answer(error.into())
    }
}

impl From<RouterError> for Failure {
    fn from(error: RouterError) -> Self {
        Self::Answer(error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        RouterError::OverShards(refusal).into()
    }
}
