//! Determines the rights that a statement needs, and checks that its user has them. Pure: it uses only statement kinds
//! and names.
//!
//! The statement is not parsed here, so it is unknown which of the named keyspaces is written and which is only read.
//! The rights are therefore required in each of them, and in the session's keyspace, to which unqualified names refer.
//! Only a statement that fails this check, of a user with rights on single tables, is parsed: see [`tables`].

pub mod tables;
pub mod xa;

use vt_proto::user::{GrantScope, Rights, User};
use vt_sql::{Flush, Kind, LexOptions, Lexer, Scope, Show, Span, Statement, Traits, classify};

use super::error::RouterError;
use super::state::{Database, SYSTEM_SCHEMAS};
use super::users::Needs;
use vt_sql::splice::quoted_name;

/// Every user may read this schema, because clients query its table metadata all the time.
const INFORMATION_SCHEMA: &str = "information_schema";

/// Name fragments of the `information_schema` tables that show other users' activity and data: PROCESSLIST, INNODB_*,
/// COLUMN_STATISTICS, TABLESPACES_EXTENSIONS. None has an `i`, which MySQL also matches to other letters.
const OF_OTHERS: [&[u8]; 4] = [b"processl", b"nnodb_", b"column_stat", b"tablespaces_exten"];

#[must_use]
pub fn needs(statement: &Statement, sql: &[u8]) -> Needs {
    let traits = statement.traits;
    // Require all rights: some servers may run the code in a version comment, or parse the text differently.
    if traits.intersects(Traits::OPEN_VERSION_COMMENT | Traits::UNCLEAR) {
        return Needs::ALL;
    }
    // SHOW OPEN TABLES needs global rights, even in a procedure: MySQL shows all schemas' tables to every account.
    if matches!(statement.kind, Kind::Show(_) | Kind::Ddl)
        && !all_open_tables(statement.span.of(sql), &LexOptions::default()).is_empty()
    {
        return Needs::EVERYWHERE;
    }
    let own = match &statement.kind {
        Kind::Empty
        | Kind::Begin(_)
        | Kind::Commit(_)
        | Kind::Rollback(_)
        | Kind::Savepoint { .. }
        | Kind::RollbackToSavepoint { .. }
        | Kind::ReleaseSavepoint { .. }
        | Kind::UnlockTables
        | Kind::SetTransaction {
            scope: Scope::NextTransaction | Scope::Session,
        }
        | Kind::Use { .. }
        | Kind::CreateDatabase { .. }
        | Kind::Vexplain { .. }
        | Kind::Deallocate { .. }
        | Kind::GetDiagnostics
        | Kind::Signal
        | Kind::Kill(_) => Needs::NONE,
        Kind::Set(assignments) => {
            let is_own = |scope: Scope| {
                !matches!(scope, Scope::Global | Scope::Persist | Scope::PersistOnly)
            };
            let all_own = assignments.iter().all(|it| is_own(it.scope));
            // A session-level SET may need the read right, because an assigned value may be a subquery.
            if all_own {
                reads(statement, sql)
            } else {
                Needs::EVERYWHERE
            }
        }
        Kind::Show(show) => {
            // Also require the read right if the SHOW may have a subquery in its WHERE clause.
            let text = statement.span.of(sql);
            let asks = has_word(text, b"select") || has_word(text, b"table");
            show_needs(*show).with(if asks { Needs::READ } else { Needs::NONE })
        }
        Kind::Select | Kind::Do => reads(statement, sql),
        Kind::Handler | Kind::Explain { .. } => Needs::READ,
        Kind::Insert
        | Kind::Replace
        | Kind::Update
        | Kind::Delete
        | Kind::LoadData { .. }
        | Kind::Call
        | Kind::Xa => Needs::WRITE,
        Kind::LockTables => Needs::READ_AND_WRITE,
        Kind::Ddl if traits.contains(Traits::TEMPORARY_TABLE) => Needs::WRITE,
        Kind::Ddl if traits.contains(Traits::PREPARES_INSIDE) => Needs::ADMIN,
        Kind::Ddl | Kind::Maintenance => Needs::DDL,
        // The prepared SQL may be any statement.
        Kind::Prepare { .. } | Kind::Execute { .. } => Needs::ALL,
        Kind::Flush(Flush::Tables | Flush::TablesWithLock | Flush::Other)
        | Kind::AlterDatabase { .. }
        | Kind::DropDatabase { .. }
        | Kind::LockInstance
        | Kind::SetTransaction { .. }
        | Kind::Account
        | Kind::Administration
        | Kind::ExplainConnection => Needs::EVERYWHERE,
        Kind::Other => Needs::ALL,
    };
    own.with(trait_needs(traits))
}

