//! Why the planner refuses a statement, with MySQL's error number. A statement that might get a
//! wrong result over shards is refused, and the message names a workaround.

use vt_sql::{
    Kind,
    syntax::{Problem, SyntaxError},
    value::Inexact,
};

use crate::sharding::limits::ROWS_ASKED_MAX;

/// Why the planner refuses a statement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The router cannot parse the statement from this byte offset on.
    #[error(
        "You have an error in your SQL syntax, or it is not supported over shards, at byte {0}"
    )]
    Syntax(usize),
    #[error("This is not supported in a sharded keyspace yet: {0}")]
    Construct(String),
    /// A table's definition and its vschema entry would not fit together.
    #[error("{0}")]
    Definition(String),
    #[error("Table '{keyspace}.{table}' doesn't exist")]
    UnknownTable { keyspace: String, table: String },
    #[error(
        "Table '{keyspace}.{table}' has rows in several shards, but no entry in the vschema; add the entry that it had when the rows were written: ALTER VSCHEMA ON {table} ADD VINDEX name(column) USING type"
    )]
    StrayRows { keyspace: String, table: String },
    #[error("Out of range value for column '{column}' at row {row}")]
    OutOfRange { column: String, row: usize },
    #[error("Column '{0}' cannot be null: it determines the row's shard")]
    NullKey(String),
    #[error(
        "Column '{0}' determines the row's shard: give its value in the statement, in the form in which the column stores it"
    )]
    NoKey(String),
    #[error(
        "The statement needs too many rows of table {table} from other replica sets (more than {mib} MiB); add conditions on that table's columns, or raise the router's shipped_max_mb"
    )]
    TooManyRows { table: String, mib: usize },
    #[error(
        "unsupported: this statement cannot UPDATE the vindex column {0}; delete the row and insert it with the new value"
    )]
    KeyChange(String),
    #[error("could not map [{value}] to a keyspace id, for column '{column}'")]
    NoPlace { column: String, value: String },
    #[error(
        "Column '{column}' cannot be null: its lookup vindex {vindex} does not accept NULL; set the vindex param ignore_nulls"
    )]
    NullLookup { column: String, vindex: String },
    #[error("Column count doesn't match value count at row {0}")]
    ColumnCount(usize),
    #[error("Data too long for column '{0}', which determines the row's shard")]
    KeyTooLong(String),
    #[error("You can't specify target table '{0}' for update in FROM clause")]
    ReadsTarget(String),
    #[error("Field '{0}' doesn't have a default value")]
    NoDefault(String),
    #[error("Unresolved table name `{0}` in locking clause.")]
    UnknownInLock(String),
    #[error("REPLACE cannot be executed as it requires deleting rows that are not in the view")]
    HiddenRows,
    #[error("Key '{key}' doesn't exist in table '{table}'")]
    NoSuchKey { key: String, table: String },
    #[error(
        "plan includes scatter, which is disallowed: no condition narrows the shards of table {0}; add one, or /*vt+ ALLOW_SCATTER */"
    )]
    Scatter(String),
    #[error("Column {0} cannot be copied exactly between shards: it has {1}")]
    Inexact(String, Inexact),
    /// A routing rule forbids the table name, or the name is ambiguous.
    #[error("{0}")]
    Unrouted(String),
    #[error(
        "The router would have to hold more than {ROWS_ASKED_MAX} rows to run this statement; split it with narrower conditions or LIMIT"
    )]
    TooManyAnswers,
    #[error(
        "The router would have to hold more than {mib} MiB of rows to run this statement; split it with narrower conditions or LIMIT, or raise the router's shipped_max_mb"
    )]
    AnswerTooLarge { mib: usize },
    #[error(
        "Planning this statement over shards would take more than the router's memory limit of {limit_mib} MiB (memory_max_mb in [router]); split it, or send fewer values to each shard"
    )]
    TooLarge { limit_mib: usize },
    #[error(
        "Other statements leave too little of the router's memory limit of {limit_mib} MiB (memory_max_mb in [router]) to plan this one; retry later, or send less at a time"
    )]
    NoMemory { limit_mib: usize },
    /// Another session inserted a conflicting row after the planner's check. The caller undoes and replans the statement.
    #[error(
        "Another session has inserted a row that concerns this statement while it ran; run the statement again"
    )]
    Overtaken,
    #[error(
        "You are using safe update mode and you tried to update a table without a WHERE that uses a KEY column. "
    )]
    UnsafeUpdate,
    #[error(
        "This is not supported in a sharded keyspace yet: REPLACE, IGNORE or ON DUPLICATE KEY UPDATE that meets a row by a unique value \
         which MySQL computes; look for the row with SELECT, then INSERT or UPDATE it"
    )]
    ComputedConflict,
    /// The caller undoes the statement and plans it again; see [`crate::sharding::MovingRows`].
    #[error(
        "Rows of table {0} changed shards while the statement looked for them, so it has changed nothing; run it again"
    )]
    RowsMoved(String),
    /// The caller undoes the statement and plans it again.
    #[error(
        "The statement found other rows in some copies of a reference table than in the first, so it has changed nothing; run it \
         again, or else compare the copies with `vtctl vschema check-references`"
    )]
    CopiesDiffer,
    #[error("Duplicate entry '{value}' for key '{key}'")]
    Duplicate { value: String, key: String },
    #[error("Cannot add or update a child row: a foreign key constraint fails ({0})")]
    NoParent(String),
    #[error("Cannot delete or update a parent row: a foreign key constraint fails ({0})")]
    HasChildren(String),
    #[error(
        "Foreign key constraint for table '{parent}', record '{record}' would lead to a duplicate entry in table '{child}', key '{key}'"
    )]
    CascadeDuplicate {
        parent: Box<str>,
        record: Box<str>,
        child: Box<str>,
        key: Box<str>,
    },
    #[error("Foreign key cascade delete/update exceeds max depth of 15.")]
    CascadeTooDeep,
    /// The caller has stopped the planner, through [`crate::sharding::Catalog::hold_memory`].
    #[error("Query execution was interrupted")]
    Stopped,
    /// Planning stopped at an unanswered question, which [`crate::sharding::route()`] returns instead of this error.
    #[error("Internal error: the planner is still waiting for the result of one of its queries")]
    Unanswered,
    #[error("Internal error: the planner received a result that does not match its query")]
    Confused,
}

