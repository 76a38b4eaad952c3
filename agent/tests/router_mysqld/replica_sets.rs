//! Tools in a cluster of two replica sets. `shop` is on the first, `stock` on the second, and `spread` on both.

use std::sync::Arc;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_proto::keyrange::KeyRange;
use vt_proto::routing::{KeyspaceRoute, ShardRoute};

use crate::server::{Mysqld, TestRouter, code};

async fn run(session: &mut Conn, statements: &[&str]) {
    for sql in statements {
        let done = session.query_drop(*sql).await;
        done.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
}

async fn connect(router: &TestRouter, database: &str) -> Conn {
    Conn::new(router.options(database)).await.unwrap()
}

#[tokio::test]
async fn tools_work_on_every_replica_set() {
    let (first, second) = tokio::join!(Mysqld::start(), Mysqld::start());
    let router = TestRouter::start(&first, |_| {});
    router.spread(&[&first, &second], 4).await;
    let stock = [
        "CREATE DATABASE stock",
        "CREATE TABLE stock.product LIKE shop.product",
    ];
    run(&mut second.admin().await, &stock).await;
    let mut snapshot = (*router.topology.load()).clone();
    snapshot.keyspaces.push(Arc::new(KeyspaceRoute {
        name: "stock".parse().unwrap(),
        shards: vec![ShardRoute {
            range: KeyRange::full(),
            schema: "stock".to_owned(),
            replica_set: "rs1".parse().unwrap(),
        }],
        vschema: None,
        routing_rules: None,
    }));
    assert!(router.topology.publish(snapshot));
    definitions_stay_in_one_keyspace(&router).await;
}

async fn definitions_stay_in_one_keyspace(router: &TestRouter) {
    for (database, sql) in [
        ("", "RENAME TABLE stock.product TO spread.old"),
        ("shop", "RENAME TABLE stock.product TO spread.old"),
        ("shop", "RENAME TABLE product TO spread.old"),
        ("shop", "CREATE TABLE copy LIKE spread.product"),
    ] {
        let refused = connect(router, database).await.query_drop(sql).await;
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("several keyspaces"), "{sql}: {error}");
    }
    let mut nowhere = connect(router, "").await;
    let refused = nowhere.query_drop("RENAME TABLE spread.product TO old");
    assert_eq!(code(refused.await), 1046);
    let qualified = [
        "CREATE TABLE spread.copy LIKE spread.product",
        "DROP TABLE spread.copy",
    ];
    run(&mut nowhere, &qualified).await;
}