fn trait_needs(traits: Traits) -> Needs {
    let writes = Traits::LOCKING_READ
        | Traits::STORED_FUNCTION
        | Traits::WRITING_INSIDE
        | Traits::NEXT_VALUES;
    match traits {
        traits if traits.contains(Traits::INTO_FILE) => Needs::EVERYWHERE,
        traits if traits.intersects(writes) => Needs::WRITE,
        _ => Needs::NONE,
    }
}

/// Requires the read right only if the text contains FROM or TABLE, without which it names no table. Clients query
/// variables and functions before they know their rights.
fn reads(statement: &Statement, sql: &[u8]) -> Needs {
    let text = statement.span.of(sql);
    if has(text, b"from") || has(text, b"table") {
        Needs::READ
    } else {
        Needs::NONE
    }
}

/// Finds each SHOW OPEN TABLES without a schema, as the ranges from its first word to its third.
fn all_open_tables(sql: &[u8], options: &LexOptions) -> Vec<Span> {
    if !has_word(sql, b"open") {
        return Vec::new();
    }
    let tokens = Lexer::new(sql, options).filter(|it| !it.kind.is_trivia());
    let spans = Vec::from_iter(tokens.map(|it| it.span).chain([Span::default()]));
    let is = |span: Span, word: &[u8]| span.of(sql).eq_ignore_ascii_case(word);
    let found = spans.windows(4).filter(|it| {
        is(it[0], b"SHOW") && is(it[1], b"OPEN") && !is(it[3], b"FROM") && !is(it[3], b"IN")
    });
    found.map(|it| Span::new(it[0].start, it[2].end)).collect()
}

/// Limits SHOW OPEN TABLES to the session's keyspace. `None`: the text is something else.
#[must_use]
pub fn open_tables_of(
    database: Option<&Database>,
    sql: &[u8],
    options: &LexOptions,
) -> Option<Vec<u8>> {
    let Some(Database::Keyspace { name, .. }) = database else {
        return None;
    };
    let statement = classify(sql, options);
    let found = *all_open_tables(sql, options).first()?;
    let from = format!(" FROM {} ", quoted_name(name));
    (matches!(statement.kind, Kind::Show(_)) && found.start == statement.span.start)
        .then(|| [&sql[..found.end], from.as_bytes(), &sql[found.end..]].concat())
}

fn has_word(text: &[u8], word: &[u8]) -> bool {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    text.split(|byte| !is_name(byte))
        .any(|found| found.eq_ignore_ascii_case(word))
}

pub(crate) fn has(text: &[u8], word: &[u8]) -> bool {
    text.windows(word.len())
        .any(|part| part.eq_ignore_ascii_case(word))
}

fn show_needs(show: Show) -> Needs {
    match show {
        Show::Tables | Show::TableLike | Show::Columns | Show::Index | Show::Create => Needs::READ,
        Show::Databases
        | Show::CreateDatabase
        | Show::Warnings
        | Show::Errors
        | Show::Variables
        | Show::Status
        | Show::Processlist { .. }
        | Show::VitrailQueries
        | Show::VitrailSessions
        | Show::Grants => Needs::NONE,
        // Engines, binary logs, events: MySQL itself limits what it shows to the account that the router uses.
        Show::Other => Needs::NONE,
    }
}

/// Checks that the user has the rights in `needs`, in the session's database and in each keyspace in `named`.
pub fn check(
    user: &User,
    needs: Needs,
    database: Option<&Database>,
    named: &[String],
    text: &[u8],
) -> Result<(), RouterError> {
    if user.rights_everywhere().admin {
        return Ok(());
    }
    if needs.everywhere {
        return Err(missing(user, "admin".to_owned(), "'*'"));
    }
    if needs.rights == Rights::NONE && named.is_empty() {
        return Ok(());
    }
    // Check the session's database too, even a system schema, because unqualified names refer to its tables.
    let own = database.map(|database| database.name());
    let named = named.iter().map(String::as_str);
    let mut is_known = false;
    for place in own.into_iter().chain(named) {
        if place.eq_ignore_ascii_case(INFORMATION_SCHEMA) {
            check_information(user, text)?;
            continue;
        }
        check_place(user, needs.rights, place)?;
        is_known = true;
    }
    if is_known {
        Ok(())
    } else {
        check_anywhere(user, needs.rights)
    }
}