impl Refusal {
    /// The refusal for a kind of statement that sharded keyspaces do not support, if `kind` is one.
    pub fn of_kind(kind: &Kind) -> Option<Self> {
        let what = match kind {
            Kind::Xa => "XA transactions; use START TRANSACTION",
            Kind::Handler => "HANDLER; use SELECT",
            Kind::LockTables => {
                "LOCK TABLES, except as mysqldump and its dumps use it; use a transaction with SELECT ... FOR UPDATE, or GET_LOCK()"
            }
            _ => return None,
        };
        Some(Refusal::Construct(what.to_owned()))
    }

    /// For the kinds of statement that work over shards unless they have a subquery that reads a table.
    pub fn of_subquery_in(kind: &Kind) -> Option<Self> {
        let what = match kind {
            Kind::Do => "DO with a subquery; use SELECT",
            Kind::Set(_) => {
                "SET of a system variable to a subquery; assign the subquery to a user variable first"
            }
            _ => return None,
        };
        Some(Refusal::Construct(what.to_owned()))
    }

    /// Whether this is the error of a key. Applications parse those, so their text must be exactly MySQL's.
    pub fn is_mysqls(&self) -> bool {
        matches!(
            self,
            Refusal::Duplicate { .. }
                | Refusal::NoParent(_)
                | Refusal::HasChildren(_)
                | Refusal::CascadeDuplicate { .. }
                | Refusal::CascadeTooDeep
                | Refusal::UnsafeUpdate
        )
    }

    /// MySQL's error number.
    pub fn code(&self) -> u16 {
        match self {
            Refusal::Syntax(_)
            | Refusal::Construct(_)
            | Refusal::ComputedConflict
            | Refusal::Definition(_)
            | Refusal::Inexact(..)
            | Refusal::NoKey(_)
            | Refusal::NoPlace { .. }
            | Refusal::Scatter(_)
            | Refusal::KeyChange(_) => 1235,
            Refusal::Duplicate { .. } => 1062,
            Refusal::Overtaken | Refusal::RowsMoved(_) | Refusal::CopiesDiffer => 1205,
            Refusal::UnsafeUpdate => 1175,
            Refusal::HasChildren(_) => 1451,
            Refusal::NoParent(_) => 1452,
            Refusal::CascadeDuplicate { .. } => 1761,
            Refusal::CascadeTooDeep => 3008,
            Refusal::KeyTooLong(_) => 1406,
            Refusal::OutOfRange { .. } => 1264,
            Refusal::ReadsTarget(_) => 1093,
            Refusal::NoSuchKey { .. } => 1176,
            Refusal::NoDefault(_) => 1364,
            Refusal::HiddenRows => 3059,
            Refusal::UnknownInLock(_) => 3568,
            Refusal::Unrouted(_) | Refusal::UnknownTable { .. } | Refusal::StrayRows { .. } => 1146,
            Refusal::NullKey(_) | Refusal::NullLookup { .. } => 1048,
            Refusal::TooManyRows { .. }
            | Refusal::TooManyAnswers
            | Refusal::TooLarge { .. }
            | Refusal::AnswerTooLarge { .. } => 1104,
            // This code is Vitrail's own, not MySQL's.
            Refusal::NoMemory { .. } => 9013,
            Refusal::ColumnCount(_) => 1136,
            Refusal::Stopped => 1317,
            Refusal::Unanswered | Refusal::Confused => 1105,
        }
    }

    pub fn sql_state(&self) -> &'static [u8; 5] {
        match self {
            Refusal::Unrouted(_) | Refusal::UnknownTable { .. } | Refusal::StrayRows { .. } => {
                b"42S02"
            }
            Refusal::NullKey(_)
            | Refusal::NullLookup { .. }
            | Refusal::Duplicate { .. }
            | Refusal::CascadeDuplicate { .. }
            | Refusal::HasChildren(_)
            | Refusal::NoParent(_) => b"23000",
            Refusal::ColumnCount(_) => b"21S01",
            Refusal::KeyTooLong(_) => b"22001",
            Refusal::OutOfRange { .. } => b"22003",
            Refusal::ReadsTarget(_)
            | Refusal::NoDefault(_)
            | Refusal::UnknownInLock(_)
            | Refusal::HiddenRows
            | Refusal::Overtaken
            | Refusal::UnsafeUpdate
            | Refusal::RowsMoved(_)
            | Refusal::CopiesDiffer
            | Refusal::CascadeTooDeep
            | Refusal::Unanswered
            | Refusal::Confused
            | Refusal::NoMemory { .. } => b"HY000",
            _ => b"42000",
        }
    }
}

pub(crate) fn construct<T>(what: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Construct(what.into()))
}

impl From<SyntaxError> for Refusal {
    fn from(error: SyntaxError) -> Self {
        match error.problem {
            Problem::Expected(_) => Refusal::Syntax(error.span.start),
            problem => Refusal::Construct(problem.to_string()),
        }
    }
}
