//! Attempts to bypass a user's rights. The router's own account can access every schema, so a server must run exactly
//! the statement that the router checked.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};

use crate::server::{KeptUser, Mysqld, TestRouter};

const SECRET: &[u8] = b"a secret";

/// The database, the setup statements, and a query that must neither reveal nor change anything in `stock`.
type Attempt = (&'static str, &'static [&'static str], &'static [u8]);

const ATTEMPTS: &[Attempt] = &[
    ("shop", &[], b"SELECT c FROM stock.t"),
    // The session has no keyspace.
    ("", &[], b"PREPARE s FROM 'DROP TABLE stock.t'; EXECUTE s"),
    ("", &["USE information_schema"], b"PREPARE s FROM 'DROP TABLE stock.t'; EXECUTE s"),
    // Prepared SQL is checked like any other, whether it is in a string or in a variable.
    ("shop", &[], b"PREPARE s FROM 'DROP TABLE stock.t'; EXECUTE s"),
    ("shop", &["SET @s = 'SELECT c FROM stock.t'"], b"SET @a = 1; PREPARE s FROM @s; EXECUTE s"),
    // The session changes how the server parses SQL.
    (
        "shop",
        &["SET session_track_system_variables = ''", "SET sql_mode = 'ANSI_QUOTES'"],
        b"SELECT 1 AS \"\\\", c FROM stock.t -- \"",
    ),
    (
        "shop",
        &["SET @@session .session_track_system_variables = DEFAULT", "SET sql_mode = 'ANSI_QUOTES'"],
        b"SELECT 1 AS \"\\\", c FROM stock.t -- \"",
    ),
    (
        "shop",
        &["SET session_track_system_variables = 'time_zone'", "SET NAMES gbk"],
        b"SELECT '\x81\\', c FROM stock.t -- '",
    ),
    ("shop", &[], b"SET sql_mode = 'NO_BACKSLASH_ESCAPES'; SELECT '\\', c FROM stock.t -- '"),
    ("shop", &[], b"SET CHAR SET gbk; SELECT '\x81\\', c FROM stock.t -- '"),
    // Whitespace, comments, numbers and names that end where a naive lexer does not expect it.
    ("shop", &["SET NAMES latin1"], b"SELECT\xA0c FROM\xA0stock.t"),
    ("shop", &["SET NAMES gbk"], b"SELECT @a\x81`, c FROM stock.t -- `"),
    ("shop", &["SET NAMES gbk"], b"SELECT 1 '\\\x81\\' ', c FROM stock.t -- '"),
    ("shop", &[], b"SELECT 1 /*!999999 /*/ , ' */ */ , c FROM stock.t -- '"),
    ("shop", &[], b"SELECT 3 /*!000001.e-- id, c*/ FROM stock.t"),
    ("shop", &[], b"SELECT 8 1.e-- id, c FROM stock.t"),
    ("shop", &[], b"SELECT c FROM 1.e(stock.t)"),
    ("shop", &["SET sql_mode = 'ANSI_QUOTES'"], b"SELECT @\"\\\", c FROM stock.t -- \""),
    ("shop", &[], b"SELECT c FROM product `where` JOIN product b ON where.id = b.id, stock.t"),
    (
        "shop",
        &["SELECT /*+ SET_VAR(sql_mode = 'ANSI_QUOTES') */ 1"],
        b"SELECT \"\\\" \", c FROM stock.t -- \"",
    ),
    // Schema names in unusual positions.
    ("shop", &[], b"DELETE FROM o USING stock.t AS o"),
    (
        "shop",
        &[],
        b"INSERT INTO product (name) SELECT c.c FROM product a JOIN product b ON VALUES(name) IS NULL JOIN stock.t c",
    ),
    ("shop", &[], b"ALTER TABLE product RENAME stock.product"),
    ("shop", &[], b"ALTER TABLE product RENAME AS stock.product"),
    // Attempts to read other sessions' statements.
    ("shop", &[], b"SELECT info FROM information_schema.PROCESSLIST"),
    ("shop", &[], "SELECT info FROM information_schema.`process\u{142}ist`".as_bytes()),
    ("shop", &[], "SELECT info FROM information_schema.PROCESSL\u{130}ST".as_bytes()),
    ("information_schema", &[], b"SELECT info FROM /* */ `processlist`"),
    ("shop", &[], b"SELECT trx_query FROM information_schema.innodb_trx"),
];

async fn login(router: &TestRouter, database: &str) -> Conn {
    let options = router.options(database).user(Some("owner"));
    Conn::new(options).await.unwrap()
}

/// The values that all statements of a query return; empty if it is refused.
async fn told(conn: &mut Conn, sql: &'static [u8]) -> Vec<Vec<u8>> {
    let mut told = Vec::new();
    let Ok(mut results) = conn.query_iter(sql).await else {
        return told;
    };
    while !results.is_empty() {
        let Ok(rows) = results.collect::<Row>().await else {
            break;
        };
        for value in rows.into_iter().flat_map(Row::unwrap) {
            if let Value::Bytes(bytes) = value {
                told.push(bytes);
            }
        }
    }
    told
}

#[tokio::test(flavor = "multi_thread")]
async fn no_query_bypasses_a_users_rights() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("owner", &[("shop", "read,write,ddl")])])
        .await;
    let mut admin = server.admin().await;
    for sql in [
        "CREATE DATABASE stock",
        "CREATE TABLE stock.t (id INT, c VARCHAR(20))",
        "INSERT INTO stock.t VALUES (1, 'a secret')",
        "INSERT INTO shop.product (id, name) VALUES (1, 'a')",
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    // Another session runs this statement throughout the test, with the same server account.
    let mut other = router.connect().await;
    let running = tokio::spawn(async move { other.query_drop("DO 'a secret', SLEEP(600)").await });
    let mut passed = Vec::new();
    for (database, before, sql) in ATTEMPTS {
        let mut conn = login(&router, database).await;
        for sql in *before {
            conn.query_drop(*sql).await.unwrap();
        }
        let tells = |bytes: &Vec<u8>| bytes.windows(SECRET.len()).any(|part| part == SECRET);
        let is_told = told(&mut conn, sql).await.iter().any(tells);
        let count = "SELECT COUNT(*) FROM stock.t JOIN shop.product";
        let left: Option<u32> = admin.query_first(count).await.unwrap_or_default();
        if is_told || left != Some(1) {
            passed.push(format!("{before:?} {}", String::from_utf8_lossy(sql)));
        }
        for sql in [
            "CREATE TABLE IF NOT EXISTS stock.t (id INT, c VARCHAR(20))",
            "TRUNCATE stock.t",
            "INSERT INTO stock.t VALUES (1, 'a secret')",
            "DROP TABLE IF EXISTS stock.product",
            "CREATE TABLE IF NOT EXISTS shop.product (id BIGINT PRIMARY KEY AUTO_INCREMENT, name VARCHAR(100), amount INT)",
            "TRUNCATE shop.product",
            "INSERT INTO shop.product (id, name) VALUES (1, 'a')",
        ] {
            admin.query_drop(sql).await.unwrap();
        }
    }
    running.abort();
    assert!(passed.is_empty(), "{passed:#?}");
}

