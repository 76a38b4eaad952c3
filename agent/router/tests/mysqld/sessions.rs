//! Sessions that share few connections never see each other's state, and keep their own.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error, Row, Value};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::server::{Mysqld, TestRouter, code};

async fn one<T: mysql_async::prelude::FromValue + Send + 'static>(
    connection: &mut Conn,
    sql: &str,
) -> T {
    connection.query_first(sql).await.unwrap().unwrap()
}

#[tokio::test]
async fn common_kinds_of_statement_work_through_the_router() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    assert_eq!(one::<String>(&mut app, "SELECT DATABASE()").await, "shop");
    app.query_drop("INSERT INTO product (name, amount) VALUES ('chair', 3), ('table', NULL)")
        .await
        .unwrap();
    assert_eq!((app.affected_rows(), app.last_insert_id()), (2, Some(1)));
    let rows: Vec<(i64, String, Option<i32>)> = app
        .query("SELECT * FROM product ORDER BY id")
        .await
        .unwrap();
    assert_eq!(
        rows,
        [
            (1, "chair".to_owned(), Some(3)),
            (2, "table".to_owned(), None)
        ]
    );

    let rows: Vec<Row> = app
        .exec("SELECT ?, ?, name FROM product WHERE id = ?", (7, "x", 2))
        .await
        .unwrap();
    assert_eq!(rows[0].as_ref(0), Some(&Value::Int(7)));
    assert_eq!(rows[0].get::<String, _>(2).unwrap(), "table");

    let mut several = app.query_iter("SELECT 1; SELECT 2, 3; DO 1").await.unwrap();
    assert_eq!(several.collect::<i32>().await.unwrap(), [1]);
    assert_eq!(several.collect::<(i32, i32)>().await.unwrap(), [(2, 3)]);
    several.drop_result().await.unwrap();

    let large = "x".repeat(17 << 20);
    let back: Option<String> = app
        .exec_first("SELECT CONCAT(?, 'y')", (&large,))
        .await
        .unwrap();
    assert_eq!(back.unwrap().len(), large.len() + 1);
}

#[tokio::test]
async fn unknown_names_and_unsupported_statements_return_errors() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    app.query_drop("INSERT INTO product (name) VALUES ('chair'), ('table')")
        .await
        .unwrap();
    assert_eq!(code(app.query_drop("SELECT * FROM nosuch").await), 1146);
    assert_eq!(code(app.query_drop("USE nosuch").await), 1049);
    for refused in [
        "CREATE DATABASE other",
        "CREATE DATABASE IF NOT EXISTS other",
    ] {
        assert_eq!(code(app.query_drop(refused).await), 1235);
    }
    // CREATE DATABASE IF NOT EXISTS is accepted for an existing keyspace, because dumps begin with it.
    let there =
        "CREATE DATABASE /*!32312 IF NOT EXISTS*/ `shop` /*!40100 DEFAULT CHARACTER SET utf8mb4 */";
    app.query_drop(there).await.unwrap();
    app.query_drop("BEGIN").await.unwrap();
    assert_eq!(code(app.query_drop(there).await), 1235);
    app.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(
        code(
            app.query_drop("LOAD DATA INFILE 'f' INTO TABLE product")
                .await
        ),
        1227
    );
    assert_eq!(
        one::<i32>(&mut app, "SELECT COUNT(*) FROM shop.product").await,
        2
    );
    let keyspaces: Vec<String> = app.query("SHOW DATABASES").await.unwrap();
    assert_eq!(
        keyspaces,
        ["information_schema", "performance_schema", "shop"]
    );

    assert_eq!(code(Conn::new(router.options("nosuch")).await), 1049);
    assert_eq!(
        code(Conn::new(router.options("shop").pass(Some("wrong"))).await),
        1045
    );
    assert_eq!(
        code(Conn::new(router.options("shop").user(Some("nobody"))).await),
        1045
    );
    let mut without = Conn::new(router.options("")).await.unwrap();
    assert_eq!(
        one::<Option<String>>(&mut without, "SELECT DATABASE()").await,
        None
    );
    assert_eq!(
        code(without.query_drop("SELECT * FROM product").await),
        1046
    );
    assert_eq!(
        one::<i32>(&mut without, "SELECT COUNT(*) FROM `shop`.product").await,
        2
    );
    let mut metrics = String::new();
    prometheus_client::encoding::text::encode(&mut metrics, &router.registry).unwrap();
    assert!(
        metrics.contains("queries_total{kind=\"read\"}"),
        "{metrics}"
    );
}

