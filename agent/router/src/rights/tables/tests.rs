//! Tests of which statements a user with rights on single tables may run.

use super::*;
use crate::analysis::analyse;
use crate::rights::tests::user;
use crate::state::Role;

/// The error message for a statement in the keyspace `shop`, or an empty string if it is allowed.
fn refusal(user: &User, sql: &str) -> String {
    let (sql, options) = (sql.as_bytes(), LexOptions::default());
    let analysis = analyse(sql, &options).unwrap();
    let database = Database::Keyspace {
        name: "shop".to_owned(),
        role: Role::Primary,
    };
    let text = Text {
        sql,
        options: &options,
        modes: Modes::default(),
        database: Some(&database),
        named: &analysis.schemas,
        are_distinct: &|_, _, written| written == "ORDERS",
    };
    let whole = crate::rights::check(user, analysis.needs, text.database, text.named, sql);
    let checked = whole.or_else(|error| check(user, analysis.needs, &text, error));
    checked.err().map(|it| it.to_string()).unwrap_or_default()
}

fn ann() -> User {
    user(&[
        ("shop.orders", "read"),
        ("shop.notes", "read,write"),
        ("shop.inbox", "write"),
        ("shop.draft", "ddl"),
        ("mail.inbox", "write"),
        ("crm", "read"),
    ])
}

#[test]
fn granted_tables_can_be_used() {
    for sql in [
        "SELECT * FROM orders o JOIN notes n ON n.id = o.id WHERE o.id = ?",
        "SELECT /*!40001 SQL_NO_CACHE */ * FROM `orders`",
        "/*!50000 SELECT * FROM Orders */",
        "SELECT secret FROM shop.orders AS secret",
        "SELECT * FROM `shop:-80`.orders",
        "WITH secret AS (SELECT * FROM orders) SELECT * FROM secret",
        "SELECT * FROM orders JOIN crm.anything USING (id)",
        "SELECT table_name FROM information_schema.tables",
        "SELECT EXTRACT(DAY FROM NOW())",
        "SELECT * FROM notes FOR UPDATE",
        "INSERT INTO inbox SELECT * FROM orders",
        "SELECT * FROM notes n JOIN orders USING (id) FOR UPDATE OF n",
        "UPDATE inbox SET n = n + 1",
        "UPDATE inbox JOIN orders USING (id) SET n = 1",
        "DELETE FROM inbox WHERE id IN (SELECT * FROM (SELECT MIN(id) FROM inbox) AS oldest)",
        "INSERT INTO inbox SELECT * FROM shop.inbox",
        "UPDATE notes n JOIN orders o USING (id) SET n.total = o.total",
        "DELETE FROM notes WHERE id IN (SELECT id FROM orders)",
        "LOAD DATA LOCAL INFILE 'f' INTO TABLE shop.inbox",
        "SET @a = (SELECT MAX(id) FROM orders), autocommit = ON",
        "DO (SELECT 1 FROM orders LIMIT 1)",
        "EXPLAIN FORMAT=JSON SELECT * FROM orders",
        "DESCRIBE orders",
        "SHOW CREATE TABLE orders",
        "SHOW TABLE STATUS",
        "XA START 'a'",
        "ALTER TABLE draft ADD note INT",
        "CREATE INDEX i ON draft (note)",
        "TRUNCATE draft",
        "ANALYZE TABLE draft",
        "BEGIN; SELECT * FROM orders; INSERT INTO notes VALUES (1); COMMIT",
    ] {
        assert_eq!(refusal(&ann(), sql), "", "{sql}");
    }
}

