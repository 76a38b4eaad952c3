//! Checks the statements of a schema change. Allowed are DDL for one schema and the session settings that dumps
//! contain.
//!
//! All statements are checked before the first one runs. A statement that writes rows, bypasses the binary log or names
//! another schema would cause damage that appears only after a failover, or in another keyspace.

use crate::classify::classify;
use crate::ddl::defined_table;
use crate::options::LexOptions;
use crate::statement::{Kind, Statement};
use crate::summary::summarize;
use crate::token::unquote;
use crate::traits::Traits;
use crate::unsupported::{self, Unsupported};

/// A statement that is not allowed in a schema change, so that none of the change runs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("nothing was run, because of statement {number} ({summary}): {reason}")]
pub struct ChangeError {
    /// The statement's number, from 1.
    pub number: usize,
    /// A summary of the statement, without its literals.
    pub summary: String,
    pub reason: ChangeReason,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeReason {
    #[error(
        "it writes rows; load a dump with `vtctl keyspace import KEYSPACE FILE`, other rows with `mysql KEYSPACE < FILE`"
    )]
    Rows,
    #[error(
        "it names the schema {0}, but a schema change applies to one keyspace; apply that statement to its own keyspace"
    )]
    OtherSchema(String),
    #[error(
        "it changes a server's settings or what is written to its binary log; mysqldump leaves that out with --set-gtid-purged=OFF"
    )]
    Settings,
    #[error(
        "it is followed by another statement in the same string; pass each statement separately"
    )]
    Several,
    #[error("it changes no table; run it through a router")]
    NoChange,
    #[error("{0}")]
    Unsupported(Unsupported),
}

/// Checks all statements of a change to `schema`. As in Vitess, a new sequence table may get its one row by INSERT.
pub fn check_change<'a>(
    texts: impl IntoIterator<Item = &'a str>,
    schema: &str,
) -> Result<(), ChangeError> {
    let mut options = LexOptions::default();
    let (mut first, mut sequence) = (None, None);
    for (index, text) in texts.into_iter().enumerate() {
        let sql = text.as_bytes();
        let statement = classify(sql, &options);
        let fills_sequence = sequence.take().is_some_and(|it: Vec<u8>| {
            let mut summary = summarize(sql, &options);
            summary.retain(|it| *it != b'`');
            statement.rest.is_none()
                && statement.schemas.is_empty()
                && summary.eq_ignore_ascii_case(&[b"INSERT ", &it[..]].concat())
        });
        if statement.kind == Kind::Ddl && text.contains("vitess_sequence") {
            sequence = defined_table(sql, &options);
        }
        if let Some(reason) = reason(&statement, sql, schema).filter(|_| !fills_sequence) {
            let error = || ChangeError {
                number: index + 1,
                summary: String::from_utf8_lossy(&summarize(sql, &options)).into_owned(),
                reason: reason.clone(),
            };
            // Report written rows before any other error, because they best explain what is wrong with a dump.
            if reason == ChangeReason::Rows {
                return Err(error());
            }
            first.get_or_insert_with(error);
        }
        options = options_after(&statement, sql, options);
    }
    first.map_or(Ok(()), Err)
}

fn reason(statement: &Statement, sql: &[u8], schema: &str) -> Option<ChangeReason> {
    if let Some(reason) = of_kind(&statement.kind, sql, schema) {
        return Some(reason);
    }
    if let Some(unsupported) = unsupported::reason(statement) {
        return match unsupported {
            Unsupported::SetGlobal | Unsupported::SetProtected | Unsupported::SetOfDump => {
                Some(ChangeReason::Settings)
            }
            // Allowed: `of_kind` has already checked that it alters this schema.
            Unsupported::AlterDatabase => None,
            other => Some(ChangeReason::Unsupported(other)),
        };
    }
    if statement.traits.contains(Traits::STORED_FUNCTION) {
        return Some(ChangeReason::NoChange);
    }
    if statement.rest.is_some() {
        return Some(ChangeReason::Several);
    }
    let names = statement.schemas.iter().map(|name| name.name_of(sql));
    names
        .filter(|name| **name != *schema.as_bytes())
        .map(|name| other_schema(&name))
        .next()
}

/// Why a statement is refused because of its kind, if it is.
fn of_kind(kind: &Kind, sql: &[u8], schema: &str) -> Option<ChangeReason> {
    let other = |name: &[u8]| (name != schema.as_bytes()).then(|| other_schema(name));
    match kind {
        Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete | Kind::LoadData { .. } => {
            Some(ChangeReason::Rows)
        }
        Kind::Use { database: name }
        | Kind::CreateDatabase { name, .. }
        | Kind::AlterDatabase { name: Some(name) } => other(&name.name_of(sql)),
        Kind::Empty
        | Kind::Ddl
        | Kind::AlterDatabase { name: None }
        // These are refused elsewhere, with a more specific reason.
        | Kind::DropDatabase { .. }
        | Kind::Account
        | Kind::Administration
        | Kind::Flush(_)
        | Kind::LockInstance
        | Kind::Maintenance
        | Kind::Set(_)
        | Kind::SetTransaction { .. }
        // Dumps put these statements around a table's rows, even if it has none.
        | Kind::LockTables
        | Kind::UnlockTables
        | Kind::Begin(_)
        | Kind::Commit(_)
        | Kind::Rollback(_) => None,
        _ => Some(ChangeReason::NoChange),
    }
}