/// Checks a text whose names may refer to `information_schema` tables that are restricted to administrators.
pub fn check_information(user: &User, text: &[u8]) -> Result<(), RouterError> {
    let is_of_others = |text: &[u8]| OF_OTHERS.iter().any(|it| has(text, it));
    let options = LexOptions::default();
    // Ignore matches in single-quoted strings (double quotes may be names under ANSI_QUOTES), unless the text has a
    // backslash, which makes the ends of strings uncertain.
    let names_one = || {
        let parts = Lexer::new(text, &options).map(|it| it.span.of(text));
        let mut names = parts.filter(|it| !it.starts_with(b"'") && !it.starts_with(b"@"));
        text.contains(&b'\\') || names.any(is_of_others)
    };
    let is_allowed = user.rights_everywhere().admin || !is_of_others(text) || !names_one();
    if is_allowed {
        Ok(())
    } else {
        Err(missing(user, "admin".to_owned(), "'*'"))
    }
}

/// With no keyspace named or selected, a read can only reach `information_schema`. Other rights are needed globally.
fn check_anywhere(user: &User, needed: Rights) -> Result<(), RouterError> {
    let lacking = needed.without(user.rights_everywhere());
    if lacking.without(Needs::READ.rights) == Rights::NONE {
        Ok(())
    } else {
        Err(missing(user, lacking.to_string(), "'*'"))
    }
}

fn check_place(user: &User, needed: Rights, place: &str) -> Result<(), RouterError> {
    if is_system(place) {
        return Err(missing(user, "admin".to_owned(), "'*'"));
    }
    let held = user.rights_in(place);
    if held == Rights::NONE && user.rights_within(place) == Rights::NONE {
        return Err(denied(user, place));
    }
    if held.allow(needed) {
        return Ok(());
    }
    Err(missing(user, needed.without(held).to_string(), place))
}

/// Whether a user may select this database, or see that it exists.
#[must_use]
pub fn may_enter(user: &User, database: &str) -> bool {
    database.eq_ignore_ascii_case(INFORMATION_SCHEMA)
        || user.rights_everywhere().admin
        || (!is_system(database) && user.rights_within(database) != Rights::NONE)
}

fn is_system(name: &str) -> bool {
    let is = |system: &&str| name.eq_ignore_ascii_case(system);
    SYSTEM_SCHEMAS.iter().any(is)
}

fn missing(user: &User, lacking: String, place: &str) -> RouterError {
    RouterError::RightMissing {
        user: user.name.to_string(),
        lacking,
        place: place.to_owned(),
    }
}

/// The error for a user who may not use this database.
#[must_use]
pub fn denied(user: &User, database: &str) -> RouterError {
    RouterError::DatabaseDenied {
        user: user.name.to_string(),
        database: database.to_owned(),
    }
}

/// The user's rights in the format of SHOW GRANTS.
#[must_use]
pub fn grants(user: &User) -> Vec<String> {
    let name = quoted_name(user.name.as_str());
    let mut lines = Vec::new();
    if user.rights_everywhere() == Rights::NONE {
        lines.push(format!("GRANT USAGE ON *.* TO {name}@`%`"));
    }
    for (place, rights) in &user.grants {
        let (privileges, object) = match place {
            GrantScope::Everywhere => (privileges(*rights), "*.*".to_owned()),
            GrantScope::Keyspace(name) => (privileges(*rights), format!("`{name}`.*")),
            GrantScope::Table(keyspace, table) => (
                tables::privileges(*rights),
                format!("`{keyspace}`.{}", quoted_name(table)),
            ),
        };
        lines.push(format!("GRANT {privileges} ON {object} TO {name}@`%`"));
    }
    lines
}

fn privileges(rights: Rights) -> String {
    if rights.admin {
        return "ALL PRIVILEGES".to_owned();
    }
    let words = [
        (rights.read, "SELECT, SHOW VIEW"),
        (
            rights.write,
            "INSERT, UPDATE, DELETE, EXECUTE, LOCK TABLES, CREATE TEMPORARY TABLES",
        ),
        (
            rights.ddl,
            "CREATE, DROP, ALTER, INDEX, REFERENCES, CREATE VIEW, TRIGGER, CREATE ROUTINE, ALTER ROUTINE",
        ),
        (rights.stream, "REPLICATION SLAVE, REPLICATION CLIENT"),
    ];
    let held: Vec<&str> = words
        .iter()
        .filter(|(held, _)| *held)
        .map(|(_, words)| *words)
        .collect();
    held.join(", ")
}

#[cfg(test)]
mod tests;