/// Refused statements, each with a part of the expected error message.
const REFUSED: &[(&str, &str)] = &[
    ("SELECT * FROM secret", "read in shop.secret"),
    ("TABLE secret", "read in shop.secret"),
    ("SELECT * FROM ORDERS", "read in shop.ORDERS"),
    ("SELECT * FROM inbox", "read in shop.inbox"),
    (
        "SELECT (SELECT 1 FROM secret) FROM orders",
        "read in shop.secret",
    ),
    (
        "SELECT 1 FROM orders /*!50000 , secret */",
        "read in shop.secret",
    ),
    ("SELECT * FROM other.orders", "read in other.orders"),
    ("SELECT * FROM mysql.user", "admin"),
    (
        "SELECT * FROM orders, information_schema.processlist",
        "admin",
    ),
    ("SELECT * FROM orders FOR UPDATE", "write in shop.orders"),
    (
        "SELECT 1 FROM notes, orders o FOR SHARE OF notes FOR UPDATE OF `o`",
        "write in shop.orders",
    ),
    (
        "INSERT INTO notes SELECT * FROM inbox",
        "read in shop.inbox",
    ),
    (
        "UPDATE notes SET n = (SELECT n FROM inbox)",
        "read in shop.inbox",
    ),
    (
        "INSERT INTO inbox SELECT * FROM mail.inbox",
        "read in mail.inbox",
    ),
    (
        "INSERT INTO mail.inbox SELECT * FROM inbox",
        "read in shop.inbox",
    ),
    ("SELECT f(id) FROM orders", "in shop;"),
    ("SELECT * FROM orders WHERE", "cannot tell which tables"),
    ("INSERT INTO orders VALUES (1)", "write in shop.orders"),
    (
        "INSERT INTO notes SELECT * FROM secret",
        "read in shop.secret",
    ),
    (
        "UPDATE notes n, orders o SET o.total = 0",
        "write in shop.orders",
    ),
    (
        "DELETE o FROM notes n JOIN orders o",
        "write in shop.orders",
    ),
    (
        "LOAD DATA LOCAL INFILE 'f' INTO TABLE orders",
        "write in shop.orders",
    ),
    (
        "LOAD DATA LOCAL INFILE 'f' INTO TABLE inbox SET a = (SELECT 1 FROM secret)",
        "in shop;",
    ),
    ("SET @a = 1, @b = (TABLE secret)", "read in shop.secret"),
    ("DO EXISTS (SELECT 1 FROM secret)", "read in shop.secret"),
    (
        "EXPLAIN ANALYZE SELECT * FROM secret",
        "read in shop.secret",
    ),
    ("SHOW TABLES WHERE EXISTS (TABLE secret)", "in shop;"),
    ("SHOW TABLES FROM other", "Access denied"),
    ("HANDLER secret OPEN", "in shop;"),
    ("CALL p()", "in shop;"),
    ("PREPARE s FROM 'SELECT 1'", "in shop;"),
    ("LOCK TABLES notes WRITE", "in shop;"),
    ("CREATE TEMPORARY TABLE notes (i INT)", "in shop;"),
    ("ALTER TABLE notes ADD i INT", "ddl in shop.notes"),
    ("DROP TABLE draft, notes", "ddl in shop.notes"),
    ("CHECKSUM TABLE draft, secret", "in shop.secret"),
    (
        "ALTER TABLE draft EXCHANGE PARTITION p WITH TABLE secret",
        "ddl in shop.secret",
    ),
    ("ALTER TABLE draft RENAME TO other", "in shop;"),
    ("CREATE TABLE draft SELECT * FROM secret", "in shop;"),
    ("CREATE VIEW draft AS SELECT 1", "in shop;"),
    (
        "CREATE TRIGGER t BEFORE INSERT ON draft FOR EACH ROW DO 1",
        "in shop;",
    ),
    (
        "SELECT * FROM orders; SELECT * FROM secret",
        "read in shop.secret",
    ),
];

#[test]
fn statements_on_tables_or_with_privileges_that_were_not_granted_are_refused() {
    for (sql, words) in REFUSED {
        let found = refusal(&ann(), sql);
        assert!(found.contains(words), "{sql}: {found}");
    }
}