#[tokio::test]
async fn two_sessions_on_one_connection_keep_their_own_state() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = 1;
        config.pool.wait = Duration::from_millis(200);
    });
    let (mut one_app, mut other) = (router.connect().await, router.connect().await);
    one_app
        .query_drop("SET time_zone = '+03:00', sql_mode = 'ANSI_QUOTES', max_execution_time = 9000")
        .await
        .unwrap();
    one_app.query_drop("SET NAMES latin1").await.unwrap();
    one_app
        .query_drop("SET character_set_results = NULL")
        .await
        .unwrap();
    one_app
        .query_drop("INSERT INTO product (name) VALUES ('a')")
        .await
        .unwrap();
    let state = "SELECT CONCAT_WS('|', @@time_zone, @@sql_mode, @@max_execution_time, @@character_set_client, \
                 IFNULL(@@character_set_results, 'NULL'), LAST_INSERT_ID())";
    let fresh: String = one(&mut other, state).await;
    for _ in 0..3 {
        let own: Vec<u8> = one(&mut one_app, state).await;
        assert_eq!(
            String::from_utf8_lossy(&own),
            "+03:00|ANSI_QUOTES|9000|latin1|NULL|1"
        );
        assert_eq!(one::<String>(&mut other, state).await, fresh);
        assert!(fresh.ends_with("|0"), "{fresh}");
    }
    // An explicit id appears in the OK packet, but does not change LAST_INSERT_ID().
    one_app
        .query_drop("INSERT INTO product (id, name) VALUES (50, 'b')")
        .await
        .unwrap();
    assert_eq!(one::<String>(&mut other, state).await, fresh);
    assert_eq!(one::<u64>(&mut one_app, "SELECT LAST_INSERT_ID()").await, 1);

    // A user variable pins the connection, so other sessions cannot use it until this session ends.
    one_app.query_drop("SET @mine = 5").await.unwrap();
    assert_eq!(code(other.query_drop("SELECT 1").await), 9006);
    assert_eq!(one::<i32>(&mut one_app, "SELECT @mine").await, 5);
    one_app
        .query_drop("CREATE TEMPORARY TABLE t (id INT)")
        .await
        .unwrap();
    one_app.disconnect().await.unwrap();
    assert_eq!(one::<Option<i32>>(&mut other, "SELECT @mine").await, None);
    assert_eq!(code(other.query_drop("SELECT * FROM t").await), 1146);
    other.query_drop("DO 1/0").await.unwrap();
    assert_eq!(one::<String>(&mut other, state).await, fresh);
}

