//! Sessions that switch keyspaces, including in the middle of a transaction.

use std::sync::Arc;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_proto::keyrange::KeyRange;
use vt_proto::routing::ServingState::{Moving, Serving};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, ShardRoute};

use crate::server::{KeptUser, Mysqld, TestRouter, code, snapshot};

const SEVERAL_REPLICA_SETS: u16 = 9010;
const NAMES: &str = "SELECT name FROM product ORDER BY id LIMIT 1";

/// A server with the schemas `shop` and `stock`. The table `product` of each has one row with the schema's name.
async fn server() -> Mysqld {
    let server = Mysqld::start().await;
    let mut admin = server.admin().await;
    for sql in [
        "CREATE DATABASE stock",
        "CREATE TABLE stock.product LIKE shop.product",
        "INSERT INTO shop.product (name) VALUES ('shop')",
        "INSERT INTO stock.product (name) VALUES ('stock')",
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    server
}

/// Adds the keyspace `stock` to the snapshot, on the given replica set.
fn with_stock(mut snapshot: RoutingSnapshot, replica_set: &str) -> RoutingSnapshot {
    let shard = ShardRoute {
        range: KeyRange::full(),
        schema: "stock".to_owned(),
        replica_set: replica_set.parse().unwrap(),
    };
    snapshot.keyspaces.push(Arc::new(KeyspaceRoute {
        name: "stock".parse().unwrap(),
        shards: vec![shard],
        vschema: None,
        routing_rules: None,
        last_switch: None,
        online_ddl: false,
        is_changing_columns: false,
        transaction_mode: Some(vt_proto::atomic_commit::TransactionMode::Multi),
        handovers: Vec::new(),
        layouts: Vec::new(),
        workflows: Vec::new(),
    }));
    snapshot
}

async fn name(session: &mut Conn) -> String {
    session.query_first(NAMES).await.unwrap().unwrap()
}

async fn run(session: &mut Conn, statements: &[&str]) {
    for statement in statements {
        session.query_drop(*statement).await.unwrap();
    }
}

#[tokio::test]
async fn a_transaction_continues_after_use_of_another_keyspace_on_the_same_replica_set() {
    let server = server().await;
    let router = TestRouter::start(&server, |_| {});
    let endpoint = server.endpoint();
    let serving = |revision, state| {
        let primary = Some(endpoint.clone());
        let serving = snapshot(revision, 1, state, primary, std::slice::from_ref(&endpoint));
        with_stock(serving, "rs0")
    };
    router.topology.publish(serving(2, Serving));
    let (mut session, mut other) = (router.connect().await, router.connect().await);
    run(&mut session, &["USE stock@replica"]).await;
    let prepared = session.prep(NAMES).await.unwrap();
    let begin = &["USE shop", "BEGIN", "UPDATE product SET amount = 1"];
    run(&mut session, begin).await;
    for (database, expected) in [
        ("stock@replica", "stock"),
        ("shop", "shop"),
        ("stock", "stock"),
        ("shop@replica", "shop"),
    ] {
        run(&mut session, &[&format!("USE {database}")]).await;
        assert_eq!(name(&mut session).await, expected, "{database}");
        // A prepared statement runs in the database in which it was prepared, whichever one the session uses now.
        let found: Option<String> = session.exec_first(&prepared, ()).await.unwrap();
        assert_eq!(found.as_deref(), Some("stock"), "{database}");
        assert_eq!(name(&mut session).await, expected, "{database}");
    }
    // A switchover has begun, but the open transaction may finish.
    router.topology.publish(serving(3, Moving));
    run(&mut session, &["USE stock"]).await;
    assert_eq!(name(&mut session).await, "stock");
    run(&mut session, &["COMMIT"]).await;
    router.topology.publish(serving(4, Serving));
    // The transaction survives when the session's current schema is dropped.
    run(&mut session, begin).await;
    run(&mut session, &["USE stock"]).await;
    let mut admin = server.admin().await;
    run(&mut admin, &["DROP DATABASE stock"]).await;
    assert_eq!(code(session.query_drop(NAMES).await), 1049);
    run(&mut session, &["USE shop", "UPDATE product SET amount = 2"]).await;
    run(&mut session, &["COMMIT"]).await;
    assert_eq!(name(&mut other).await, "shop");
    let found: Option<String> = other.exec_first(NAMES, ()).await.unwrap();
    assert_eq!(found.as_deref(), Some("shop"));
}

#[tokio::test]
async fn a_transaction_goes_on_in_a_keyspace_on_another_replica_set() {
    let (server, other) = (server().await, server().await);
    let router = TestRouter::start(&server, |_| {});
    let two_sets = |revision, state| {
        let mut two = snapshot(revision, 1, Serving, Some(server.endpoint()), &[]);
        let second = snapshot(revision, 1, state, Some(other.endpoint()), &[]);
        let mut second = (*second.replica_sets[0]).clone();
        second.name = "rs1".parse().unwrap();
        two.replica_sets.push(Arc::new(second));
        with_stock(two, "rs1")
    };
    router.topology.publish(two_sets(2, Serving));
    let (mut session, mut reader) = (router.connect().await, router.connect().await);
    let rename = session
        .prep("UPDATE stock.product SET name = ?")
        .await
        .unwrap();
    let names = "SELECT CONCAT(name, amount) FROM stock.product";
    for (end, expected) in [("ROLLBACK", "stock1"), ("COMMIT", "new2")] {
        run(&mut reader, &["UPDATE stock.product SET amount = 1"]).await;
        run(
            &mut session,
            &["USE shop", "BEGIN", "UPDATE product SET amount = 7"],
        )
        .await;
        session.exec_drop(&rename, ("new",)).await.unwrap();
        assert_eq!(
            session.query_first("SELECT ROW_COUNT()").await.unwrap(),
            Some(1)
        );
        let counted = "UPDATE stock.product SET amount = 5; SELECT ROW_COUNT(), name FROM product";
        let mut results = session.query_iter(counted).await.unwrap();
        results.collect::<mysql_async::Row>().await.unwrap();
        let found: Vec<(i64, String)> = results.collect_and_drop().await.unwrap();
        assert_eq!(found, [(1, "shop".to_owned())]);
        let own = session.query_first("SELECT DATABASE() FROM stock.product");
        assert_eq!(own.await.unwrap(), Some("shop".to_owned()));
        let mixed = "SELECT COUNT(*) FROM stock.product JOIN events";
        assert_eq!(code(session.query_drop(mixed).await), SEVERAL_REPLICA_SETS);
        assert_eq!(
            code(session.exec_drop(mixed, ()).await),
            SEVERAL_REPLICA_SETS
        );
        let steps = [
            "USE stock",
            "SET sql_mode = DEFAULT",
            "UPDATE product SET amount = 2; SAVEPOINT a",
            "UPDATE product SET amount = 3",
            "ROLLBACK TO a",
        ];
        run(&mut session, &steps).await;
        assert_eq!(name(&mut session).await, "new");
        let both = "UPDATE shop.product JOIN stock.product AS other SET product.name = 'wrong'";
        assert_eq!(code(session.query_drop(both).await), SEVERAL_REPLICA_SETS);
        run(&mut session, &[end]).await;
        let found: Option<String> = reader.query_first(names).await.unwrap();
        assert_eq!(found.as_deref(), Some(expected));
    }
    let snapshot = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    run(&mut session, &["USE shop", snapshot, NAMES]).await;
    assert_eq!(code(session.query_drop(names).await), SEVERAL_REPLICA_SETS);
    // COMMIT works even if the session's database is on a replica set that has no primary.
    router.topology.publish(two_sets(3, Moving));
    run(&mut session, &["USE stock", "COMMIT", "USE shop"]).await;
    assert_eq!(name(&mut session).await, "shop");
}

/// Switching to a prepared statement's schema and back makes the server forget that statement's row count.
#[tokio::test]
async fn row_count_returns_an_error_when_the_server_no_longer_has_the_value() {
    const DIAGNOSTICS_LOST: u16 = 9009;
    const COUNT: &str = "SELECT ROW_COUNT()";
    let server = server().await;
    let router = TestRouter::start(&server, |_| {});
    let endpoint = server.endpoint();
    let serving = snapshot(2, 1, Serving, Some(endpoint), &[]);
    router.topology.publish(with_stock(serving, "rs0"));
    let mut session = router.connect().await;
    run(&mut session, &["USE stock"]).await;
    let insert = "INSERT INTO product (name) VALUES ('a'), ('b'), ('c')";
    let prepared = session.prep(insert).await.unwrap();
    run(&mut session, &["USE shop"]).await;
    for begin in ["DO 1", "BEGIN"] {
        run(&mut session, &[begin, insert]).await;
        let count: Option<i64> = session.query_first(COUNT).await.unwrap();
        assert_eq!(count, Some(3), "{begin}");
        session.exec_drop(&prepared, ()).await.unwrap();
        let count = session.query_drop(COUNT).await;
        assert_eq!(code(count), DIAGNOSTICS_LOST, "{begin}");
    }
    run(&mut session, &["COMMIT"]).await;
    assert_eq!(name(&mut session).await, "shop");
}

/// The keyspace `shop` on one server, `stock` on the other.
fn apart(server: &Mysqld, other: &Mysqld) -> RoutingSnapshot {
    let mut two = snapshot(2, 1, Serving, Some(server.endpoint()), &[]);
    let mut second = (*two.replica_sets[0]).clone();
    second.name = "rs1".parse().unwrap();
    second.primary.as_mut().unwrap().1 = other.endpoint();
    two.replica_sets.push(Arc::new(second));
    with_stock(two, "rs1")
}

/// Unqualified table names belong to the session's keyspace, which is on another replica set.
#[tokio::test]
async fn unqualified_names_are_not_resolved_in_the_connections_old_schema() {
    let (server, other) = (server().await, server().await);
    let router = TestRouter::start(&server, |_| {});
    router.topology.publish(apart(&server, &other));
    let mut session = router.connect().await;
    let begin = ["USE stock", "BEGIN", "UPDATE product SET amount = 1"];
    run(&mut session, &begin).await;
    run(&mut session, &["USE shop"]).await;
    let named = "SELECT other.name FROM stock.product AS other";
    let found: Option<String> = session.query_first(named).await.unwrap();
    assert_eq!(found.as_deref(), Some("stock"));
    let unnamed = session.query_drop(format!("{named} JOIN product")).await;
    assert_eq!(code(unnamed), SEVERAL_REPLICA_SETS);
    run(&mut session, &["COMMIT"]).await;
    assert_eq!(name(&mut session).await, "shop");

    // `information_schema` has a table `events`, too. No kind of statement may read that one instead.
    let grants = [("shop", "read,write,ddl"), ("stock", "read,write,ddl")];
    router.keep(&[KeptUser::new("builder", &grants)]).await;
    router.make_accounts(other.admin().await).await;
    let builder = router.options("stock").user(Some("builder"));
    let mut session = Conn::new(builder).await.unwrap();
    run(&mut session, &["SET sql_mode = 'ANSI'"]).await;
    // The user variable pins the session to its server connection, whose schema was `stock`.
    let text = "SET @text = 'SELECT COUNT(*) FROM stock.product JOIN events'";
    run(&mut session, &[text, "USE shop"]).await;
    let mixed = [
        "CREATE TABLE stock.copy AS SELECT * FROM events",
        "CREATE VIEW stock.recent AS SELECT 1 FROM stock.product, \"events\"",
        "SET @count = (SELECT COUNT(*) FROM stock.product JOIN events)",
        "DO (SELECT COUNT(*) FROM stock.product JOIN (events))",
        "EXPLAIN SELECT 1 FROM stock.product JOIN events",
        "PREPARE mixed FROM 'SELECT COUNT(*) FROM stock.product JOIN events'",
        "PREPARE mixed FROM @text",
    ];
    for sql in mixed {
        let refused = session.query_drop(sql).await;
        assert_eq!(code(refused), SEVERAL_REPLICA_SETS, "{sql}");
    }
    assert_eq!(code(session.prep(mixed[0]).await), SEVERAL_REPLICA_SETS);
    let qualified = [
        "CREATE TABLE stock.copy AS SELECT * FROM stock.product",
        "CREATE PROCEDURE stock.list() SELECT * FROM product",
        "SHOW TABLE STATUS FROM stock",
    ];
    run(&mut session, &qualified).await;
}

/// A connection cannot unset its schema, so it uses `information_schema`, where tables show other sessions' SQL.
#[tokio::test]
async fn a_connection_left_in_information_schema_cannot_read_the_process_list() {
    const TABLE_ACCESS_DENIED: u16 = 1142;
    let (server, other) = (server().await, server().await);
    let router = TestRouter::start(&server, |_| {});
    router.topology.publish(apart(&server, &other));
    let grants = [("shop", "read"), ("stock", "read")];
    router.keep(&[KeptUser::new("reader", &grants)]).await;
    router.make_accounts(other.admin().await).await;
    let reader = router.options("stock").user(Some("reader"));
    let mut session = Conn::new(reader).await.unwrap();
    // The user variable pins the session to its server connection, whose schema was `stock`.
    run(&mut session, &["SET @kept = 1", "USE shop"]).await;
    let named = "SELECT name FROM stock.product";
    for table in ["processlist", "`PROCESSLIST`", "innodb_trx"] {
        let sql = format!("{named} UNION SELECT COUNT(*) FROM {table}");
        let refused = session.query_drop(sql.as_str()).await;
        assert_eq!(code(refused), TABLE_ACCESS_DENIED, "{table}");
        assert_eq!(code(session.prep(sql).await), TABLE_ACCESS_DENIED);
    }
    let kept = format!("{named} WHERE id = @kept");
    let found: Option<String> = session.query_first(kept).await.unwrap();
    assert_eq!(found.as_deref(), Some("stock"));
}

#[tokio::test]
async fn clients_blocked_on_a_table_leave_pool_connections_for_other_keyspaces() {
    const CLIENTS: usize = 4;
    let server = server().await;
    let router = TestRouter::start(&server, |config| {
        config.pool.connections = CLIENTS;
        config.pool.wait = std::time::Duration::from_secs(20);
    });
    let serving = snapshot(2, 1, Serving, Some(server.endpoint()), &[]);
    router.topology.publish(with_stock(serving, "rs0"));
    let mut admin = server.admin().await;
    run(&mut admin, &["LOCK TABLES shop.product WRITE"]).await;
    // Connect all sessions before any waits for the table lock, because the driver runs a query when it connects.
    let mut sessions = Vec::new();
    for _ in 0..CLIENTS {
        sessions.push(router.connect().await);
    }
    let mut waiting = Vec::new();
    for mut session in sessions {
        waiting.push(tokio::spawn(async move { name(&mut session).await }));
    }
    server.wait_for_running("metadata lock", CLIENTS - 1).await;
    let mut other = Conn::new(router.options("stock")).await.unwrap();
    assert_eq!(name(&mut other).await, "stock");
    server.wait_for_running("metadata lock", CLIENTS - 1).await;
    run(&mut admin, &["UNLOCK TABLES"]).await;
    for session in waiting {
        assert_eq!(session.await.unwrap(), "shop");
    }
}