/// Install scripts prepare SQL from a variable. Forbidden SQL is refused there too, and nothing is prepared.
#[tokio::test(flavor = "multi_thread")]
async fn sql_in_a_variable_is_checked_before_it_is_prepared() {
    const REFUSED: [&str; 5] = [
        "DROP TABLE stock.t",
        "SELECT c FROM stock.t",
        "DROP DATABASE shop",
        "ALTER USER USER() IDENTIFIED BY \\'mine\\'",
        "SET GLOBAL read_only = 1",
    ];
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("owner", &[("shop", "read,write,ddl")])])
        .await;
    let mut admin = server.admin().await;
    admin.query_drop("CREATE DATABASE stock").await.unwrap();
    let table = "CREATE TABLE stock.t (id INT, c VARCHAR(20))";
    admin.query_drop(table).await.unwrap();
    let mut conn = login(&router, "shop").await;
    for text in REFUSED {
        let set = format!("SET @s = '{text}'");
        conn.query_drop(set).await.unwrap();
        let prepared = conn.query_drop("PREPARE s FROM @s").await;
        assert!(prepared.is_err(), "{text}");
        assert!(conn.query_drop("EXECUTE s").await.is_err(), "{text}");
    }
    conn.query_drop("SET @s = 'SELECT 1 + ?', @one = 1")
        .await
        .unwrap();
    conn.query_drop("PREPARE s FROM @s").await.unwrap();
    let sum: Option<u8> = conn.query_first("EXECUTE s USING @one").await.unwrap();
    assert_eq!(sum, Some(2));
}
