//! XA through a router that does not know yet that the primary has changed.

use std::time::Duration;

use mysql_async::Row;
use mysql_async::prelude::Queryable;
use tokio::time::timeout;
use vt_proto::routing::ServingState::Serving;

use crate::failover::wait_for_held;
use crate::server::{Mysqld, TestRouter, code, snapshot};

const PATIENCE: Duration = Duration::from_secs(20);

async fn prepared_at(server: &Mysqld) -> usize {
    let rows: Vec<Row> = server.admin().await.query("XA RECOVER").await.unwrap();
    rows.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_primary_gets_no_xa() {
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

    // The router's question does not use up what was set for the next transaction.
    let mut app = router.connect().await;
    app.query_drop("SET TRANSACTION READ ONLY").await.unwrap();
    app.query_drop("XA START 'c'").await.unwrap();
    let insert = "INSERT INTO product (name) VALUES ('c')";
    assert_eq!(code(app.query_drop(insert).await), 1792);
}