fn other_schema(name: &[u8]) -> ChangeReason {
    ChangeReason::OtherSchema(String::from_utf8_lossy(name).into_owned())
}

/// The lexer options for the next statement, after any change of `sql_mode` by this one.
fn options_after(statement: &Statement, sql: &[u8], options: LexOptions) -> LexOptions {
    let Kind::Set(assignments) = &statement.kind else {
        return options;
    };
    let mode = assignments.iter().rfind(|it| it.name == b"sql_mode");
    match mode.map(|mode| unquote(mode.value.of(sql))) {
        // A dump sets `sql_mode` from a variable only to restore the earlier mode, so go back to the default options.
        Some(value) if value.contains(&b'@') => LexOptions::default(),
        Some(value) => options.with_sql_mode(&value),
        None => options,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(texts: &[&str]) -> Option<(usize, ChangeReason)> {
        let checked = check_change(texts.iter().copied(), "shop");
        checked.err().map(|error| (error.number, error.reason))
    }

    #[test]
    fn ddl_for_the_target_schema_and_mysqldump_set_statements_are_accepted() {
        let texts = [
            "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO' */",
            "/*!40014 SET @OLD_FOREIGN_KEY_CHECKS=@@FOREIGN_KEY_CHECKS, FOREIGN_KEY_CHECKS=0 */",
            "SET NAMES utf8mb4",
            "CREATE DATABASE /*!32312 IF NOT EXISTS*/ `shop` /*!40100 DEFAULT CHARACTER SET utf8mb4 */",
            "USE `shop`",
            "DROP TABLE IF EXISTS `account`",
            "CREATE TABLE `account` (`id` int NOT NULL PRIMARY KEY) ENGINE=InnoDB",
            "LOCK TABLES `account` WRITE",
            "/*!40000 ALTER TABLE `account` DISABLE KEYS */",
            "UNLOCK TABLES",
            "ALTER TABLE shop.account ADD COLUMN engine VARCHAR(20), ADD INDEX (engine)",
            "CREATE TRIGGER t BEFORE INSERT ON account FOR EACH ROW SET NEW.id = NEW.id + 1",
            "ANALYZE TABLE account",
            "ALTER DATABASE shop CHARACTER SET utf8mb4",
        ];
        assert_eq!(refused(&texts), None);
        assert_eq!(refused(&[]), None);
    }

    #[test]
    fn a_schema_change_may_insert_only_the_first_row_of_a_new_sequence_table() {
        let create = "create table s (id int, next_id bigint) comment 'vitess_sequence'";
        let insert = "insert into s(id, next_id) values(0, 1000)";
        assert_eq!(refused(&[create, insert]), None);
        assert_eq!(
            refused(&[create, insert, insert]),
            Some((3, ChangeReason::Rows))
        );
        assert_eq!(
            refused(&[create, "insert into t values (1)"]),
            Some((2, ChangeReason::Rows))
        );
    }

    #[test]
    fn statements_other_than_ddl_and_dump_settings_are_refused() {
        use ChangeReason::{NoChange, OtherSchema, Rows, Settings, Several, Unsupported as Other};
        let stock = || OtherSchema("stock".to_owned());
        let cases = [
            ("SET @@SESSION.SQL_LOG_BIN= 0", Settings),
            ("SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1-5'", Settings),
            ("SET GLOBAL max_connections = 1", Settings),
            ("SET SESSION gtid_next = 'AUTOMATIC'", Settings),
            ("USE stock", stock()),
            ("CREATE DATABASE IF NOT EXISTS stock", stock()),
            ("DROP TABLE stock.account", stock()),
            ("RENAME TABLE account TO stock.account", stock()),
            ("CREATE VIEW v AS SELECT * FROM stock.account", stock()),
            ("CREATE TABLE a (b INT REFERENCES stock.b (c))", stock()),
            ("DROP DATABASE shop", Other(Unsupported::DropDatabase)),
            ("CREATE USER a", Other(Unsupported::Account)),
            (
                "RESET BINARY LOGS AND GTIDS",
                Other(Unsupported::Administration),
            ),
            (
                "CREATE TABLE a (b INT) ENGINE=MyISAM",
                Other(Unsupported::Engine),
            ),
            ("INSERT INTO account VALUES (1)", Rows),
            ("SELECT f(1)", NoChange),
            ("SET @a = f(1)", NoChange),
            ("CALL p()", NoChange),
            ("PREPARE s FROM @a", NoChange),
            ("DROP TABLE a; DROP TABLE b", Several),
        ];
        for (text, reason) in cases {
            let found = refused(&["CREATE TABLE x (y INT)", text, "USE stock"]);
            assert_eq!(found, Some((2, reason)), "{text}");
        }
        let dump = ["SET SQL_LOG_BIN = 0", "INSERT INTO account VALUES (1)"];
        assert_eq!(
            refused(&dump),
            Some((2, Rows)),
            "that it has rows says more"
        );
    }

    #[test]
    fn a_change_of_sql_mode_applies_to_later_statements() {
        let quoted = ["SET sql_mode = 'ANSI_QUOTES'", "DROP TABLE \"stock\".\"a\""];
        assert_eq!(refused(&quoted), Some((2, other_schema(b"stock"))));
    }
}
