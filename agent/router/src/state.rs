//! The state of one session as plain data: everything needed to continue it on another connection.
//!
//! It holds the connection that the session is bound to, but does no I/O on it.

mod changes;
mod database;
mod locks;
mod prepared;
mod session_wide;
mod timer;
pub mod variables;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use vt_planner::sharding::Column;
use vt_proto::atomic_commit::Xid;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;
use vt_sql::{ClientCharset, LexOptions, syntax::Modes};
use vt_wire::{Capabilities, ServerStatus, collation};

use self::variables::Variables;
use super::error::RouterError;
use super::observe::processlist::{KeptFor, Process, Slot};
use super::pool::bucket::Bucket;
use super::pool::connection::Connection;
use super::pool::insert_id::LastInsertId;
use super::pool::place::ServerPlace;
use super::pool::place::Target;
use super::pool::settings::Settings;
use super::users::Known;

pub use database::{Database, Role, SYSTEM_SCHEMAS, parse_database};
pub use locks::{LockChange, Locks};
pub use prepared::{PREPARE_TEXT_OFFSET, Prepared};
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

/// What a statement sees of what its session wrote before, where a replica runs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// SET, COMMIT, ROLLBACK.
    Nothing,
    /// Replicas let it write to temporary tables alone, which only a session has that keeps its connection.
    WithTemporaryTables,
    /// It reads, or begins a transaction that may.
    All,
}

/// How a statement ends the transaction it stands in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionEnd {
    Commit,
    Rollback,
    /// Another begins at once.
    RollbackAndChain,
}

/// Why the transaction is gone that the client believes to be in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Broken {
    /// The primary of this replica set was replaced.
    Replaced { replica_set: String },
    /// It may be committed: the connection was lost in a statement that may do that.
    Unknown { replica_set: String },
    /// It was open for longer than a transaction may be.
    TooLong { limit_ms: u64 },
}

/// A connection that only this session may use now, and where it leads.
#[derive(Debug)]
pub struct Lease {
    pub connection: Connection,
    pub place: Rc<ServerPlace>,
}

/// Why the session keeps its connection between statements.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pins {
    /// State that no replay can bring back: until the session is reset.
    pub state: bool,
    /// Those of GET_LOCK() that can be counted: until they are released.
    pub locks: Locks,
    /// SET TRANSACTION for the next one alone: until that has begun.
    pub next_transaction: bool,
    /// What the next statement may ask about (warnings, errors): until one ends without any.
    pub diagnostics: bool,
    /// These statements have open cursors.
    pub cursors: BTreeSet<u32>,
    pub xa: Xa,
    /// It has run LOCK TABLES, so it can use no other table.
    pub has_table_locks: bool,
    /// It has run `SET timestamp`.
    pub has_own_clock: bool,
    /// Those in sharded keyspaces, which `information_schema` does not list for the planner.
    pub temporary_tables: Vec<Rc<TemporaryTable>>,
}

/// It is in the keyspace's first shard.
#[derive(Debug, PartialEq, Eq)]
pub struct TemporaryTable {
    pub keyspace: String,
    pub name: Vec<u8>,
    pub columns: Vec<Column>,
}

/// A statement of PREPARE that is planned over shards each time it runs.
#[derive(Debug)]
pub struct NamedStatement {
    /// The session's database when it was prepared.
    pub database: String,
    pub sql: Vec<u8>,
}

impl Pins {
    /// Whether the connection has variables, temporary tables or locks of the session.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.state || self.has_table_locks || !self.locks.is_empty()
    }

    #[must_use]
    pub fn temporary_table(&self, keyspace: &str, name: &[u8]) -> Option<&Rc<TemporaryTable>> {
        let mut known = self.temporary_tables.iter();
        known.find(|it| it.keyspace == keyspace && it.name == name)
    }
}

/// The transaction with a name that a session is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Xa {
    #[default]
    None,
    /// Only its connection has it.
    Open,
    /// It outlives its connection, and any other may end it. Older servers let this one do nothing else before.
    Prepared,
}

/// How a further participant takes part in a commit that may be atomic.
#[derive(Debug, Clone)]
pub struct Joined {
    /// Set if it is an XA branch.
    pub xid: Option<Xid>,
    /// The session or a keyspace has asked for `twopc`, so nothing less will do.
    pub must_be_atomic: bool,
    /// XA END was sent.
    pub is_ended: bool,
}

