//! The statements that the router refuses in every keyspace, each with the MySQL error that the client gets. Refusals
//! that apply only to sharded keyspaces are [`crate::sharding::Refusal`].

use crate::statement::{Assignment, Kind, Scope, Statement};
use crate::traits::Traits;

macro_rules! unsupported {
    ($($(#[$doc:meta])* $name:ident($code:literal, $state:literal, $message:literal),)*) => {
        /// A refusal. Its code and SQLSTATE are stable: clients and tests may rely on them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
        pub enum Unsupported {
            $($(#[$doc])* #[error($message)] $name,)*
        }

        impl Unsupported {
            pub const ALL: &'static [Unsupported] = &[$(Unsupported::$name,)*];

            /// MySQL's error number.
            pub fn code(self) -> u16 {
                match self { $(Unsupported::$name => $code,)* }
            }

            pub fn sql_state(self) -> &'static [u8; 5] {
                match self { $(Unsupported::$name => $state,)* }
            }

            /// The same text as `Display`, without a copy.
            pub fn message(self) -> &'static str {
                match self { $(Unsupported::$name => $message,)* }
            }
        }
    };
}

unsupported! {
    OpenVersionComment(1235, b"42000",
        "The router cannot determine which servers would run this version comment; write its SQL without the comment"),
    Unclear(1235, b"42000",
        "The router cannot determine how a server would parse this statement; write 1.0 instead of 1.e, quote names that begin with $, and put a space after -- \
        and after the version number of /*!"),
    TooLarge(1235, b"42000",
        "The router accepts at most 100,000 assignments in one SET, 1,000,000 names with a database in one statement, and 126 \
        parentheses around a query; split it"),
    /// LOAD DATA without LOCAL: the server would read a file on its own host, with the router's account.
    LoadDataInfile(1227, b"42000",
        "The router does not let clients read files of a database host; use LOAD DATA LOCAL"),
    IntoFile(1227, b"42000",
        "The router does not let clients write files on a database host; fetch the rows instead"),
    CreateDatabase(1235, b"42000",
        "The router does not support CREATE DATABASE; create a keyspace with: vtctl keyspace create, or load a dump \
        with: vtctl keyspace import NAME FILE"),
    AlterDatabase(1235, b"42000",
        "The router supports ALTER DATABASE only for the character set and the collation; send that by itself, and not prepared"),
    DropDatabase(1235, b"42000",
        "The router does not support DROP DATABASE; drop a keyspace with: vtctl keyspace delete"),
    XaInProgram(1235, b"42000",
        "The router does not support XA COMMIT and XA ROLLBACK in a stored program, where they could end any user's transaction; \
        send them from the application"),
    Account(1235, b"42000",
        "The router does not support account statements; manage users with: vtctl user"),
    Administration(1227, b"42000",
        "The router does not let clients administer a database host; the agents do that: see vtctl help"),
    FlushServer(1227, b"42000",
        "The router does not support this FLUSH; leave it out: the agents administer the database hosts, and privileges take effect without it"),
    /// FLUSH TABLES, which mysqldump sends by default. No user can have its privilege, so the message suggests no
    /// grant.
    FlushTables(1227, b"42000",
        "The router does not support FLUSH TABLES, whatever privileges the user has; run mysqldump with --single-transaction \
        --set-gtid-purged=OFF, and without --source-data, --lock-all-tables and --flush-logs"),
    LockInstance(1227, b"42000",
        "The router does not support LOCK INSTANCE; dump a keyspace with mysqldump --single-transaction"),
    /// CLONE copies only InnoDB rows, so a cloned server would lack those of other engines.
    Engine(3161, b"HY000",
        "The router allows only InnoDB tables: a clone of the server would lack the rows of other engines; leave ENGINE out, or create \
        a temporary table"),
    SetGlobal(1227, b"42000",
        "The router does not let clients set global variables; the agents manage each server's configuration"),
    /// Setting `SQL_LOG_BIN` or `GTID_PURGED`. By default, a mysqldump of a server with GTIDs sets both.
    SetOfDump(1227, b"42000",
        "The router does not let clients set sql_log_bin or gtid_purged: replicas would lack the rows; load a dump \
        with: vtctl keyspace import NAME FILE"),
    SetProtected(1227, b"42000",
        "The router does not let clients set this variable: replication and routing depend on it"),
    Acker(1227, b"42000",
        "The router does not let clients acknowledge writes in place of a replica; set rpl_semi_sync_replica_enabled = OFF on your replica"),
}

/// Session variables that clients may not set, because safe replication or routing depends on them.
const PROTECTED_VARIABLES: [&[u8]; 5] = [
    b"gtid_next",
    b"gtid_next_list",
    b"pseudo_replica_mode",
    b"pseudo_slave_mode",
    b"binlog_format",
];

/// Whether a session that sets this user variable counts as a semi-synchronous replica.
pub(crate) fn is_acker_variable(name: &[u8]) -> bool {
    let names = [&b"rpl_semi_sync_replica"[..], b"rpl_semi_sync_slave"];
    names.iter().any(|it| name.eq_ignore_ascii_case(it))
}

/// The reason to refuse a statement, if there is one.
pub(crate) fn reason(statement: &Statement) -> Option<Unsupported> {
    use crate::statement::Flush;
    if statement.traits.contains(Traits::OPEN_VERSION_COMMENT) {
        return Some(Unsupported::OpenVersionComment);
    }
    if statement.traits.contains(Traits::TOO_LARGE) {
        return Some(Unsupported::TooLarge);
    }
    if statement.traits.contains(Traits::UNCLEAR) {
        return Some(Unsupported::Unclear);
    }
    if statement.traits.contains(Traits::ACKER_VARIABLE) {
        return Some(Unsupported::Acker);
    }
    match &statement.kind {
        Kind::LoadData { local: false } => Some(Unsupported::LoadDataInfile),
        Kind::Select if statement.traits.contains(Traits::INTO_FILE) => Some(Unsupported::IntoFile),
        Kind::CreateDatabase {
            if_not_exists: false,
            ..
        } => Some(Unsupported::CreateDatabase),
        Kind::AlterDatabase { .. } => Some(Unsupported::AlterDatabase),
        Kind::DropDatabase { .. } => Some(Unsupported::DropDatabase),
        Kind::Account => Some(Unsupported::Account),
        Kind::Administration => Some(Unsupported::Administration),
        Kind::Flush(Flush::Other) => Some(Unsupported::FlushServer),
        Kind::Flush(Flush::Tables | Flush::TablesWithLock) => Some(Unsupported::FlushTables),
        Kind::LockInstance => Some(Unsupported::LockInstance),
        Kind::Ddl if statement.traits.contains(Traits::OTHER_ENGINE) => Some(Unsupported::Engine),
        Kind::Ddl if statement.traits.contains(Traits::XA_INSIDE) => Some(Unsupported::XaInProgram),
        Kind::SetTransaction {
            scope: Scope::Global,
        } => Some(Unsupported::SetGlobal),
        Kind::Set(assignments) => {
            let engine = statement.traits.contains(Traits::OTHER_ENGINE);
            let reason = assignments.iter().find_map(assignment_reason);
            reason.or(engine.then_some(Unsupported::Engine))
        }
        _ => None,
    }
}

fn assignment_reason(assignment: &Assignment) -> Option<Unsupported> {
    match assignment.scope {
        Scope::User if is_acker_variable(&assignment.name) => Some(Unsupported::Acker),
        Scope::Session if assignment.name == b"sql_log_bin" => Some(Unsupported::SetOfDump),
        Scope::Global if assignment.name == b"gtid_purged" => Some(Unsupported::SetOfDump),
        Scope::Global | Scope::Persist | Scope::PersistOnly => Some(Unsupported::SetGlobal),
        Scope::Session if PROTECTED_VARIABLES.contains(&assignment.name.as_slice()) => {
            Some(Unsupported::SetProtected)
        }
        _ => None,
    }
}