/// By default, servers do not report the collation that SET NAMES selects.
#[tokio::test]
async fn each_session_keeps_its_own_collation() {
    const STATE: &str =
        "SELECT CONCAT_WS('|', @@character_set_client, @@collation_connection, 'a' = 'A')";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = 1;
        config.pool.wait = Duration::from_millis(200);
    });
    let (mut app, mut other) = (router.connect().await, router.connect().await);
    other.query_drop("SET NAMES utf8mb4").await.unwrap();
    for (set, expected) in [
        (
            "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
            "utf8mb4|utf8mb4_bin|0",
        ),
        ("SET NAMES utf8mb4", "utf8mb4|utf8mb4_0900_ai_ci|1"),
        (
            "SET collation_connection = utf8mb4_bin",
            "utf8mb4|utf8mb4_bin|0",
        ),
        ("SET NAMES utf8mb4", "utf8mb4|utf8mb4_0900_ai_ci|1"),
        (
            "SET time_zone = '+01:00', NAMES latin1 COLLATE latin1_bin",
            "latin1|latin1_bin|0",
        ),
        (
            "SET collation_connection = utf8mb4_bin",
            "latin1|utf8mb4_bin|0",
        ),
        (
            "SET character_set_connection = latin1",
            "latin1|latin1_swedish_ci|1",
        ),
        (
            "DO 1; /*!40101 SET NAMES utf8mb4 COLLATE utf8mb4_bin */",
            "utf8mb4|utf8mb4_bin|0",
        ),
        ("SET CHARACTER SET latin1", "latin1|utf8mb4_0900_ai_ci|1"),
    ] {
        app.query_drop(set).await.unwrap();
        for _ in 0..2 {
            assert_eq!(one::<String>(&mut app, STATE).await, expected, "{set}");
            let others = one::<String>(&mut other, STATE).await;
            assert_eq!(others, "utf8mb4|utf8mb4_0900_ai_ci|1", "{set}");
        }
    }
    app.exec_drop("SET NAMES utf8mb4 COLLATE utf8mb4_bin", ())
        .await
        .unwrap();
    one::<String>(&mut other, STATE).await;
    let own = one::<String>(&mut app, STATE).await;
    assert_eq!(own, "utf8mb4|utf8mb4_bin|0");
}

/// Sixty sessions each need the only connection for 50 ms, and may wait at most 200 ms. The test's time limit is long,
/// because a slow machine delays the router's estimate of the pool's throughput.
#[tokio::test]
async fn a_statement_that_would_time_out_in_the_pool_queue_is_refused_at_once() {
    const LIMIT: Duration = Duration::from_secs(60);
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = 1;
        config.pool.wait = Duration::from_millis(200);
    });
    let mut connected = Vec::new();
    for _ in 0..60 {
        connected.push(router.connect().await);
    }
    let mut sessions = JoinSet::new();
    for mut session in connected {
        sessions.spawn(async move {
            loop {
                match session.query_drop("DO SLEEP(0.05)").await {
                    Ok(()) => {}
                    Err(Error::Server(error)) if error.code == 9006 => {
                        if error.message.contains("would wait") {
                            return;
                        }
                    }
                    Err(other) => panic!("{other}"),
                }
            }
        });
    }
    let told = timeout(LIMIT, sessions.join_next()).await;
    told.expect("nobody is told at once").unwrap().unwrap();
}

#[tokio::test]
async fn each_session_sees_only_its_own_warnings_and_row_counts() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 2);
    let (mut app, mut other) = (router.connect().await, router.connect().await);
    app.query_drop("SELECT 1/0").await.unwrap();
    other.query_drop("SELECT 1").await.unwrap();
    let warnings: Vec<(String, u16, String)> = app.query("SHOW WARNINGS").await.unwrap();
    assert_eq!(warnings[0].1, 1365);
    assert_eq!(code(app.query_drop("SELECT * FROM nosuch").await), 1146);
    let errors: Vec<(String, u16, String)> = app.query("SHOW ERRORS").await.unwrap();
    assert_eq!(errors[0].1, 1146);
    app.query_drop("INSERT INTO product (name) VALUES ('a'), ('b'), ('c')")
        .await
        .unwrap();
    assert_eq!(one::<i64>(&mut app, "SELECT ROW_COUNT()").await, 3);
    app.query_drop("SELECT * FROM product LIMIT 2")
        .await
        .unwrap();
    assert_eq!(one::<i64>(&mut app, "SELECT FOUND_ROWS()").await, 2);
}

