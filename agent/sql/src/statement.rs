//! The result of one pass over a statement's tokens: its kind, its traits and the schemas that it names. All of it
//! refers to the SQL by byte ranges. It holds no copy of the statement, and has no information about tables or columns.

use crate::token::Span;
use crate::traits::Traits;

/// One classified statement of a query, which may contain several.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    /// The statement's byte range: from its first token up to its `;` or the end of the text.
    pub span: Span,
    pub kind: Kind,
    pub traits: Traits,
    /// The schema names that qualify tables and routines (`shop`.`product`), in the order of the text. They are spans,
    /// so that they can be replaced by the schema's real name.
    pub schemas: Vec<Span>,
    /// The offset from which to look for the next statement; `None` if only comments follow.
    pub rest: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    /// No statement. MySQL answers OK if there is a comment, and error 1065 if there is nothing at all.
    Empty,
    /// SELECT, TABLE, VALUES, WITH ... SELECT, in parentheses or not.
    Select,
    Insert,
    Replace,
    Update,
    Delete,
    Do,
    Call,
    LoadData {
        local: bool,
    },
    /// Statements that change the schema's contents, `CREATE TEMPORARY TABLE` included (see the trait TEMPORARY_TABLE).
    Ddl,
    CreateDatabase {
        name: Span,
        if_not_exists: bool,
    },
    AlterDatabase {
        name: Option<Span>,
    },
    DropDatabase {
        name: Span,
        if_exists: bool,
    },
    /// ANALYZE, OPTIMIZE, REPAIR, CHECK, CHECKSUM TABLE, CACHE INDEX, LOAD INDEX.
    Maintenance,

    Begin(Begin),
    Commit(Completion),
    Rollback(Completion),
    Savepoint {
        name: Span,
    },
    RollbackToSavepoint {
        name: Span,
    },
    ReleaseSavepoint {
        name: Span,
    },
    Xa,
    LockTables,
    UnlockTables,
    /// LOCK INSTANCE FOR BACKUP, UNLOCK INSTANCE
    LockInstance,

    Set(Vec<Assignment>),
    /// SET TRANSACTION without SESSION or GLOBAL counts for the next transaction only.
    SetTransaction {
        scope: Scope,
    },
    Use {
        database: Span,
    },
    Show(Show),
    /// VEXPLAIN. The statement to explain begins at byte `from`.
    Vexplain {
        from: usize,
    },
    /// EXPLAIN, DESCRIBE, DESC of a table or a statement.
    Explain {
        analyze: bool,
    },
    /// EXPLAIN FOR CONNECTION, which explains another session's statement.
    ExplainConnection,
    Prepare {
        name: Span,
    },
    Execute {
        name: Span,
    },
    Deallocate {
        name: Span,
    },
    Handler,
    GetDiagnostics,
    /// SIGNAL, RESIGNAL
    Signal,
    Kill(Kill),
    Flush(Flush),

    /// CREATE USER, GRANT, SET PASSWORD, SET ROLE and similar statements.
    Account,
    /// Statements of the server's operator: replication, plugins, shutdown, tablespaces, binary logs.
    Administration,
    /// Not recognised; the server decides whether it is valid.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Begin {
    /// `READ ONLY` was written.
    pub read_only: bool,
    /// `WITH CONSISTENT SNAPSHOT` was written.
    pub consistent_snapshot: bool,
}

/// What COMMIT and ROLLBACK do besides ending the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Completion {
    /// AND CHAIN: a new transaction begins at once.
    pub chain: bool,
    /// RELEASE: the server closes the connection.
    pub release: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// A user variable, `@name`.
    User,
    Session,
    /// `SET @@name = ..` of a transaction characteristic and `SET TRANSACTION ..`: the next transaction only.
    NextTransaction,
    Global,
    Persist,
    PersistOnly,
    Names,
    /// `SET CHARACTER SET`
    CharacterSet,
}

/// One `name = value` of a SET statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub scope: Scope,
    /// The variable's name in lower case, without quotes, `@` or scope. Empty for SET NAMES and SET CHARACTER SET.
    pub name: Vec<u8>,
    /// The expression as it was written; for NAMES the character set with its COLLATE clause.
    pub value: Span,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Show {
    Databases,
    Tables,
    /// SHOW TABLE STATUS, TRIGGERS, EVENTS: like TABLES, they take a schema.
    TableLike,
    Columns,
    Index,
    CreateDatabase,
    /// SHOW CREATE for an object type that has no variant of its own.
    Create,
    Warnings,
    Errors,
    Variables,
    Status,
    Processlist {
        full: bool,
    },
    VitrailQueries,
    VitrailSessions,
    /// SHOW GRANTS for the session's own user
    Grants,
    Other,
}

/// `KILL [CONNECTION | QUERY] id`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kill {
    /// Whether to kill the whole connection, and not only its running statement.
    pub connection: bool,
    /// The connection id to kill. `None` if it is given as an expression.
    pub id: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    Tables,
    /// FLUSH TABLES WITH READ LOCK or FOR EXPORT, whose locks are held until UNLOCK TABLES.
    TablesWithLock,
    Other,
}

impl Kind {
    /// Whether the statement evaluates its expressions when it runs. DDL stores them for later.
    pub fn computes_now(&self) -> bool {
        matches!(
            self,
            Kind::Select
                | Kind::Insert
                | Kind::Replace
                | Kind::Update
                | Kind::Delete
                | Kind::Set(_)
                | Kind::Do
                | Kind::Call
        )
    }
}

impl Statement {
    /// Whether any replica could run the statement: it writes nothing, locks nothing and leaves no session state.
    ///
    /// The session's earlier statements may still forbid that; see [`Traits::DEPENDS_ON_PREVIOUS`]. A view that calls a
    /// writing function cannot be distinguished from a table.
    pub fn is_read_only(&self) -> bool {
        let is_reading_kind = match &self.kind {
            Kind::Empty | Kind::Select | Kind::Do | Kind::Show(_) | Kind::Explain { .. } => true,
            Kind::Begin(begin) => begin.read_only,
            _ => false,
        };
        is_reading_kind && !self.traits.intersects(Traits::NOT_READ_ONLY)
    }

    /// Whether the backend connection must stay with the session once this statement has run.
    pub fn pins(&self) -> bool {
        self.traits.intersects(Traits::PINS)
    }

    /// Whether the answer depends on the statement before it on the same connection.
    pub fn depends_on_previous(&self) -> bool {
        self.traits.intersects(Traits::DEPENDS_ON_PREVIOUS)
    }
}
