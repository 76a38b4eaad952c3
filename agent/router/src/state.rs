//! The state of one session as plain data: everything needed to continue it on another connection.
//!
//! It holds the connection that the session is bound to, but does no I/O on it.

mod changes;
mod database;
mod locks;
mod pins;
mod prepared;
mod session_wide;
mod timer;
mod transaction;
pub mod variables;
mod written;

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use vt_agent_core::notes::Touches;
use vt_proto::atomic_commit::Xid;
use vt_proto::epoch::Revision;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;
use vt_proto::user::User;
use vt_sql::{ClientCharset, LexOptions, syntax::Modes};
use vt_wire::{Capabilities, ServerStatus, collation};

pub use self::transaction::{Broken, Joined, TransactionEnd};
use self::variables::Variables;
use super::error::{OverloadError, RouterError};
use super::observe::digests::DigestId;
use super::observe::processlist::{KeptFor, Process, Slot};
use super::overload::work::Work;
use super::pool::bucket::Bucket;
use super::pool::connection::Connection;
use super::pool::insert_id::LastInsertId;
use super::pool::place::{ServerPlace, Target};
use super::pool::settings::Settings;

pub use database::{Database, Role, SYSTEM_SCHEMAS, parse_database};
pub use locks::{LockChange, Locks};
pub use pins::{Pins, TemporaryTable, Xa};
pub use prepared::{NamedStatement, PREPARE_TEXT_OFFSET, Prepared};
pub use session_wide::{Account, CommonState};
pub use timer::Timer;
pub use written::{Writes, Written};

/// Capabilities that the client and the server of a session must share: they change what packets mean.
pub const SHARED_CAPABILITIES: Capabilities = Capabilities::FOUND_ROWS
    .with(Capabilities::IGNORE_SPACE)
    .with(Capabilities::MULTI_STATEMENTS)
    .with(Capabilities::MULTI_RESULTS)
    .with(Capabilities::PS_MULTI_RESULTS)
    .with(Capabilities::DEPRECATE_EOF)
    .with(Capabilities::OPTIONAL_RESULTSET_METADATA)
    .with(Capabilities::LOCAL_FILES)
    .with(Capabilities::QUERY_ATTRIBUTES);

/// Whether a statement that runs on a replica could read its session's earlier writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// The statement reads no rows: SET, COMMIT, ROLLBACK.
    Nothing,
    /// A write. On a replica it can only change temporary tables, which only a session with a pinned connection has.
    WithTemporaryTables,
    /// The statement reads, or begins a transaction that may read.
    All,
}

/// A server connection that is reserved for this session, and the server and schema that it is for.
#[derive(Debug)]
pub struct Lease {
    pub connection: Box<Connection>,
    pub place: Rc<ServerPlace>,
}

/// What a client's login says about how it reads the binary log.
#[derive(Debug, Clone, Copy, Default)]
pub struct StreamClient {
    /// It is a MySQL server that replicates.
    pub is_replica: bool,
    /// It has declared that it does not need the rows that cascades change.
    pub waives_cascades: bool,
}

