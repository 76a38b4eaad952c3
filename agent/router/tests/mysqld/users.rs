//! Users stored by the coordinators: the rights of each, and that changes apply to open sessions.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use vt_kit::eventually_ok;

use crate::server::{KeptUser, Mysqld, TestRouter, code};

const TABLE_ACCESS_DENIED: u16 = 1142;
const DATABASE_ACCESS_DENIED: u16 = 1044;
const ACCESS_DENIED: u16 = 1045;
const USER_LIMIT_REACHED: u16 = 1226;
/// How long to wait for a change of users. It applies at once in these tests, but the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(20);

async fn login(router: &TestRouter, user: &'static str, database: &str) -> Result<Conn, Error> {
    Conn::new(router.options(database).user(Some(user))).await
}

const INSERT: &str = "INSERT INTO product (name, amount) VALUES ('a', ?)";

#[tokio::test(flavor = "multi_thread")]
async fn changed_rights_apply_to_open_sessions() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("reader", &[("shop", "read")])])
        .await;
    let mut conn = login(&router, "reader", "shop").await.unwrap();
    let count: Option<u32> = conn
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap();
    assert_eq!(count, Some(0));
    for sql in [
        "INSERT INTO product (name) VALUES ('a')",
        "SELECT 1; DELETE FROM product",
        "SELECT * FROM product FOR UPDATE",
        "DROP TABLE product",
        "PREPARE s FROM 'DELETE FROM product'",
        "SELECT * FROM mysql.user",
    ] {
        assert_eq!(
            code(conn.query_drop(sql).await),
            TABLE_ACCESS_DENIED,
            "{sql}"
        );
    }
    assert_eq!(code(conn.prep(INSERT).await), TABLE_ACCESS_DENIED);
    // The refused statements left neither rows nor a transaction on the server.
    let names: Vec<String> = conn.query("SHOW DATABASES").await.unwrap();
    assert_eq!(names, ["information_schema", "performance_schema", "shop"]);

    router
        .keep(&[KeptUser::new("reader", &[("shop", "read,write")])])
        .await;
    let insert = conn.prep(INSERT).await.unwrap();
    conn.exec_drop(&insert, (1,)).await.unwrap();
    router
        .keep(&[KeptUser::new("reader", &[("shop", "read")])])
        .await;
    assert_eq!(
        code(conn.exec_drop(&insert, (2,)).await),
        TABLE_ACCESS_DENIED
    );
    let amounts: Vec<u32> = conn.query("SELECT amount FROM product").await.unwrap();
    assert_eq!(amounts, [1]);

    router.keep(&[KeptUser::new("reader", &[])]).await;
    let refused = conn.query_drop("SELECT amount FROM product").await;
    assert_eq!(code(refused), TABLE_ACCESS_DENIED);
    assert_eq!(
        code(conn.query_drop("USE shop").await),
        DATABASE_ACCESS_DENIED
    );
    let names: Vec<String> = conn.query("SHOW DATABASES").await.unwrap();
    assert_eq!(names, ["information_schema", "performance_schema"]);
    let refused = login(&router, "reader", "shop").await;
    assert_eq!(code(refused.map(drop)), DATABASE_ACCESS_DENIED);
    login(&router, "reader", "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_user_ends_its_sessions_and_refuses_its_logins() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let grants = [("shop", "read,write")];
    router
        .keep(&[KeptUser::new("one", &grants), KeptUser::new("two", &grants)])
        .await;
    let mut one = login(&router, "one", "shop").await.unwrap();
    let mut two = login(&router, "two", "shop").await.unwrap();
    let mut open = two.start_transaction(Default::default()).await.unwrap();
    open.query_drop("INSERT INTO product (name) VALUES ('never')")
        .await
        .unwrap();
    router.keep(&[KeptUser::new("one", &grants)]).await;
    // The dropped user's session is idle, and is closed anyway.
    let mut admin = router.connect().await;
    let until = Instant::now() + PATIENCE;
    loop {
        let users: Vec<String> = admin
            .query_map("SHOW PROCESSLIST", |row: mysql_async::Row| {
                row.get("User").unwrap()
            })
            .await
            .unwrap();
        if !users.contains(&"two".to_owned()) {
            assert!(users.contains(&"one".to_owned()), "{users:?}");
            break;
        }
        assert!(Instant::now() < until, "{users:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let kept: Option<u32> = one
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap();
    assert_eq!(kept, Some(0), "its transaction is rolled back");
    assert_eq!(
        code(login(&router, "two", "shop").await.map(drop)),
        ACCESS_DENIED
    );
}

/// The router's own users file has a user of the same name, with all rights.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_users_session_does_not_fall_back_to_the_users_file() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("app", &[("shop", "read")])])
        .await;
    let mut conn = login(&router, "app", "shop").await.unwrap();
    let insert = "INSERT INTO product (name) VALUES ('never')";
    assert_eq!(code(conn.query_drop(insert).await), TABLE_ACCESS_DENIED);
    router.keep(&[]).await;
    assert!(conn.query_drop(insert).await.is_err());
    let mut own = router.connect().await;
    let count: Option<u32> = own
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap();
    assert_eq!(count, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_connection_limit_is_enforced() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let grants = [("*", "read")];
    let mut few = KeptUser::new("few", &grants);
    few.connections_max = Some(2);
    router.keep(&[few]).await;
    let first = login(&router, "few", "shop").await.unwrap();
    let second = login(&router, "few", "shop").await.unwrap();
    assert_eq!(
        code(login(&router, "few", "shop").await.map(drop)),
        USER_LIMIT_REACHED
    );
    router.connect().await.disconnect().await.unwrap();
    first.disconnect().await.unwrap();
    eventually_ok("a login", async || login(&router, "few", "shop").await)
        .await
        .unwrap();
    drop(second);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_statement_rate_limit_is_enforced() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let grants = [("*", "read")];
    let limited = async |limit| {
        let mut user = KeptUser::new("slow", &grants);
        user.statements_per_second_max = limit;
        router.keep(&[user]).await;
    };
    limited(None).await;
    let mut first = login(&router, "slow", "shop").await.unwrap();
    let mut second = login(&router, "slow", "shop").await.unwrap();
    // Repeat until one is refused: on a slow machine a second may pass between two statements.
    limited(Some(1)).await;
    let until = Instant::now() + PATIENCE;
    while first.query_drop("DO 1").await.is_ok() {
        assert!(Instant::now() < until, "no statement is refused");
    }
    while second.exec_drop("SELECT ?", (1,)).await.is_ok() {
        assert!(Instant::now() < until, "no execution is refused");
    }
    let mut refused = second.query_drop("DO 1").await;
    while refused.is_ok() {
        assert!(Instant::now() < until, "no statement is refused");
        refused = second.query_drop("DO 1").await;
    }
    assert_eq!(code(refused), USER_LIMIT_REACHED);
    // Other users are not limited, and removing the limit applies to open sessions.
    router.connect().await.query_drop("DO 1").await.unwrap();
    limited(None).await;
    second.query_drop("DO 1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn user_and_current_user_return_the_clients_user() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("app-1", &[("shop", "read"), ("*", "write")])])
        .await;
    let mut conn = login(&router, "app-1", "shop").await.unwrap();
    for (sql, expected) in [
        ("SELECT CURRENT_USER()", "app-1@%"),
        ("select user()", "app-1@127.0.0.1"),
    ] {
        let told: Option<String> = conn.query_first(sql).await.unwrap();
        assert_eq!(told.as_deref(), Some(expected), "{sql}");
    }
    for sql in ["SHOW GRANTS", "SHOW GRANTS FOR CURRENT_USER()"] {
        let told: Vec<String> = conn.query(sql).await.unwrap();
        assert_eq!(told.len(), 2, "{told:?}");
        assert_eq!(
            told[1],
            "GRANT SELECT, SHOW VIEW ON `shop`.* TO `app-1`@`%`"
        );
    }
}
