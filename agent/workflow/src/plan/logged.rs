//! Classifies binary log statements. MySQL logs them as the client wrote them, with its comments and character set.

use std::borrow::Cow;

use vt_sql::cursor::Cursor;
use vt_sql::ddl::{DdlStatement, ObjectKind, ObjectName, Operation, Words, decode};
use vt_sql::{ClientCharset, Kind, LexOptions, classify};
use vt_wire::binlog::charset::statement_charset;

/// Lexer options that read every `/*!...*/` comment as SQL: MySQL logs those that it skipped as plain comments.
const OPTIONS: LexOptions = LexOptions {
    charset: ClientCharset::AsciiSafe,
    ansi_quotes: false,
    no_backslash_escapes: false,
    server_version: Some(LexOptions::SERVER_VERSION_NEVER - 1),
};

#[derive(Debug)]
pub struct Logged<'a> {
    /// The statement's original bytes from the binary log.
    pub text: &'a [u8],
    decoded: Cow<'a, str>,
}

impl<'a> Logged<'a> {
    /// `text` is the statement in the QUERY event `event`.
    pub fn new(event: &[u8], text: &'a [u8]) -> Self {
        let decoded = decode(text, statement_charset(event));
        Self { text, decoded }
    }

    pub fn kind(&self) -> Kind {
        classify(self.decoded.as_bytes(), &OPTIONS).kind
    }

    /// Whether the statement changes no row and no table definition.
    pub fn is_harmless(&self) -> bool {
        let sql = self.decoded.as_bytes();
        let items = Vec::from_iter(Cursor::new(sql, 0, &OPTIONS).take(3));
        let words = Words { sql, items: &items };
        words.is_any(0, "BEGIN COMMIT ANALYZE OPTIMIZE REPAIR FLUSH GRANT REVOKE")
            || words.is(0, "CREATE") && words.is_any(1, "DATABASE SCHEMA") && words.is(2, "IF")
    }

    /// The tables that this DDL may change, each with its schema if one is named. Compare them by `NameCase::may_mean`.
    pub fn changed_tables(&self) -> Vec<(Option<String>, String)> {
        self.names(|it| it.changed_tables())
    }

    /// Like [`Self::changed_tables`], but only those whose definitions may change.
    pub fn redefined_tables(&self) -> Vec<(Option<String>, String)> {
        self.names(|it| it.redefined_tables())
    }

    /// Whether the statement is an ALTER TABLE.
    pub fn is_alter(&self) -> bool {
        DdlStatement::parse(self.decoded.as_bytes(), &OPTIONS).operation == Operation::Alter
    }

    /// The trigger that the statement drops. DROP TRIGGER does not name its table.
    pub fn dropped_triggers(&self) -> Vec<(Option<String>, String)> {
        self.names(|it| match (it.operation, it.object) {
            (Operation::Drop, ObjectKind::Trigger) => it.names.clone(),
            _ => Vec::new(),
        })
    }

    /// The view or routine that the statement creates, alters or drops.
    pub fn changed_programs(&self) -> Vec<(Option<String>, String)> {
        self.names(|it| match it.object {
            ObjectKind::View | ObjectKind::Function | ObjectKind::Procedure => it.names.clone(),
            _ => Vec::new(),
        })
    }

    fn names(
        &self,
        read: impl Fn(&DdlStatement<'_>) -> Vec<ObjectName>,
    ) -> Vec<(Option<String>, String)> {
        // Tries several charsets and modes: MySQL logs its own SQL in UTF-8, and sql_mode may change after PREPARE.
        let texts = [Some(&*self.decoded), str::from_utf8(self.text).ok()];
        let modes = [
            "",
            "ANSI",
            "NO_BACKSLASH_ESCAPES",
            "ANSI,NO_BACKSLASH_ESCAPES",
        ];
        let mut found = Vec::new();
        for text in texts.into_iter().flatten() {
            for mode in modes {
                let options = OPTIONS.with_sql_mode(mode.as_bytes());
                let names = read(&DdlStatement::parse(text.as_bytes(), &options));
                found.extend(names.iter().map(ObjectName::texts));
            }
        }
        found.sort();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_tables_are_found_with_any_charset_quoting_or_version_comment() {
        let latin1 = [&[0; 30][..], &[12, 0, 6, 3], b"std", &[4, 8, 0, 8, 0, 8, 0]].concat();
        let texts: [&[u8]; 4] = [
            b"TRUNCATE\xA0gr\xF6\xDFe",
            b"/*!80400 TRUNCATE \"gr\xF6\xDFe\" */",
            b"CREATE TABLE c (a INT COMMENT '\\', FOREIGN KEY (a) REFERENCES gr\xF6\xDFe (a))",
            "CREATE TABLE `größe` (a INT) START TRANSACTION".as_bytes(),
        ];
        for text in texts {
            let found = Logged::new(&latin1, text).changed_tables();
            assert!(found.contains(&(None, "größe".to_owned())), "{found:?}");
        }
    }

    #[test]
    fn comments_are_ignored_when_a_statement_is_classified_as_harmless() {
        for (sql, is_harmless) in [
            ("/* job=nightly */ ANALYZE TABLE t", true),
            ("-- weekly\noptimize\ntable t", true),
            ("CREATE SCHEMA /*!32312 IF NOT EXISTS*/ s", true),
            ("/* ANALYZE */ TRUNCATE t", false),
            ("CREATE TABLE IF NOT EXISTS t (a INT)", false),
        ] {
            assert_eq!(
                Logged::new(&[], sql.as_bytes()).is_harmless(),
                is_harmless,
                "{sql}"
            );
        }
    }
}