/// One client's session.
#[derive(Debug)]
pub struct State {
    pub id: u64,
    /// The session's entry in the process list.
    pub process: Arc<Process>,
    /// The running statement or transaction. All connections of the session share it.
    pub work: Rc<Work>,
    pub user: String,
    pub common: CommonState,
    /// Set for the router's own statements on a keyspace's tables: the account that they run with.
    pub keyspace_account: Option<Arc<User>>,
    /// The client has chosen which system variables the server reports (`session_track_system_variables`).
    pub chooses_reports: bool,
    /// The time that the server has reported for the running statement's `SET timestamp`.
    reported_clock: Option<Box<[u8]>>,
    pub status: ServerStatus,
    /// The last response was an error, which has no status flags, so the transaction may have committed or rolled back.
    pub may_have_ended: bool,
    pub pins: Pins,
    /// How many statements servers have answered since the session began.
    pub answered: u64,
    /// Whether a replica answered the session's last statement.
    pub was_at_replica: bool,
    /// The transaction is gone: every statement gets an error until ROLLBACK.
    pub broken: Option<Broken>,
    pub statements: BTreeMap<u32, Prepared>,
    /// The statements from SQL's PREPARE, by lowercase name.
    pub named_statements: BTreeMap<Vec<u8>, NamedStatement>,
    /// The digests of all statements from SQL's PREPARE, also of those that only a server keeps.
    pub named_digests: BTreeMap<Vec<u8>, DigestId>,
    /// The keyspaces that those statements use.
    pub prepared_keyspaces: BTreeSet<String>,
    /// The session's database may have changed since it prepared one of `statements`.
    pub has_moved: bool,
    /// The time zone in which the session may write to this database, as long as the routing has this revision.
    pub checked_zone: Option<(Vec<u8>, String, Revision)>,
    pub next_statement_id: u32,
    pub lease: Option<Lease>,
    pub place: Option<Rc<ServerPlace>>,
    /// The most recently used server routes, cached for statements whose plan names a shard.
    pub aimed: Vec<Rc<ServerPlace>>,
    /// The replica that the session last read from in each replica set, and whether that is in another cell because those
    /// in the router's own were busy. Forks share it.
    pub replicas: Rc<RefCell<BTreeMap<ReplicaSetName, (Endpoint, bool)>>>,
    /// The pool of the future primary, in which a connection was opened for this session before a switchover.
    pub successor: Option<Rc<Bucket>>,
    /// The timer of the running statement, if it has a time limit.
    pub timer: Option<Box<Timer>>,
    /// The session streams its keyspace's binary log, merged from all replica sets.
    pub reads_keyspace_log: bool,
    pub stream_client: StreamClient,
    /// The session has logged in to `KEYSPACE@rehearsal`.
    pub is_rehearsal: bool,
    /// Wait only briefly for this optional second connection. If all sessions waited for one, none would get it.
    pub waits_briefly: bool,
    /// The open transaction may have changed rows.
    pub has_written: bool,
    /// Which rows, while `has_written`.
    pub written: Touches,
    /// It may have locked rows by a read.
    pub has_locked: bool,
    /// It is still the one for which `Transaction` has a view.
    pub has_view: bool,
    /// Whether a foreign key relies on rows that the transaction has only locked.
    pub relies_on_locks: bool,
    pub joined: Option<Box<Joined>>,
    /// The process list's slot for this extra connection. `None` in the session's own state.
    slot: Option<Slot>,
}

impl State {
    #[must_use]
    pub fn new(id: u64, process: Arc<Process>) -> Self {
        Self {
            id,
            work: Rc::new(Work::new(Arc::clone(&process))),
            process,
            user: String::new(),
            common: CommonState::default(),
            keyspace_account: None,
            chooses_reports: false,
            reported_clock: None,
            status: ServerStatus::AUTOCOMMIT,
            may_have_ended: false,
            pins: Pins::default(),
            answered: 0,
            was_at_replica: false,
            broken: None,
            statements: BTreeMap::new(),
            named_statements: BTreeMap::new(),
            named_digests: BTreeMap::new(),
            prepared_keyspaces: BTreeSet::new(),
            has_moved: false,
            checked_zone: None,
            next_statement_id: 1,
            lease: None,
            place: None,
            aimed: Vec::new(),
            replicas: Rc::default(),
            successor: None,
            timer: None,
            reads_keyspace_log: false,
            stream_client: StreamClient::default(),
            is_rehearsal: false,
            waits_briefly: false,
            has_written: false,
            written: Touches::default(),
            has_locked: false,
            has_view: false,
            relies_on_locks: false,
            joined: None,
            slot: None,
        }
    }

    /// Creates the state for an additional server connection of a session.
    #[must_use]
    pub fn beside(id: u64, process: &Arc<Process>) -> Self {
        Self {
            slot: Some(Slot::new(process)),
            ..Self::new(id, Arc::clone(process))
        }
    }

    #[must_use]
    pub fn slot(&self) -> Option<&Slot> {
        self.slot.as_ref()
    }

    /// The XID of the transaction, if it is a branch of an atomic commit.
    #[must_use]
    pub fn xid(&self) -> Option<&Xid> {
        self.joined.as_ref()?.xid.as_ref()
    }