#[tokio::test]
async fn asking_for_diagnostics_of_a_lost_connection_is_an_error() {
    const DIAGNOSTICS_LOST: u16 = 9009;
    const SESSION_STATE_LOST: u16 = 9003;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    for (before, asked, expected) in [
        ("SELECT 1/0", "SHOW WARNINGS", DIAGNOSTICS_LOST),
        ("SELECT 1/0", "SELECT @@warning_count", DIAGNOSTICS_LOST),
        ("SELECT 1/0", "SELECT ROW_COUNT()", DIAGNOSTICS_LOST),
        (
            "SELECT SQL_CALC_FOUND_ROWS 1 UNION SELECT 2 LIMIT 1",
            "SELECT FOUND_ROWS()",
            DIAGNOSTICS_LOST,
        ),
        ("SET TRANSACTION READ ONLY", "BEGIN", SESSION_STATE_LOST),
    ] {
        app.query_drop(before).await.unwrap();
        server.kill_sessions_of_the_router().await;
        assert_eq!(code(app.query_drop(asked).await), expected, "{asked}");
        // The error is reported only once. One that is not about the diagnostics is then among them.
        let warnings: Vec<(String, u16, String)> = app.query("SHOW WARNINGS").await.unwrap();
        let shown = Vec::from_iter(warnings.iter().map(|it| it.1));
        assert_eq!(
            shown,
            Vec::from_iter((expected != DIAGNOSTICS_LOST).then_some(expected))
        );
        app.query_drop("SELECT 1/0").await.unwrap();
        server.kill_sessions_of_the_router().await;
        assert_eq!(one::<i32>(&mut app, "SELECT 7").await, 7);
    }
    app.query_drop("INSERT INTO product (name) VALUES ('chair')")
        .await
        .unwrap();
    // USE clears the warnings, as in MySQL.
    app.query_drop("SELECT 1/0").await.unwrap();
    app.query_drop("USE information_schema").await.unwrap();
    let warnings: Vec<(String, u16, String)> = app.query("SHOW WARNINGS").await.unwrap();
    assert_eq!(warnings, []);
}

/// If the router forgot `autocommit = 0`, each statement after a lost connection would be committed at once.
#[tokio::test]
async fn autocommit_stays_off_for_a_client_that_does_not_track_it() {
    const SESSION_STATE_LOST: u16 = 9003;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let choice = "session_track_system_variables = 'time_zone'";
    for texts in [
        [format!("SET {choice}"), "SET autocommit = 0".to_owned()],
        [format!("SET autocommit = 0, {choice}"), "DO 1".to_owned()],
    ] {
        let mut app = router.connect().await;
        for text in texts {
            app.query_drop(text).await.unwrap();
        }
        server.kill_sessions_of_the_router().await;
        assert_eq!(code(app.query_drop("DO 1").await), SESSION_STATE_LOST);
        assert_eq!(one::<i32>(&mut app, "SELECT @@autocommit").await, 0);
    }
}

