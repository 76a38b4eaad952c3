//! Limits the log of a keyspace to the tables on which its reader has the right `stream`. Pure.

use std::collections::BTreeSet;

use vt_proto::user::User;
use vt_sql::LexOptions;
use vt_sql::ddl::{DdlStatement, NameCase, ObjectKind, Operation};

use crate::stream::may_stream;

/// The tables that a stream's user may read. The default is all tables.
#[derive(Clone, Default)]
pub struct GrantedTables {
    only: Option<BTreeSet<String>>,
    name_case: NameCase,
}

impl GrantedTables {
    pub fn of(user: &User, keyspace: &str, name_case: NameCase) -> Self {
        let granted = user.table_grants(keyspace).filter(|it| it.1.stream);
        let names = granted.map(|it| name_case.key(it.0));
        Self {
            only: (!may_stream(user, Some(keyspace))).then(|| names.collect()),
            name_case,
        }
    }

    pub fn has_table(&self, table: &[u8]) -> bool {
        let key = || self.name_case.key(&String::from_utf8_lossy(table));
        self.only.as_ref().is_none_or(|it| it.contains(&key()))
    }

    /// Whether to send a statement to the client: only DDL of tables it may read, needed to decode their rows.
    pub fn has_statement(&self, sql: &[u8]) -> bool {
        if self.only.is_none() {
            return true;
        }
        // Use ANSI_QUOTES: in other modes a double-quoted string cannot appear in place of a table name.
        let options = LexOptions::default().with_sql_mode(b"ANSI_QUOTES");
        let ddl = DdlStatement::parse(sql, &options);
        // For CREATE and ALTER, check only the first table: the others are just the parents of foreign keys.
        let subjects = if matches!(ddl.operation, Operation::Drop | Operation::Rename) {
            usize::MAX
        } else {
            1
        };
        let mut tables = ddl.changed_tables().into_iter().take(subjects);
        ddl.object != ObjectKind::Trigger && tables.any(|it| self.has_table(&it.name.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_client_gets_the_rows_and_ddl_of_the_tables_granted_to_it() {
        let mut user = User::of_keyspace(&"shop".parse().unwrap());
        let grant = (
            "shop.Orders".parse().unwrap(),
            "read,stream".parse().unwrap(),
        );
        user.grants.extend([grant]);
        let granted = GrantedTables::of(&user, "shop", NameCase::Sensitive);
        assert!(granted.has_table(b"Orders") && !granted.has_table(b"orders"));
        assert!(GrantedTables::of(&user, "shop", NameCase::Insensitive).has_table(b"orders"));
        for (sql, expected) in [
            ("ALTER TABLE `shop$_80`.Orders ADD i INT", true),
            (
                "/* a note */ ALTER TABLE \"Orders\" ADD FOREIGN KEY (i) REFERENCES secret (i)",
                true,
            ),
            ("CREATE INDEX i ON Orders (i)", true),
            ("RENAME TABLE new TO Orders", true),
            ("TRUNCATE Orders", true),
            ("CREATE TABLE secret (i INT REFERENCES Orders (i))", false),
            (
                "CREATE TRIGGER t AFTER INSERT ON Orders FOR EACH ROW DELETE FROM secret",
                false,
            ),
            ("CREATE VIEW v AS SELECT * FROM Orders", false),
            ("INSERT INTO secret VALUES (1)", false),
        ] {
            assert_eq!(granted.has_statement(sql.as_bytes()), expected, "{sql}");
        }
    }
}
