//! Checks statements against rights on single tables, without I/O.
//!
//! MySQL enforces these rights too, but not fully: the user's account can also reach lookup tables and sequences, and
//! read tables that the user may only write. The router also reserves ids and reads definitions beforehand.

mod uses;

use vt_proto::user::{Rights, User};
use vt_sql::ddl::NameCase;
use vt_sql::{LexOptions, statements, syntax::Modes};
use vt_wire::error_code::{self, SYNTAX_ERROR};

use self::uses::{Use, Uses, uses};
use super::{INFORMATION_SCHEMA, check_information, denied, is_system, missing, needs};
use crate::error::RouterError;
use crate::state::Database;
use crate::users::Needs;

/// A client's SQL in UTF-8, with its session's parser settings.
pub struct Text<'a> {
    pub sql: &'a [u8],
    pub options: &'a LexOptions,
    pub modes: Modes,
    pub database: Option<&'a Database>,
    /// The keyspaces that the SQL names.
    pub named: &'a [String],
    /// Tells whether a keyspace's vschema lists two names that differ only in case as separate tables.
    pub are_distinct: &'a dyn Fn(&str, &str, &str) -> bool,
}

/// Rechecks, against table grants, a text that [`super::check`] has refused with `refusal`.
pub fn check(
    user: &User,
    needed: Needs,
    text: &Text<'_>,
    refusal: RouterError,
) -> Result<(), RouterError> {
    let mut found = Needs::NONE;
    for statement in statements(text.sql, text.options) {
        let needs = needs(&statement, text.sql);
        found = found.with(needs);
        if super::check(user, needs, text.database, text.named, text.sql).is_ok() {
            continue;
        }
        if needs.everywhere {
            return Err(refusal);
        }
        let own = text.database.map_or("", Database::name);
        match uses(&statement, text.sql, own, (text.options, text.modes)) {
            Uses::Tables(all) => all.iter().try_for_each(|it| check_use(user, it, text))?,
            Uses::AnyTable(rights) => check_keyspaces(user, rights, text)?,
            Uses::Keyspace => return Err(refusal),
            Uses::Unknown(problem) => {
                return Err(RouterError::OfServer {
                    code: if matches!(problem, vt_sql::syntax::Problem::Expected(_)) {
                        SYNTAX_ERROR
                    } else {
                        error_code::TABLE_ACCESS_DENIED
                    },
                    sql_state: *b"42000",
                    message: format!(
                        "vitrail: user '{}' has rights on single tables, and the router cannot tell which tables this statement uses: {problem}",
                        user.name
                    ),
                });
            }
        }
    }
    // Statements that the router handles itself, such as ALTER VSCHEMA, need more rights than their text shows.
    if found.with(needed) != found {
        return Err(refusal);
    }
    Ok(())
}

/// A user's rights on one table. Case is ignored, because the servers may ignore it; if they do not, they refuse.
fn rights_on(user: &User, keyspace: &str, table: &str, text: &Text<'_>) -> Rights {
    let is_it = |granted: &str| {
        granted == table
            || NameCase::Insensitive.same(granted, table)
                && !(text.are_distinct)(keyspace, granted, table)
    };
    let granted = user.table_grants(keyspace).filter(|it| is_it(it.0));
    granted.fold(user.rights_in(keyspace), |all, it| all.with(it.1))
}

fn check_use(user: &User, used: &Use, text: &Text<'_>) -> Result<(), RouterError> {
    // Without a keyspace, the router finds the table through the vschemas, and then checks the rewritten text.
    let Some(keyspace) = used
        .keyspace
        .as_deref()
        .or(text.database.map(Database::name))
    else {
        return Ok(());
    };
    if keyspace.eq_ignore_ascii_case(INFORMATION_SCHEMA) {
        return check_information(user, text.sql);
    }
    if is_system(keyspace) {
        return Err(missing(user, "admin".to_owned(), "'*'"));
    }
    let held = rights_on(user, keyspace, &used.table, text);
    if held.allow(used.needs) || used.may_change && held.write {
        return Ok(());
    }
    let place = format!("{keyspace}.{}", used.table);
    Err(missing(user, used.needs.without(held).to_string(), &place))
}

/// Checks a statement that names no table, or whose result MySQL filters by the account's table privileges.
fn check_keyspaces(user: &User, any_of: Rights, text: &Text<'_>) -> Result<(), RouterError> {
    let named = text.named.iter().map(String::as_str);
    for keyspace in text.database.map(Database::name).into_iter().chain(named) {
        let held = user.rights_within(keyspace);
        if keyspace.eq_ignore_ascii_case(INFORMATION_SCHEMA) {
            check_information(user, text.sql)?;
        } else if is_system(keyspace) || held == Rights::NONE {
            return Err(denied(user, keyspace));
        } else if !held.admin && any_of.without(held) == any_of {
            return Err(missing(user, any_of.to_string(), keyspace));
        }
    }
    Ok(())
}

/// A user's rights on a table of this name, ignoring case.
#[must_use]
pub fn rights_on_any_spelling(user: &User, keyspace: &str, table: &str) -> Rights {
    let granted = user
        .table_grants(keyspace)
        .filter(|it| NameCase::Insensitive.same(it.0, table));
    granted.fold(user.rights_in(keyspace), |all, it| all.with(it.1))
}

/// The MySQL privilege names for these rights, as in SHOW GRANTS.
pub(super) fn privileges(rights: Rights) -> String {
    let words = [
        (rights.read, "SELECT, SHOW VIEW"),
        (rights.write, "INSERT, UPDATE, DELETE"),
        (rights.ddl, "CREATE, DROP, ALTER, INDEX"),
    ];
    Vec::from_iter(words.iter().filter(|it| it.0).map(|it| it.1)).join(", ")
}

#[cfg(test)]
mod tests;