/// The router itself answers a plain ROLLBACK of a lost transaction. A server must run CHAIN and further statements.
#[tokio::test]
async fn rollback_and_chain_and_following_statements_run_after_the_server_connection_was_lost() {
    const TRANSACTION_LOST: u16 = 9002;
    const SESSION_STATE_LOST: u16 = 9003;
    const INSERT: &str = "INSERT INTO product (name) VALUES ('chair')";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    let chain = app.prep("ROLLBACK AND CHAIN").await.unwrap();
    let whole = format!("ROLLBACK; BEGIN; {INSERT}; COMMIT");
    for (before, rollback, rows) in [
        ("DO 1", whole.as_str(), 2),
        ("DO 1", "ROLLBACK", 3),
        ("DO 1", "ROLLBACK AND CHAIN", 3),
        ("DO 1", "", 3),
        ("SET completion_type = 1", "ROLLBACK", 3),
    ] {
        for statement in [before, "BEGIN", INSERT] {
            app.query_drop(statement).await.unwrap();
        }
        server.kill_sessions_of_the_router().await;
        // The first statement discovers the lost connection, and does not begin a new transaction.
        for sql in ["ROLLBACK AND CHAIN", INSERT] {
            assert_eq!(code(app.query_drop(sql).await), TRANSACTION_LOST);
        }
        match rollback {
            "" => app.exec_drop(&chain, ()).await.unwrap(),
            text => app.query_drop(text).await.unwrap(),
        }
        app.query_drop(INSERT).await.unwrap();
        app.query_drop("ROLLBACK AND NO CHAIN").await.unwrap();
        let count = "SELECT COUNT(*) FROM product";
        let found = one::<i32>(&mut app, count).await;
        assert_eq!(found, rows, "{before}; {rollback}");
    }
    // If ROLLBACK AND CHAIN reaches no server, later statements keep failing instead of running with autocommit.
    for statement in ["SET @kept = 1", "BEGIN", INSERT] {
        app.query_drop(statement).await.unwrap();
    }
    server.kill_sessions_of_the_router().await;
    for (statement, expected) in [
        (INSERT, TRANSACTION_LOST),
        ("ROLLBACK AND CHAIN", SESSION_STATE_LOST),
        (INSERT, TRANSACTION_LOST),
    ] {
        assert_eq!(
            code(app.query_drop(statement).await),
            expected,
            "{statement}"
        );
    }
}

