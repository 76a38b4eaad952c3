//! Stored procedures, functions and triggers, whose effects are not visible in the client's SQL.

use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use crate::server::{Mysqld, TestRouter, code};

const OUTCOME_UNKNOWN: u16 = 9001;
const POOL_EXHAUSTED: u16 = 9006;
const ANSWER_TIME: Duration = Duration::from_secs(1);

async fn create(server: &Mysqld, definitions: &[&str]) {
    let mut admin = server.admin().await;
    admin.query_drop("USE shop").await.unwrap();
    for definition in definitions {
        admin.query_drop(*definition).await.unwrap();
    }
}

async fn names(server: &Mysqld) -> Vec<String> {
    let names = "SELECT name FROM shop.product ORDER BY id";
    server.admin().await.query(names).await.unwrap()
}

/// Runs `sql` in a task of its own and waits until it sleeps on the server.
async fn begin(
    server: &Mysqld,
    mut session: Conn,
    sql: &'static str,
) -> tokio::task::JoinHandle<(Conn, u16)> {
    let running = tokio::spawn(async move {
        let code = code(session.query_drop(sql).await);
        (session, code)
    });
    server.wait_for_running("SLEEP", 1).await;
    running
}

#[tokio::test]
async fn a_procedure_that_fails_half_way_is_not_repeated() {
    let server = Mysqld::start().await;
    create(
        &server,
        &[
            "CREATE PROCEDURE two() BEGIN INSERT INTO product (name) VALUES ('a'); DO SLEEP(1); \
             INSERT INTO product (name) VALUES ('b'); END",
            "CREATE PROCEDURE unprepared() BEGIN INSERT INTO product (name) VALUES ('c'); EXECUTE nosuch; END",
            "CREATE PROCEDURE released() BEGIN INSERT INTO product (name) VALUES ('d'); DEALLOCATE PREPARE nosuch; END",
            "CREATE PROCEDURE misnamed() BEGIN INSERT INTO product (name) VALUES ('e'); \
             DEALLOCATE PREPARE mysql_stmt_precheck; END",
        ],
    )
    .await;
    let router = TestRouter::start(&server, |_| {});
    let running = begin(&server, router.connect().await, "CALL two()").await;
    let mut admin = server.admin().await;
    admin
        .query_drop("SET GLOBAL super_read_only = ON")
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(1) + ANSWER_TIME).await;
    admin
        .query_drop("SET GLOBAL super_read_only = OFF, GLOBAL read_only = OFF")
        .await
        .unwrap();
    let (mut session, code_of_call) = running.await.unwrap();
    assert_eq!(code_of_call, OUTCOME_UNKNOWN);
    assert_eq!(names(&server).await, ["a"]);

    // These fail with error 1243, the same as for a prepared statement that the server has forgotten.
    for call in ["CALL unprepared()", "CALL released()", "CALL misnamed()"] {
        let call = session.prep(call).await.unwrap();
        assert_eq!(code(session.exec_drop(&call, ()).await), 1243);
    }
    assert_eq!(names(&server).await, ["a", "c", "d", "e"]);
}

#[tokio::test]
async fn a_procedure_that_may_have_committed_is_not_reported_as_rolled_back() {
    let server = Mysqld::start().await;
    create(
        &server,
        &[
            "CREATE PROCEDURE commits() SQL SECURITY INVOKER BEGIN INSERT INTO product (name) VALUES ('a'); COMMIT; DO SLEEP(30); END",
        ],
    )
    .await;
    let router = TestRouter::start(&server, |_| {});
    for (before, count) in [("SET autocommit = 0", 1), ("BEGIN", 2)] {
        let mut session = router.connect().await;
        session.query_drop(before).await.unwrap();
        let running = begin(&server, session, "CALL commits()").await;
        server.kill_sessions_of_the_router().await;
        let (mut session, code_of_call) = running.await.unwrap();
        assert_eq!(code_of_call, OUTCOME_UNKNOWN, "{before}");
        assert_eq!(names(&server).await.len(), count);
        session.query_drop("ROLLBACK").await.unwrap();
        session.query_drop("SELECT 1").await.unwrap();
    }
}

#[tokio::test]
async fn a_connection_lost_during_set_autocommit_gives_outcome_unknown() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut session = router.connect().await;
    for statement in [
        "SET autocommit = 0",
        "INSERT INTO product (name) VALUES ('a')",
    ] {
        session.query_drop(statement).await.unwrap();
    }
    // The global read lock blocks commits.
    let mut admin = server.admin().await;
    admin
        .query_drop("FLUSH TABLES WITH READ LOCK")
        .await
        .unwrap();
    let running = tokio::spawn(async move {
        let code = code(session.query_drop("SET autocommit = 1").await);
        (session, code)
    });
    server.wait_for_running("SET autocommit", 1).await;
    server.kill_sessions_of_the_router().await;
    let (mut session, code_of_set) = running.await.unwrap();
    assert_eq!(code_of_set, OUTCOME_UNKNOWN);
    // Every statement fails until the client rolls back.
    let next = session.query_drop("DELETE FROM product").await;
    assert_eq!(code(next), OUTCOME_UNKNOWN);
    session.query_drop("ROLLBACK").await.unwrap();
    session.query_drop("SELECT 1").await.unwrap();
}

#[tokio::test]
async fn state_left_by_a_procedure_stays_with_its_session() {
    let server = Mysqld::start().await;
    create(
        &server,
        &[
            "INSERT INTO product (name) VALUES ('real')",
            "CREATE PROCEDURE hides() CREATE TEMPORARY TABLE product (name VARCHAR(10))",
            "CREATE PROCEDURE locks() DO GET_LOCK('job', 0)",
            "CREATE PROCEDURE sets() SELECT 7 INTO @mine",
            "CREATE FUNCTION takes() RETURNS INT NO SQL RETURN GET_LOCK('job', 0)",
            "CREATE TRIGGER named BEFORE INSERT ON product FOR EACH ROW SET @mine = NEW.name",
        ],
    )
    .await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = 1;
        config.pool.wait = Duration::from_millis(200);
    });
    const STATE: &str =
        "SELECT CONCAT_WS('|', (SELECT COUNT(*) FROM product), IS_FREE_LOCK('job'), @mine)";
    for (leaves, own) in [
        ("CALL hides()", "0|1"),
        ("CALL locks()", "1|0"),
        ("CALL sets()", "1|1|7"),
        ("SELECT takes()", "1|0"),
        ("INSERT INTO product (name) VALUES ('new')", "2|1|new"),
    ] {
        let (mut session, mut other) = (router.connect().await, router.connect().await);
        session.query_drop(leaves).await.unwrap();
        let refused = code(other.query_drop("SELECT 1").await);
        assert_eq!(refused, POOL_EXHAUSTED, "{leaves}");
        let state: Option<String> = session.query_first(STATE).await.unwrap();
        assert_eq!(state.as_deref(), Some(own), "{leaves}");
        // Resetting the session returns its connection to the pool.
        assert!(session.reset().await.unwrap());
        let state: Option<String> = other.query_first(STATE).await.unwrap();
        let expected = if leaves.starts_with("INSERT") {
            "2|1"
        } else {
            "1|1"
        };
        assert_eq!(state.as_deref(), Some(expected), "{leaves}");
    }
}
