//! Tests client tools on two replica sets: keyspace `shop` is on the first, `stock` on the second, `spread` on both.

use std::sync::Arc;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_proto::keyrange::KeyRange;
use vt_proto::routing::ServingState::Serving;
use vt_proto::routing::{KeyspaceRoute, ShardRoute};

use crate::server::{Mysqld, TestRouter, code, snapshot};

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
async fn dumps_named_locks_and_information_schema_work_with_keyspaces_on_several_replica_sets() {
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
        last_switch: None,
        online_ddl: false,
        is_changing_columns: false,
        transaction_mode: Some(vt_proto::atomic_commit::TransactionMode::Multi),
        handovers: Vec::new(),
        layouts: Vec::new(),
        workflows: Vec::new(),
    }));
    assert!(router.topology.publish(snapshot));
    definitions_stay_in_one_keyspace(&router).await;
    a_dump_has_one_snapshot(&router).await;
    transactions_need_no_database(&router).await;
    a_named_lock_has_one_holder(&router).await;
    information_schema_knows_every_keyspace(&router).await;
    information_schema_gives_no_part_for_the_whole(&router).await;
    information_schema_answers_without_a_database(&router).await;
    a_session_keeps_its_replica_in_each_replica_set(&first, &second).await;
}

async fn information_schema_answers_without_a_database(router: &TestRouter) {
    let mut session = connect(router, "").await;
    let tables = "SELECT table_schema FROM information_schema.tables WHERE";
    for (sql, expected) in [
        (
            "SELECT schema_name FROM information_schema.schemata".to_owned(),
            "stock",
        ),
        (format!("{tables} UPPER(table_schema) = 'STOCK'"), "stock"),
        (
            format!("{tables} table_schema = CONCAT('st', 'ock')"),
            "stock",
        ),
    ] {
        let found: Vec<String> = session.query(sql.as_str()).await.unwrap();
        assert!(found.iter().any(|it| it == expected), "{sql}: {found:?}");
    }
    let unread = format!("{tables} LEFT(table_schema, 2) = 'st'");
    let error = session.query_drop(unread).await.unwrap_err();
    assert!(error.to_string().contains("9010"), "{error}");
}

/// Only the second server has `stock` and the shard `spread$c0_`.
async fn information_schema_knows_every_keyspace(router: &TestRouter) {
    for database in ["", "information_schema", "shop", "stock", "spread"] {
        let mut session = connect(router, database).await;
        let table = match database {
            "information_schema" => "columns",
            _ => "information_schema.columns",
        };
        let sql = format!(
            "SELECT table_schema FROM {table} WHERE table_name = 'product' AND table_schema = ?"
        );
        let prepared = session.prep(sql.as_str()).await.unwrap();
        let mut schemas = vec!["stock", "spread", "shop"];
        schemas.extend((database != "spread").then_some("spread$c0_"));
        for begin in ["DO 1", "BEGIN"] {
            run(&mut session, &[begin]).await;
            for schema in &schemas {
                let text = sql.replace('?', &format!("'{schema}'"));
                let found: Vec<String> = session.query(text).await.unwrap();
                assert_eq!(found, [*schema; 3], "in '{database}' after {begin}");
                let found: Vec<String> = session.exec(&prepared, (*schema,)).await.unwrap();
                assert_eq!(found, [*schema; 3], "in '{database}' after {begin}");
            }
        }
        run(&mut session, &["COMMIT"]).await;
    }
    // Afterwards the session's statements are in its own keyspace again.
    let mut session = connect(router, "shop").await;
    let about = "SELECT 1 FROM information_schema.tables WHERE table_schema = 'spread'";
    let insert = session.prep("INSERT INTO product (id) VALUES (1)").await;
    run(&mut session, &["BEGIN", about]).await;
    session.exec_drop(insert.unwrap(), ()).await.unwrap();
    assert_eq!(count(&mut session, "product").await, 1);
    run(&mut session, &["ROLLBACK"]).await;
}

async fn information_schema_gives_no_part_for_the_whole(router: &TestRouter) {
    for (database, condition) in [
        ("", "table_name = 'product'"),
        (
            "",
            "table_schema = 'shop' UNION SELECT 2 FROM information_schema.views",
        ),
        (
            "shop",
            "table_schema = 'stock' UNION SELECT 2 FROM information_schema.views",
        ),
        ("", "table_schema IN ('shop', 'stock')"),
        ("shop", "table_schema IN (DATABASE(), 'stock')"),
    ] {
        let mut session = connect(router, database).await;
        let sql = format!("SELECT 1 FROM information_schema.tables WHERE {condition}");
        assert_eq!(code(session.query_drop(sql.as_str()).await), 9010, "{sql}");
        assert_eq!(
            code(session.exec_drop(sql.as_str(), ()).await),
            9010,
            "{sql}"
        );
        run(&mut session, &["DO 1"]).await;
    }
}

async fn count(session: &mut Conn, table: &str) -> i64 {
    let sql = format!("SELECT COUNT(*) FROM {table}");
    session.query_first(sql).await.unwrap().unwrap()
}