/// One client's session.
#[derive(Debug)]
pub struct State {
    pub id: u64,
    /// The session as others see it.
    pub process: Arc<Process>,
    pub user: String,
    pub common: CommonState,
    /// Set for the router's own statements on a keyspace's tables: the account that they run with.
    pub keyspace_account: Option<Arc<Known>>,
    /// The client said itself which variables it wants to be told of.
    pub chooses_reports: bool,
    pub status: ServerStatus,
    /// An error was the last answer, and those have no status: the transaction may be over, committed or not.
    pub may_have_ended: bool,
    pub pins: Pins,
    /// How many statements servers have answered since the session began.
    pub answered: u64,
    /// The last of them was answered by a replica.
    pub was_at_replica: bool,
    /// The transaction is gone: every statement gets an error until ROLLBACK.
    pub broken: Option<Broken>,
    pub statements: BTreeMap<u32, Prepared>,
    /// By their names in lower case.
    pub named_statements: BTreeMap<Vec<u8>, NamedStatement>,
    /// Its database has changed since it prepared one of them, or may have.
    pub has_moved: bool,
    pub next_statement_id: u32,
    pub lease: Option<Lease>,
    pub place: Option<Rc<ServerPlace>>,
    /// The same for what its plan sends somewhere: the last ones.
    pub aimed: Vec<Rc<ServerPlace>>,
    /// Who answered its last read on a replica.
    pub replica: Option<Endpoint>,
    /// Where it was logged in before that server was a primary.
    pub successor: Option<Rc<Bucket>>,
    /// Of the running statement, if it has a time limit.
    pub timer: Option<Box<Timer>>,
    /// Its binary log is that of its keyspace, from all replica sets.
    pub reads_keyspace_log: bool,
    /// Its session holds another connection and can do without this one. If all sessions waited for a second one, none would get it.
    pub waits_briefly: bool,
    /// Its open transaction may have changed rows.
    pub has_written: bool,
    pub joined: Option<Box<Joined>>,
    /// Where the process list shows its connection. `None`: it is the session's own state.
    slot: Option<Slot>,
}

impl State {
    #[must_use]
    pub fn new(id: u64, process: Arc<Process>) -> Self {
        Self {
            id,
            process,
            user: String::new(),
            common: CommonState::default(),
            keyspace_account: None,
            chooses_reports: false,
            status: ServerStatus::AUTOCOMMIT,
            may_have_ended: false,
            pins: Pins::default(),
            answered: 0,
            was_at_replica: false,
            broken: None,
            statements: BTreeMap::new(),
            named_statements: BTreeMap::new(),
            has_moved: false,
            next_statement_id: 1,
            lease: None,
            place: None,
            aimed: Vec::new(),
            replica: None,
            successor: None,
            timer: None,
            reads_keyspace_log: false,
            waits_briefly: false,
            has_written: false,
            joined: None,
            slot: None,
        }
    }

    /// For one more connection of a session.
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

    /// The name of its transaction, if that is a branch of an atomic commit.
    #[must_use]
    pub fn xid(&self) -> Option<&Xid> {
        self.joined.as_ref()?.xid.as_ref()
    }