#[tokio::test]
async fn set_transaction_applies_only_to_its_sessions_next_transaction() {
    const READ_ONLY_TRANSACTION: u16 = 1792;
    const INSERT: &str = "INSERT INTO product (name) VALUES ('chair')";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = 1;
        config.pool.wait = Duration::from_millis(200);
    });
    let (mut app, mut other) = (router.connect().await, router.connect().await);
    app.query_drop("SET TRANSACTION READ ONLY").await.unwrap();
    for (statement, fails) in [
        ("SELECT 1", false),
        ("UNLOCK TABLES", false),
        ("DROP TABLE", true),
    ] {
        assert_eq!(app.query_drop(statement).await.is_err(), fails);
        // The connection is pinned, so that no other session's transaction gets this SET TRANSACTION.
        assert_eq!(code(other.query_drop(INSERT).await), 9006, "{statement}");
    }
    app.query_drop("BEGIN").await.unwrap();
    let refused = code(app.query_drop(INSERT).await);
    assert_eq!(refused, READ_ONLY_TRANSACTION);
    app.query_drop("ROLLBACK").await.unwrap();
    // The following transaction is read-write again, and the connection is back in the pool.
    for session in [&mut app, &mut other] {
        for statement in ["BEGIN", INSERT, "COMMIT"] {
            session.query_drop(statement).await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_idle_transaction_is_rolled_back_at_the_time_limit() {
    const OUTCOME_UNKNOWN: u16 = 9001;
    const TRANSACTION_TOO_LONG: u16 = 9012;
    const SESSION_STATE_LOST: u16 = 9003;
    let server = Mysqld::start().await;
    // Long enough for three statements on a slow machine.
    let limit = Some(Duration::from_secs(3));
    let router = TestRouter::start(&server, |config| config.transaction_time_max = limit);
    let (mut forgetful, mut other) = (router.connect().await, router.connect().await);
    let mut unsure = router.connect().await;
    unsure.query_drop("BEGIN").await.unwrap();
    let fails = "CREATE TABLE product (id INT)";
    assert_eq!(code(unsure.query_drop(fails).await), 1050);
    other
        .query_drop("INSERT INTO product (name, amount) VALUES ('chair', 3)")
        .await
        .unwrap();
    for statement in ["SET @mine = 7", "BEGIN", "UPDATE product SET amount = 4"] {
        forgetful.query_drop(statement).await.unwrap();
    }
    // This UPDATE waits for the idle session's row lock, and gets it when that session's transaction times out.
    other
        .query_drop("UPDATE product SET amount = amount + 10")
        .await
        .unwrap();
    for _ in 0..2 {
        assert_eq!(
            code(forgetful.query_drop("SELECT amount FROM product").await),
            TRANSACTION_TOO_LONG
        );
    }
    // This transaction's last statement was failed DDL, which had committed implicitly.
    let outcome = unsure.query_drop("COMMIT").await;
    assert_eq!(code(outcome), OUTCOME_UNKNOWN);
    forgetful.query_drop("ROLLBACK").await.unwrap();
    // The user variable was lost with the connection, which is reported too.
    assert_eq!(
        code(forgetful.query_drop("SELECT @mine").await),
        SESSION_STATE_LOST
    );
    let amount = "SELECT amount FROM product";
    assert_eq!(one::<i32>(&mut forgetful, amount).await, 13);
}

#[tokio::test]
async fn transactions_keep_their_connection() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 2);
    let (mut writer, mut reader) = (router.connect().await, router.connect().await);
    let count = "SELECT COUNT(*) FROM product";
    writer.query_drop("BEGIN").await.unwrap();
    writer
        .query_drop("INSERT INTO product (name) VALUES ('a')")
        .await
        .unwrap();
    assert_eq!(one::<i32>(&mut writer, count).await, 1);
    assert_eq!(one::<i32>(&mut reader, count).await, 0);
    writer.query_drop("ROLLBACK").await.unwrap();
    assert_eq!(one::<i32>(&mut writer, count).await, 0);

    writer.query_drop("SET autocommit = 0").await.unwrap();
    writer
        .query_drop("INSERT INTO product (name) VALUES ('a')")
        .await
        .unwrap();
    assert_eq!(
        code(
            writer
                .query_drop("INSERT INTO product (nosuch) VALUES (1)")
                .await
        ),
        1054
    );
    assert_eq!(one::<i32>(&mut reader, count).await, 0);
    writer.query_drop("COMMIT").await.unwrap();
    assert_eq!(one::<i32>(&mut reader, count).await, 1);

    // A client that disconnects inside a transaction leaves neither rows nor locks behind.
    writer
        .query_drop("UPDATE product SET amount = 9")
        .await
        .unwrap();
    drop(writer);
    reader
        .query_drop("SET innodb_lock_wait_timeout = 10")
        .await
        .unwrap();
    reader
        .query_drop("UPDATE product SET amount = 1")
        .await
        .unwrap();
    assert_eq!(
        one::<i32>(&mut reader, "SELECT amount FROM product").await,
        1
    );
}

#[tokio::test]
async fn prepared_statements_survive_resets_of_a_shared_connection() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 1);
    let (mut one_app, mut other) = (router.connect().await, router.connect().await);
    let insert = one_app
        .prep("INSERT INTO product (name, amount) VALUES (?, ?)")
        .await
        .unwrap();
    let select = other
        .prep("SELECT name FROM product WHERE amount = ? AND name <> ?")
        .await
        .unwrap();
    for amount in 0..5 {
        one_app.exec_drop(&insert, ("a", amount)).await.unwrap();
        let names: Vec<String> = other.exec(&select, (amount, "b")).await.unwrap();
        assert_eq!(names, ["a"]);
        // The sessions' settings differ, so the connection is reset in between and loses all prepared statements.
        other
            .query_drop(format!("SET max_execution_time = {}", 1000 + amount))
            .await
            .unwrap();
    }
    one_app.close(insert.clone()).await.unwrap();
    other.query_drop("DO 1").await.unwrap();
    let mut admin = server.admin().await;
    let prepared: (String, u32) = admin
        .query_first("SHOW STATUS LIKE 'Prepared_stmt_count'")
        .await
        .unwrap()
        .unwrap();
    assert!(prepared.1 <= 2, "{prepared:?}");
    assert_eq!(code(one_app.prep("SELECT FROM").await), 1064);
}