/// The statements of `mysqldump --single-transaction`. Rows 1 and 4 of `spread` are on different replica sets.
async fn a_dump_has_one_snapshot(router: &TestRouter) {
    for keyspace in ["shop", "stock", "spread"] {
        let mut writer = connect(router, keyspace).await;
        run(&mut writer, &["INSERT INTO product (id) VALUES (1), (4)"]).await;
        let mut dump = connect(router, "").await;
        let start = [
            "/*!40100 SET @@SQL_MODE='' */",
            "SET @@SESSION.terminology_use_previous = NONE",
            "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
            "START TRANSACTION /*!40100 WITH CONSISTENT SNAPSHOT */",
            "UNLOCK TABLES",
            "SHOW VARIABLES LIKE 'gtid_mode'",
            &format!("USE {keyspace}"),
            "SAVEPOINT sp",
            "show tables",
            "show table status like 'product'",
        ];
        run(&mut dump, &start).await;
        for _ in 0..2 {
            let all = "SELECT /*!40001 SQL_NO_CACHE */ id FROM `product`";
            let mut rows: Vec<i64> = dump.query(all).await.unwrap();
            rows.sort_unstable();
            assert_eq!(rows, [1, 4], "{keyspace}");
            run(&mut dump, &["ROLLBACK TO SAVEPOINT sp"]).await;
            run(&mut writer, &["DELETE FROM product"]).await;
        }
        run(&mut dump, &["RELEASE SAVEPOINT sp", "COMMIT"]).await;
        assert_eq!(count(&mut dump, "product").await, 0, "{keyspace}");
    }
}

async fn transactions_need_no_database(router: &TestRouter) {
    let mut session = connect(router, "").await;
    for begin in ["BEGIN", "SET autocommit = 0"] {
        for keyspace in ["stock", "shop", "spread"] {
            let table = format!("{keyspace}.product");
            let insert = format!("INSERT INTO {table} (id) VALUES (4)");
            let undone = [begin, &insert, "SELECT 1", "SAVEPOINT a", "ROLLBACK"];
            run(&mut session, &undone).await;
            assert_eq!(count(&mut session, &table).await, 0, "{begin}: {table}");
            run(&mut session, &["COMMIT"]).await;
        }
    }
    let insert = "INSERT INTO stock.product (id) VALUES (4)";
    run(&mut session, &["BEGIN", "SAVEPOINT a", insert]).await;
    assert_eq!(count(&mut session, "shop.product").await, 0);
    run(&mut session, &["ROLLBACK TO a", "COMMIT"]).await;
    assert_eq!(count(&mut session, "stock.product").await, 0);
    run(&mut session, &["COMMIT", "START TRANSACTION READ ONLY"]).await;
    assert_eq!(code(session.query_drop(insert).await), 1792);
}

async fn number(session: &mut Conn, sql: &str) -> Option<i64> {
    let row: Option<Option<i64>> = session.query_first(sql).await.unwrap();
    row.unwrap()
}

/// Checks that GET_LOCK() excludes a session without a transaction while the holder's is on the second replica set.
async fn a_named_lock_has_one_holder(router: &TestRouter) {
    let take = "SELECT GET_LOCK('job', 0)";
    // Without a database, no replica set is the one where all other sessions look for the lock.
    assert_eq!(code(connect(router, "").await.query_drop(take).await), 1235);
    for (database, table) in [("spread", "product"), ("shop", "stock.product")] {
        let (mut first, mut other) = (
            connect(router, database).await,
            connect(router, database).await,
        );
        let insert = format!("INSERT INTO {table} (id) VALUES (4)");
        run(&mut first, &["SET autocommit = 0", &insert]).await;
        assert_eq!(number(&mut first, take).await, Some(1), "{table}");
        assert_eq!(number(&mut other, take).await, Some(0), "{table}");
        assert_eq!(count(&mut first, table).await, 1, "{table}");
        // The lock outlives the transaction.
        run(&mut first, &["ROLLBACK"]).await;
        assert_eq!(count(&mut first, table).await, 0, "{table}");
        assert_eq!(number(&mut other, take).await, Some(0), "{table}");
        let release = "SELECT RELEASE_LOCK('job')";
        assert_eq!(number(&mut first, release).await, Some(1), "{table}");
        assert_eq!(number(&mut other, take).await, Some(1), "{table}");
        if database == "spread" {
            run(&mut first, &["ROLLBACK", &insert]).await;
            let taken = first.exec_first("SELECT GET_LOCK(?, 0)", ("job",)).await;
            let taken: Option<i64> = taken.unwrap();
            assert_eq!(taken, Some(0));
        }
        run(&mut other, &[release]).await;
        run(&mut first, &["ROLLBACK"]).await;
    }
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

async fn a_session_keeps_its_replica_in_each_replica_set(first: &Mysqld, second: &Mysqld) {
    // Either server may become the replica of `stock`.
    run(&mut first.admin().await, &["CREATE DATABASE stock"]).await;
    let router = TestRouter::start(first, |_| {});
    let replicas = [first.endpoint(), second.endpoint()];
    let mut routes = snapshot(2, 1, Serving, Some(first.endpoint()), &replicas);
    assert!(router.topology.publish(routes.clone()));
    let mut app = connect(&router, "shop@replica").await;
    let kept: Option<u16> = app.query_first("SELECT @@port").await.unwrap();

    // The only replica of the second replica set is the server that the session has not chosen.
    let (mut set, mut stock) = (
        (*routes.replica_sets[0]).clone(),
        (*routes.keyspaces[0]).clone(),
    );
    set.name = "rs1".parse().unwrap();
    set.replicas.retain(|it| Some(it.mysql.port) != kept);
    stock.name = "stock".parse().unwrap();
    stock.shards[0].schema = "stock".to_owned();
    stock.shards[0].replica_set = set.name.clone();
    routes.replica_sets.push(set.into());
    routes.keyspaces.push(stock.into());
    routes.version.revision.0 += 1;
    assert!(router.topology.publish(routes));

    run(&mut app, &["USE `stock@replica`"]).await;
    assert_ne!(app.query_first("SELECT @@port").await.unwrap(), kept);
    run(&mut app, &["USE `shop@replica`"]).await;
    assert_eq!(app.query_first("SELECT @@port").await.unwrap(), kept);
}
