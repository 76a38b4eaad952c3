//! Sends a request to one server, and forwards its response.
//!
//! It decides when to wait for a new primary, when to retry, and when to report an unknown outcome. It knows nothing of
//! plans or of other participants.

mod acquire;
pub mod attempt;
mod choice;
pub mod diagnostics;
pub mod head;
pub mod hold;
pub mod internal;
mod keyspaces;
pub mod layout;
mod moving;
mod not_run;
pub mod own_account;
mod preparation;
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
use vt_wire::scanner::Answer;

use self::hold::Hold;
use super::analysis::Analysis;
use super::analysis::cache::StatementCache;
use super::catalog::{CatalogCache, Names, Origins};
use super::error::RouterError;
use super::observe::digests::{DigestId, ThreadDigests};
use super::observe::metrics::Metrics;
use super::observe::spans::Sampler;
use super::observe::statement_log::StatementLog;
use super::pool::Pool;
pub use super::pool::place::Target;
use super::pool::settings::Untracked;
use super::state::variables::Defaults;
use super::state::{LockChange, State, TransactionEnd, Visibility};
use super::topology::Topology;
use crate::spans::Span;

/// Longer statements are not read a second time.
const SHORT_LENGTH_MAX: usize = 4096;
/// How long a replica that could not be reached is passed over.
const SHUN_TIME: Duration = Duration::from_secs(1);
/// How long a server is not asked again whether it knows a user of this router alone.
const STRANGER_TIME: Duration = Duration::from_secs(60);

/// What the sessions of one thread share.
#[derive(Debug)]
pub struct Worker {
    pub topology: Topology,
    pub pool: Rc<Pool>,
    pub hold: Arc<Hold>,
    pub metrics: Metrics,
    /// Where this router is: replicas of the same cell are asked first.
    pub cell: Option<CellName>,
    /// A statement that takes longer is ended.
    pub statement_time_max: Option<Duration>,
    /// A client that takes nothing of its answer for so long is left.
    pub client_write_time_max: Duration,
    /// What replicas may answer, for sessions that have not said so themselves.
    pub reads: Defaults,
    pub applied: reads::Applied,
    pub digests: Arc<ThreadDigests>,
    pub statement_log: StatementLog,
    /// `None`: no statement has a span.
    pub sampler: Option<Sampler>,
    pub shunned: RefCell<BTreeMap<Endpoint, Instant>>,
    /// Users of this router alone whom these servers do not know: they come with the routers' account.
    pub strangers: RefCell<BTreeMap<(Endpoint, String), Instant>>,
    pub catalog: CatalogCache,
    pub statements: StatementCache,
    /// The same with a small pool of its own. Sessions that fill the main pool with their transactions could not otherwise get a
    /// connection to take an id.
    pub side: Option<Box<Worker>>,
}

impl Worker {
    #[must_use]
    pub fn side(&self) -> &Worker {
        self.side.as_deref().unwrap_or(self)
    }

    /// Which limit it was, in place of a server's word that the statement was interrupted.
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

    /// Who stands in no other router's file has no account at other servers.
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

/// A command to be carried out.
#[derive(Debug)]
pub struct Request {
    /// Its packets as the client sent them, or as they were put together.
    pub wire: Vec<u8>,
    pub answer: Answer,
    /// Running it twice does no harm.
    pub is_read_only: bool,
    /// See [`Request::writes`].
    pub may_write: bool,
    pub traits: Traits,
    pub untracked: Untracked,
    pub visibility: Visibility,
    /// Keyspaces named in the text; empty: the session's own.
    pub schemas: Vec<String>,
    pub ends_transaction: Option<TransactionEnd>,
    /// It does nothing else, so that it does not matter where the session is.
    pub only_ends: bool,
    /// It sets a savepoint or goes back to one, at every replica set where the transaction is open.
    pub savepoint: Option<Savepoint>,
    /// It takes or releases a lock of GET_LOCK() in a way that can be counted.
    pub lock: Option<Box<LockChange>>,
    /// It asks the server to ask for a file of the client.
    pub uploads: bool,
    /// It is a query of `information_schema` that runs in the keyspace it asks about.
    pub is_detour: bool,
    /// The id in its OK packet is one that it has stored, so LAST_INSERT_ID() stays as it is.
    pub keeps_insert_id: bool,
    /// Under what it is counted.
    pub digest: Option<DigestId>,
    /// What it has to do with a prepared statement.
    pub prepared: Option<PreparedUse>,
    /// It is traced.
    pub span: Option<Box<Span>>,
    /// Where it goes, whatever it names.
    pub target: Option<Target>,
    /// Names in a server's errors and column definitions that clients know otherwise.
    pub names: Option<Rc<Names>>,
    /// For columns that the server reads from a union of shards.
    pub origins: Option<Origins>,
}

impl Request {
    #[must_use]
    pub fn new(wire: Vec<u8>, answer: Answer) -> Self {
        Self {
            wire,
            answer,
            is_read_only: false,
            may_write: false,
            traits: Traits::NONE,
            untracked: Untracked::Nothing,
            visibility: Visibility::All,
            schemas: Vec::new(),
            ends_transaction: None,
            only_ends: false,
            savepoint: None,
            lock: None,
            uploads: false,
            is_detour: false,
            keeps_insert_id: false,
            digest: None,
            prepared: None,
            span: None,
            target: None,
            names: None,
            origins: None,
        }
    }

    /// Takes over what is known of its text.
    pub fn describe(&mut self, analysis: Analysis) {
        self.is_read_only = analysis.is_read_only;
        self.may_write = analysis.may_write;
        self.traits = analysis.traits;
        self.untracked = analysis.untracked;
        self.visibility = analysis.visibility;
        self.schemas = analysis.schemas;
        self.ends_transaction = analysis.ends_transaction;
        self.savepoint = Savepoint::of(&analysis.first.kind);
        self.only_ends = analysis.ends_transaction.is_some();
    }

    /// Whether it may change rows in the open transaction.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.may_write || self.traits.contains(Traits::STORED_FUNCTION)
    }

    /// The kind of a statement that may commit implicitly, if it can be read again.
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

    /// The same, unless it is too long to be read again.
    #[must_use]
    pub fn short_sql(&self, capabilities: Capabilities) -> Option<&[u8]> {
        let is_short = self.wire.len() <= HEADER_LENGTH + SHORT_LENGTH_MAX;
        self.sql(capabilities).filter(|_| is_short)
    }

    /// The prepared statement that it executes or goes on with.
    #[must_use]
    pub fn execution(&self) -> Option<u32> {
        match self.prepared {
            Some(PreparedUse::Execute(id) | PreparedUse::Continue(id)) => Some(id),
            Some(PreparedUse::Prepare(_)) | None => None,
        }
    }
}

/// A command's part in the life of a prepared statement, by the id that the client knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreparedUse {
    Prepare(u32),
    Execute(u32),
    /// FETCH and RESET: only where the statement was executed.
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

/// How carrying out ended when it did not end in an answer.
#[derive(Debug)]
pub enum Failure {
    /// The client gets this error and the session goes on.
    Answer(RouterError),
    /// Part of an answer went out: the error must follow with this sequence id.
    AnswerAfterPart(RouterError, u8),
    /// The session cannot go on.
    Client(io::Error),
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