    /// A copy of the session's state for another replica set, with its own connection and transaction.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut fork = Self::beside(self.id, &self.process);
        fork.user.clone_from(&self.user);
        fork.work = Rc::clone(&self.work);
        fork.replicas = Rc::clone(&self.replicas);
        fork.follow(self);
        fork
    }

    /// Copies the session-wide settings from `main`, the state of the session's own connection.
    pub fn follow(&mut self, main: &Self) {
        self.common.clone_from(&main.common);
        self.aimed.clear();
        if !self.is_in_transaction() {
            self.status = main.status.without(ServerStatus::IN_TRANSACTION);
        }
    }

    /// Sets the collation from its id. An unknown id selects the server's default, as in MySQL.
    pub fn set_collation(&mut self, id: u8) {
        let known = collation::by_id(id).map(|known| (id, known.character_set));
        let (id, character_set) = known.unwrap_or((collation::OF_SERVER, "utf8mb4"));
        self.common.collation = id;
        self.common.lex = LexOptions::default();
        self.common.lex.charset = ClientCharset::from_name(character_set.as_bytes());
    }

    /// Resets the session as MySQL does: keeps the database and takes the server's character set. Take the connection
    /// out first. The GTIDs of past writes are kept, as client pools reset between a write and its read.
    pub fn reset(&mut self) {
        self.common.settings = Rc::new(Settings::new());
        self.chooses_reports = false;
        self.common.variables = Variables::default();
        self.common.insert_id = LastInsertId::new(0);
        self.status = ServerStatus::AUTOCOMMIT;
        self.may_have_ended = false;
        (self.has_written, self.has_locked, self.has_view) = (false, false, false);
        self.pins = Pins::default();
        self.answered = 0;
        self.was_at_replica = false;
        self.forget_places();
        self.broken = None;
        self.statements.clear();
        self.named_statements.clear();
        self.named_digests.clear();
        self.prepared_keyspaces.clear();
        self.set_collation(collation::OF_SERVER);
    }

    /// Clears the cached routes, so that the next statement is routed again.
    pub fn forget_places(&mut self) {
        self.place = None;
        self.aimed.clear();
    }

    /// The name of the character set in which the client sends SQL.
    #[must_use]
    pub fn charset(&self) -> String {
        let told = self.setting(b"character_set_client");
        let of_collation = || {
            let known = collation::by_id(self.common.collation);
            known
                .map_or("utf8mb4", |known| known.character_set)
                .to_owned()
        };
        told.map_or_else(of_collation, |it| String::from_utf8_lossy(it).into_owned())
    }

    /// The name of `collation_connection`.
    #[must_use]
    pub fn collation(&self) -> Cow<'static, str> {
        match self.setting(b"collation_connection") {
            Some(name) => String::from_utf8_lossy(name).into_owned().into(),
            None => collation::by_id(self.common.collation)
                .map_or("", |it| it.name)
                .into(),
        }
    }

    /// Whether `character_set_connection` has several bytes even for ASCII characters.
    #[must_use]
    pub fn has_wide_charset(&self) -> bool {
        let collation = self.setting(b"collation_connection");
        let name = collation.or(self.setting(b"character_set_connection"));
        let wide: [&[u8]; 3] = [b"ucs2", b"utf16", b"utf32"];
        name.is_some_and(|name| wide.iter().any(|it| name.starts_with(it)))
    }

    /// The `sql_mode` flags that change operator precedence.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let sql_mode = self.setting(b"sql_mode");
        sql_mode.map_or_else(Modes::default, |it| Modes::of_sql_mode(it))
    }

    /// The replica set and schema of the connection that the session holds, if any.
    #[must_use]
    pub fn lease_target(&self) -> Option<Target> {
        let place = &self.lease.as_ref()?.place;
        Some(Target {
            replica_set: Rc::new(place.replica_set.clone()),
            schema: place.schema.clone()?,
        })
    }

    /// The target for a prepared statement without tables. A transaction over shards may have begun on any of them.
    #[must_use]
    pub fn sharded_lease_target(&self) -> Option<Target> {
        self.lease.as_ref().filter(|it| it.place.is_sharded)?;
        self.lease_target()
    }

    #[must_use]
    pub fn database(&self) -> Option<&Database> {
        self.common.database.as_ref()
    }

    /// The keyspace in which the session has chosen shards, unless it may write there whatever it likes.
    #[must_use]
    pub fn guarded_shard(&self) -> Option<&str> {
        let is_guarded = self.common.variables.targeted_writes != Some(1);
        match self.database()? {
            Database::Shard {
                keyspace, range, ..
            } if is_guarded && !range.is_full() => Some(keyspace),
            _ => None,
        }
    }

    /// The name of the session's database; empty if it has none.
    #[must_use]
    pub fn database_name(&self) -> &str {
        self.database().map_or("", Database::name)
    }

    /// The error that statements get after the transaction was lost, until the client ends the transaction.
    #[must_use]
    pub fn broken_error(&self) -> Option<RouterError> {
        Some(match self.broken.clone()? {
            Broken::Replaced { replica_set } => RouterError::TransactionLost { replica_set },
            Broken::Unknown { replica_set } => RouterError::TransactionUnknown { replica_set },
            Broken::TooLong { limit_ms } => RouterError::TransactionTooLong { limit_ms },
            Broken::Idle { rule, limit_ms } => {
                OverloadError::IdleTransaction { rule, limit_ms }.into()
            }
        })
    }

    /// Handles a query in a session whose transaction was lost. `first` is how its first statement ends a transaction,
    /// and `is_alone` says that none follows. Returns true if the query is now handled, false if a server must run it.
    /// Any query that does not roll back gets the error.
    pub fn leave_broken(
        &mut self,
        first: Option<TransactionEnd>,
        is_alone: bool,
    ) -> Result<bool, RouterError> {
        let Some(error) = self.broken_error() else {
            return Ok(false);
        };
        match self.end_here(first) {
            Some(TransactionEnd::Rollback) if is_alone => {
                self.broken = None;
                Ok(true)
            }
            // Keep the transaction marked as lost until a server answers: the client may think a new one has begun.
            Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain) => Ok(false),
            // COMMIT fails, as nothing is left to commit, but it ends the "transaction lost" state.
            Some(TransactionEnd::Commit) => {
                self.broken = None;
                Err(error)
            }
            None => Err(error),
        }
    }

    /// Whether the session has set `completion_type = CHAIN`, so that each COMMIT or ROLLBACK begins a new transaction.
    #[must_use]
    pub fn chains(&self) -> bool {
        self.has_setting(b"completion_type", b"CHAIN")
    }

    /// The value of a system variable, if the session has set it.
    #[must_use]
    pub fn setting(&self, name: &[u8]) -> Option<&Vec<u8>> {
        self.common.settings.get(name)
    }

    /// Whether the session has set a system variable to this value.
    #[must_use]
    pub fn has_setting(&self, name: &[u8], value: &[u8]) -> bool {
        self.setting(name).is_some_and(|it| it == value)
    }

    #[must_use]
    pub fn checks_foreign_keys(&self) -> bool {
        let value = self.setting(b"foreign_key_checks");
        !value.is_some_and(|it| it.eq_ignore_ascii_case(b"OFF") || it == b"0")
    }

    /// The value of a numeric system variable, if the session has set it.
    #[must_use]
    pub fn number_setting(&self, name: &[u8]) -> Option<u64> {
        std::str::from_utf8(self.setting(name)?).ok()?.parse().ok()
    }

    /// The session's `sql_select_limit`: the most rows that a query without LIMIT returns.
    #[must_use]
    pub fn select_limit(&self) -> u64 {
        self.number_setting(b"sql_select_limit").unwrap_or(u64::MAX)
    }

    /// Applies `completion_type` to `end`: with CHAIN, a ROLLBACK also begins a new transaction.
    #[must_use]
    pub fn end_here(&self, end: Option<TransactionEnd>) -> Option<TransactionEnd> {
        match end {
            Some(TransactionEnd::Rollback) if self.chains() => {
                Some(TransactionEnd::RollbackAndChain)
            }
            end => end,
        }
    }

    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.status.contains(ServerStatus::IN_TRANSACTION)
    }

    /// Forgets the state that existed only on the lost server connection.
    pub fn lose_connection(&mut self) {
        self.pins = Pins::default();
        self.chooses_reports = false;
    }

    /// Marks the transaction as lost. The client has yet to get the error.
    pub fn end_transaction(&mut self, broken: Broken) {
        self.status = self
            .status
            .without(ServerStatus::IN_TRANSACTION)
            .without(ServerStatus::IN_TRANSACTION_READONLY);
        self.may_have_ended = false;
        (self.has_written, self.has_locked, self.has_view) = (false, false, false);
        self.pins.xa = Xa::None;
        self.pins.cursors.clear();
        self.pins.diagnostics = false;
        self.broken = Some(broken);
    }

    #[must_use]
    pub fn is_autocommit(&self) -> bool {
        self.status.contains(ServerStatus::AUTOCOMMIT)
    }

    /// Whether the connection holds state that cannot be restored on another connection.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.is_in_transaction()
            || self.pins.has_state()
            || self.pins.next_transaction
            || self.pins.xa == Xa::Open
            || !self.pins.cursors.is_empty()
    }

    /// Whether `connection` ran the session's last statement, and so still knows its row counts.
    #[must_use]
    pub fn is_counted_by(&self, connection: &Connection) -> bool {
        self.answered == connection.answered
    }

    /// Must the connection stay with the session until its next statement?
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.is_bound() || self.pins.diagnostics || self.pins.xa == Xa::Prepared
    }

    /// The statement cache keys of the prepared statements that have open cursors, except the statement `but`.
    pub fn under_cursors(&self, but: Option<u32>) -> impl Iterator<Item = u64> + '_ {
        let others = self.pins.cursors.iter().filter(move |id| Some(**id) != but);
        others.filter_map(|id| Some(self.statements.get(id)?.content.as_ref()?.number))
    }

    /// The statement cache keys of the prepared statements that no other session shares.
    #[must_use]
    pub fn own_statements(&self) -> Vec<u64> {
        let contents = self
            .statements
            .values()
            .filter_map(|it| it.content.as_ref());
        let own = contents.filter(|content| !content.is_shared);
        own.map(|content| content.number).collect()
    }

    /// The reasons why the session keeps its connection for the next statement.
    #[must_use]
    pub fn kept_for(&self) -> KeptFor {
        KeptFor {
            transaction: self.is_in_transaction(),
            state: self.pins.has_state() || self.pins.xa != Xa::None,
            next_transaction: self.pins.next_transaction,
            cursor: !self.pins.cursors.is_empty(),
            diagnostics: self.pins.diagnostics,
        }
    }

    /// The logged-in user. `None` until the client has logged in.
    #[must_use]
    pub fn known_user(&self) -> Option<&Arc<User>> {
        self.common.account.as_ref().map(|account| &account.user)
    }

    /// Whether the user is an administrator, who may see and kill other users' sessions.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.known_user()
            .is_some_and(|user| user.rights_everywhere().admin)
    }

    /// Whether the user is defined only in this router's users file, both `now` and when the command began.
    #[must_use]
    pub fn is_of_file(&self, now: &RoutingSnapshot) -> bool {
        let lacks = |snapshot: &RoutingSnapshot| snapshot.user(&self.user).is_none();
        lacks(now)
            && self
                .common
                .account
                .as_ref()
                .is_none_or(|it| lacks(&it.snapshot))
    }

    /// The role in the session's database name, as in `shop@replica`. The default is the primary.
    #[must_use]
    pub fn role(&self) -> Role {
        match &self.common.database {
            Some(Database::Keyspace { role, .. } | Database::Shard { role, .. }) => *role,
            _ => Role::Primary,
        }
    }

    #[must_use]
    pub fn has_capability(&self, capability: Capabilities) -> bool {
        self.common.capabilities.contains(capability)
    }

    /// The flags that a connection for this session must have.
    #[must_use]
    pub fn shared_capabilities(&self) -> Capabilities {
        self.common.capabilities & SHARED_CAPABILITIES
    }
}