    /// The session at another replica set: with a connection and a transaction of its own, and everything else as here.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut fork = Self::beside(self.id, &self.process);
        fork.user.clone_from(&self.user);
        fork.follow(self);
        fork
    }

    /// Takes over what holds for the whole session, from where its client is served.
    pub fn follow(&mut self, main: &Self) {
        self.common.clone_from(&main.common);
        self.aimed.clear();
        if !self.is_in_transaction() {
            self.status = main.status.without(ServerStatus::IN_TRANSACTION);
        }
    }

    /// For a number that no collation has, servers take their own.
    pub fn set_collation(&mut self, id: u8) {
        let known = collation::by_id(id).map(|known| (id, known.character_set));
        let (id, character_set) = known.unwrap_or((collation::OF_SERVER, "utf8mb4"));
        self.common.collation = id;
        self.common.lex = LexOptions::default();
        self.common.lex.charset = ClientCharset::from_name(character_set.as_bytes());
    }

    /// As a server does it: after a fresh handshake, with the database kept and the server's own character set instead of the
    /// handshake's. The lease is the caller's to take first. What it wrote stays: pools reset a connection between a write and its read.
    pub fn reset(&mut self) {
        self.common.settings = Rc::new(Settings::new());
        self.chooses_reports = false;
        self.common.variables = Variables::default();
        self.common.insert_id = LastInsertId::new(0);
        self.status = ServerStatus::AUTOCOMMIT;
        self.may_have_ended = false;
        self.has_written = false;
        self.pins = Pins::default();
        self.answered = 0;
        self.was_at_replica = false;
        self.forget_places();
        self.broken = None;
        self.statements.clear();
        self.named_statements.clear();
        self.set_collation(collation::OF_SERVER);
    }

    /// Where its statements go has to be found anew.
    pub fn forget_places(&mut self) {
        self.place = None;
        self.aimed.clear();
    }

    /// The name of the character set in which its client writes.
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

    /// How its `sql_mode` groups operators.
    #[must_use]
    pub fn modes(&self) -> Modes {
        let sql_mode = self.setting(b"sql_mode");
        sql_mode.map_or_else(Modes::default, |it| Modes::of_sql_mode(it))
    }

    /// Where its connection is that it keeps, for what belongs there.
    #[must_use]
    pub fn lease_target(&self) -> Option<Target> {
        let place = &self.lease.as_ref()?.place;
        Some(Target {
            replica_set: Rc::new(place.replica_set.clone()),
            schema: place.schema.clone()?,
        })
    }

    #[must_use]
    pub fn database(&self) -> Option<&Database> {
        self.common.database.as_ref()
    }

    /// The name of its database; empty without one.
    #[must_use]
    pub fn database_name(&self) -> &str {
        self.database().map_or("", Database::name)
    }

    /// What every statement gets but the one that ends the transaction.
    #[must_use]
    pub fn broken_error(&self) -> Option<RouterError> {
        Some(match self.broken.clone()? {
            Broken::Replaced { replica_set } => RouterError::TransactionLost { replica_set },
            Broken::Unknown { replica_set } => RouterError::TransactionUnknown { replica_set },
            Broken::TooLong { limit_ms } => RouterError::TransactionTooLong { limit_ms },
        })
    }

    /// What a text does to a session whose transaction is gone: it begins with `first`, and with nothing behind it if it `is_alone`.
    /// Returns whether the client has thereby got all it asks for; if not, a server has to run the text. Fails with what every other
    /// text gets.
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
            // It is over when a server has answered: the client may believe to be in the next transaction then.
            Some(TransactionEnd::Rollback | TransactionEnd::RollbackAndChain) => Ok(false),
            // Nothing of the transaction remains that could be committed.
            Some(TransactionEnd::Commit) => {
                self.broken = None;
                Err(error)
            }
            None => Err(error),
        }
    }

    /// Whether the session has set that another transaction begins with the end of each.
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

    /// The value of a numeric system variable, if the session has set it.
    #[must_use]
    pub fn number_setting(&self, name: &[u8]) -> Option<u64> {
        std::str::from_utf8(self.setting(name)?).ok()?.parse().ok()
    }

    /// So many rows a query without LIMIT gives at most.
    #[must_use]
    pub fn select_limit(&self) -> u64 {
        self.number_setting(b"sql_select_limit").unwrap_or(u64::MAX)
    }

    /// What `end` is in this session: it may have set that another transaction follows each.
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

    /// What only its connection held is gone with it.
    pub fn lose_connection(&mut self) {
        self.pins = Pins::default();
        self.chooses_reports = false;
    }

    /// Its transaction is gone, and the client has still to hear of it.
    pub fn end_transaction(&mut self, broken: Broken) {
        self.status = self
            .status
            .without(ServerStatus::IN_TRANSACTION)
            .without(ServerStatus::IN_TRANSACTION_READONLY);
        self.may_have_ended = false;
        self.has_written = false;
        self.pins.xa = Xa::None;
        self.pins.cursors.clear();
        self.pins.diagnostics = false;
        self.broken = Some(broken);
    }

    #[must_use]
    pub fn is_autocommit(&self) -> bool {
        self.status.contains(ServerStatus::AUTOCOMMIT)
    }

    /// Does the connection hold what no other can bring back?
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.is_in_transaction()
            || self.pins.has_state()
            || self.pins.next_transaction
            || self.pins.xa == Xa::Open
            || !self.pins.cursors.is_empty()
    }

    /// Does the connection still know how many rows the last statement read or changed?
    #[must_use]
    pub fn is_counted_by(&self, connection: &Connection) -> bool {
        self.answered == connection.answered
    }

    /// Must the connection stay with the session until its next statement?
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.is_bound() || self.pins.diagnostics || self.pins.xa == Xa::Prepared
    }

    /// Of the statements with open cursors but this one, by what numbers do connections know them?
    pub fn under_cursors(&self, but: Option<u32>) -> impl Iterator<Item = u64> + '_ {
        let others = self.pins.cursors.iter().filter(move |id| Some(**id) != but);
        others.filter_map(|id| Some(self.statements.get(id)?.content.as_ref()?.number))
    }

    /// The statements that it alone has prepared, by the numbers by which connections know them.
    #[must_use]
    pub fn own_statements(&self) -> Vec<u64> {
        let contents = self
            .statements
            .values()
            .filter_map(|it| it.content.as_ref());
        let own = contents.filter(|content| !content.is_shared);
        own.map(|content| content.number).collect()
    }

    /// Why its next statement needs the connection of the last one.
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

    /// `None` until the client has logged in.
    #[must_use]
    pub fn known_user(&self) -> Option<&Arc<Known>> {
        self.common.account.as_ref().map(|account| &account.user)
    }

    /// Whether the user may see and end what others run.
    #[must_use]
    pub fn is_administrator(&self) -> bool {
        self.known_user()
            .is_some_and(|user| user.rights_everywhere().admin)
    }

    /// Whether only this router's own file names its user, `now` and when the command began.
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

    /// The role that its database names.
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
