//! A bit set of facts about a statement. It describes the statement, and does not decide how to handle it.

use std::fmt;
use std::ops::{BitOr, BitOrAssign};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Traits(u64);

macro_rules! traits {
    ($($(#[$doc:meta])* $name:ident = $bit:literal $text:literal,)*) => {
        impl Traits {
            $($(#[$doc])* pub const $name: Traits = Traits(1 << $bit);)*
            const NAMES: &'static [(Traits, &'static str)] = &[$((Traits::$name, $text),)*];
        }
    };
}

traits! {
    /// FOR UPDATE, FOR SHARE, LOCK IN SHARE MODE
    LOCKING_READ = 0 "locking_read",
    /// SELECT ... INTO a variable
    INTO_VARIABLE = 1 "into_variable",
    /// SELECT ... INTO OUTFILE or DUMPFILE
    INTO_FILE = 2 "into_file",
    /// A user variable gets a value: SET @x, :=, INTO @x, CALL with @x
    ASSIGNS_USER_VARIABLE = 3 "assigns_user_variable",
    READS_USER_VARIABLE = 4 "reads_user_variable",
    /// CREATE or DROP TEMPORARY TABLE
    TEMPORARY_TABLE = 5 "temporary_table",
    ADVISORY_LOCK = 6 "advisory_lock",
    /// LOCK TABLES, FLUSH TABLES WITH READ LOCK, LOCK INSTANCE
    TABLE_LOCK = 7 "table_lock",
    SQL_CALC_FOUND_ROWS = 8 "sql_calc_found_rows",
    HANDLER = 9 "handler",
    /// XA START and XA END: the transaction is bound to this connection
    XA = 10 "xa",
    /// PREPARE and EXECUTE as SQL text
    TEXT_PREPARE = 11 "text_prepare",
    /// SET TRANSACTION for the next transaction only
    NEXT_TRANSACTION = 12 "next_transaction",
    /// LAST_INSERT_ID() without an argument, @@identity, @@last_insert_id
    LAST_INSERT_ID = 13 "last_insert_id",
    /// LAST_INSERT_ID(expression)
    SETS_LAST_INSERT_ID = 14 "sets_last_insert_id",
    ROW_COUNT = 15 "row_count",
    FOUND_ROWS = 16 "found_rows",
    /// SHOW WARNINGS, SHOW ERRORS, GET DIAGNOSTICS, @@warning_count, @@error_count
    DIAGNOSTICS = 17 "diagnostics",
    IMPLICIT_COMMIT = 18 "implicit_commit",
    /// CONNECTION_ID(), for which a server would return its own connection's id, not the client's
    CONNECTION_ID = 19 "connection_id",
    /// The SQL contains a `?` placeholder
    PLACEHOLDER = 20 "placeholder",
    /// EXPLAIN of a statement that writes
    WRITING_INSIDE = 21 "writing_inside",
    /// Calls a function that is not built in, whose effects and session state are unknown to the router.
    STORED_FUNCTION = 22 "stored_function",
    /// Has a `/*!NNNNN ... */` that only some of the servers would run, so its effect is unknown
    OPEN_VERSION_COMMENT = 23 "open_version_comment",
    /// CALL, EXECUTE, SET autocommit, XA: may commit the transaction, which the SQL alone does not show
    MAY_COMMIT = 24 "may_commit",
    /// CALL: the procedure may leave session state that is unknown to the router.
    PROCEDURE = 25 "procedure",
    /// A server may parse the SQL differently from this crate
    UNCLEAR = 26 "unclear",
    /// IS_FREE_LOCK(), IS_USED_LOCK(), RELEASE_LOCK(): must run on the server where GET_LOCK() ran
    ASKS_FOR_LOCK = 28 "asks_for_lock",
    /// Gives a table a storage engine other than InnoDB
    OTHER_ENGINE = 29 "other_engine",
    /// XA PREPARE: afterwards any connection may end the transaction, on newer servers even while its own is open
    XA_PREPARED = 30 "xa_prepared",
    /// XA COMMIT, XA ROLLBACK
    XA_OVER = 31 "xa_over",
    /// Defines a procedure that uses PREPARE, whose statements cannot be checked beforehand.
    PREPARES_INSIDE = 32 "prepares_inside",
    /// A comment begins with `/*vt+`.
    DIRECTIVES = 33 "directives",
    /// `SELECT NEXT 5 VALUES FROM sequence`, and nothing else
    NEXT_VALUES = 34 "next_values",
    /// USER(), CURRENT_USER and their synonyms, for which a server would return the router's host.
    USER_NAME = 35 "user_name",
    /// SHOW STATUS, some of whose rows describe the client's connection. The router sets this for one statement only.
    STATUS = 36 "status",
    /// SLEEP(), which returns 1 instead of failing when it is interrupted
    SLEEPS = 37 "sleeps",
    /// A stored program that ends an XA transaction.
    XA_INSIDE = 38 "xa_inside",
    /// Names the user variable with which a replica registers for semi-sync acknowledgements
    ACKER_VARIABLE = 47 "acker_variable",
    /// The statement has too many assignments or schema names, so not all of them are listed.
    TOO_LARGE = 48 "too_large",
}

impl Traits {
    pub const NONE: Traits = Traits(0);

    /// The traits that pin the session to its current server connection from now on.
    pub const PINS: Traits = Traits(
        Self::INTO_VARIABLE.0
            | Self::ASSIGNS_USER_VARIABLE.0
            | Self::TEMPORARY_TABLE.0
            | Self::ADVISORY_LOCK.0
            | Self::TABLE_LOCK.0
            | Self::SQL_CALC_FOUND_ROWS.0
            | Self::HANDLER.0
            | Self::XA.0
            | Self::XA_PREPARED.0
            | Self::TEXT_PREPARE.0
            | Self::NEXT_TRANSACTION.0
            | Self::STORED_FUNCTION.0
            | Self::PROCEDURE.0,
    );

    /// The traits of a statement that needs the previous statement's connection, or results that the router saved.
    pub const DEPENDS_ON_PREVIOUS: Traits = Traits(
        Self::LAST_INSERT_ID.0 | Self::ROW_COUNT.0 | Self::FOUND_ROWS.0 | Self::DIAGNOSTICS.0,
    );

    /// The traits of XA statements. Servers accept these statements even when they are read-only.
    pub const OF_XA: Traits = Traits(Self::XA.0 | Self::XA_PREPARED.0 | Self::XA_OVER.0);

    /// The statement asks how many rows the previous one read or changed.
    pub const COUNTS: Traits = Traits(Self::ROW_COUNT.0 | Self::FOUND_ROWS.0);

    /// The statement asks for the previous one's row counts or warnings, which any statement in between overwrites.
    pub const ASKS_BACK: Traits = Traits(Self::COUNTS.0 | Self::DIAGNOSTICS.0);

    /// The statement reads or assigns a user variable.
    pub const USER_VARIABLES: Traits =
        Traits(Self::READS_USER_VARIABLE.0 | Self::ASSIGNS_USER_VARIABLE.0);

    /// The statement asks for the client's user or connection id, which only the router knows.
    pub const IDENTITY: Traits = Traits(Self::CONNECTION_ID.0 | Self::USER_NAME.0);

    /// The traits that make a SELECT more than a plain read.
    pub(crate) const NOT_READ_ONLY: Traits =
        Traits(Self::PINS.0 | Self::LOCKING_READ.0 | Self::INTO_FILE.0 | Self::WRITING_INSIDE.0);

    #[inline]
    pub fn contains(self, all: Traits) -> bool {
        self.0 & all.0 == all.0
    }

    #[inline]
    pub fn intersects(self, any: Traits) -> bool {
        self.0 & any.0 != 0
    }

    pub fn without(self, other: Traits) -> Traits {
        Traits(self.0 & !other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl BitOr for Traits {
    type Output = Traits;
    fn bitor(self, other: Traits) -> Traits {
        Traits(self.0 | other.0)
    }
}

impl BitOrAssign for Traits {
    #[inline]
    fn bitor_assign(&mut self, other: Traits) {
        self.0 |= other.0;
    }
}

impl fmt::Display for Traits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (_, name) in Self::NAMES.iter().filter(|(bit, _)| self.contains(*bit)) {
            write!(formatter, "{separator}{name}")?;
            separator = " ";
        }
        Ok(())
    }
}

impl fmt::Debug for Traits {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Traits({self})")
    }
}
