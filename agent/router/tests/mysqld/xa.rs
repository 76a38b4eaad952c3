//! Applications' own XA transactions: their owners, and a router that does not know yet that the primary has changed.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};
use tokio::time::timeout;
use vt_proto::routing::ServingState::Serving;

use crate::failover::wait_for_held;
use crate::server::{KeptUser, Mysqld, TestRouter, code, snapshot};

const PATIENCE: Duration = Duration::from_secs(20);

async fn prepared_at(server: &Mysqld) -> usize {
    let rows: Vec<Row> = server.admin().await.query("XA RECOVER").await.unwrap();
    rows.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn xa_statements_wait_for_the_new_primary_and_need_a_recorded_owner() {
    let (old, new) = (Mysqld::start().await, Mysqld::start().await);
    let router = TestRouter::start(&old, |_| {});
    for server in [&old, &new] {
        let prepare = "XA START 'a'; INSERT INTO shop.product (name) VALUES ('a'); XA END 'a'; XA PREPARE 'a'";
        let mut admin = server.admin().await;
        admin.query_drop(prepare).await.unwrap();
        admin.reset().await.unwrap();
    }
    let close = "SET GLOBAL super_read_only = ON";
    old.admin().await.query_drop(close).await.unwrap();
    let mut held = Vec::new();
    for sql in [
        "XA COMMIT 'a'",
        "XA START 'b'; XA END 'b'; XA COMMIT 'b' ONE PHASE",
    ] {
        let mut app = router.connect().await;
        held.push(tokio::spawn(async move { app.query_drop(sql).await }));
    }
    wait_for_held(&router, 2).await;
    let moved = snapshot(2, 2, Serving, Some(new.endpoint()), &[]);
    router.topology.publish(moved);
    for statement in held {
        let ended = timeout(PATIENCE, statement).await.unwrap();
        ended.unwrap().unwrap();
    }
    assert_eq!((prepared_at(&old).await, prepared_at(&new).await), (1, 0));

    // The router's own check before XA START does not use up the client's SET TRANSACTION.
    let mut app = router.connect().await;
    app.query_drop("SET TRANSACTION READ ONLY").await.unwrap();
    app.query_drop("XA START 'c'").await.unwrap();
    let insert = "INSERT INTO product (name) VALUES ('c')";
    assert_eq!(code(app.query_drop(insert).await), 1792);

    // The next checks reuse this server, to limit the number of servers that the test suite starts.
    let reopen = "SET GLOBAL read_only = OFF; XA ROLLBACK 'a'";
    old.admin().await.query_drop(reopen).await.unwrap();
    xa_start_fails_if_its_owner_cannot_be_recorded(&old).await;
    an_xid_that_the_router_cannot_parse_starts_and_ends_no_transaction(&old).await;
}

async fn an_xid_that_the_router_cannot_parse_starts_and_ends_no_transaction(server: &Mysqld) {
    let router = TestRouter::start(server, |_| {});
    router
        .keep(&[KeptUser::new("ann", &[("shop", "read,write")])])
        .await;
    // MySQL reads the format id `.5` as 0.
    let prepare = "XA START 'a','b',.5; INSERT INTO shop.product (name) VALUES ('a'); XA END 'a','b',0; XA PREPARE 'a','b',0";
    let mut admin = server.admin().await;
    admin.query_drop(prepare).await.unwrap();
    admin.reset().await.unwrap();
    let mut ann = Conn::new(router.options("shop").user(Some("ann")))
        .await
        .unwrap();
    for (sql, expected) in [
        ("XA START a", 1064),
        ("XA START 'c','d',.5", 1398),
        ("XA COMMIT a", 1064),
        ("XA ROLLBACK 'a',", 1064),
        ("XA COMMIT 'a','b',.5", 1397),
        ("XA ROLLBACK 'a','b',.5", 1397),
    ] {
        assert_eq!(code(ann.query_drop(sql).await), expected, "{sql}");
    }
    assert_eq!(prepared_at(server).await, 1);
}

async fn xa_start_fails_if_its_owner_cannot_be_recorded(server: &Mysqld) {
    let router = TestRouter::start(server, |_| {});
    let (mut app, mut admin) = (router.connect().await, server.admin().await);
    let empty = "XA START 'a'; XA END 'a'; XA ROLLBACK 'a'";
    // Without the table that records XA owners, as on a new tablet, XA START succeeds.
    app.query_drop(empty).await.unwrap();

    let create =
        "CREATE DATABASE vitrail; CREATE TABLE vitrail.commit_decisions (id CHAR(32) PRIMARY KEY)";
    admin.query_drop(create).await.unwrap();
    assert_eq!(code(app.query_drop("XA START 'b'").await), 1054);
    // No transaction is left open, so this row is committed at once.
    app.query_drop("INSERT INTO product (name) VALUES ('b')")
        .await
        .unwrap();
    let count = admin.query_first("SELECT COUNT(*) FROM shop.product").await;
    assert_eq!(count.unwrap(), Some(1));

    let repair = "ALTER TABLE vitrail.commit_decisions ADD participants TEXT";
    admin.query_drop(repair).await.unwrap();
    let commit = "XA START 'c'; XA END 'c'; XA COMMIT 'c' ONE PHASE";
    app.query_drop(commit).await.unwrap();
    app.query_drop("SET TRANSACTION READ ONLY").await.unwrap();
    app.query_drop(commit).await.unwrap();
    let owners = admin
        .query_first("SELECT COUNT(*) FROM vitrail.commit_decisions")
        .await;
    assert_eq!(owners.unwrap(), Some(1));
}
