//! Statements on tables that are too large to scan. Their cost is measured in rows that the servers read, never in
//! time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};

use super::{Testbed, number, run};

/// The number of rows in each table.
const ROWS: u64 = 20_000;
/// The most rows that a statement may read: a twentieth of one table.
const ROWS_READ_MAX: u64 = ROWS / 20;

/// The test tables. Each has a name, a sharding key, a definition, and SQL for the values of row number `n`.
const TABLES: [(&str, &str, &str, &str); 4] = [
    (
        "buyer",
        "id",
        "id INT PRIMARY KEY, email VARCHAR(40) UNIQUE, tier INT",
        "n, CONCAT('b', n, '@example.com'), n % 5",
    ),
    (
        "sale",
        "buyer_id",
        "id INT PRIMARY KEY, buyer_id INT, number CHAR(8) UNIQUE, made DATETIME, KEY (buyer_id), KEY (made)",
        "n, n * 7 % 5000 + 1, CONCAT('N', n), TIMESTAMP'2020-01-01 00:00:00' + INTERVAL n HOUR",
    ),
    (
        "line",
        "buyer_id",
        "id INT PRIMARY KEY, sale_id INT, buyer_id INT, article_id INT NOT NULL, KEY (sale_id), KEY (buyer_id), KEY (article_id)",
        "n, n, n * 7 % 5000 + 1, n * 13 % 10000 + 1",
    ),
    (
        "article",
        "id",
        "id INT PRIMARY KEY, sku VARCHAR(20) UNIQUE, stock INT",
        "n, CONCAT('S', n), n % 3",
    ),
];

const QUERIES: [&str; 15] = [
    "SELECT s.id FROM sale s JOIN buyer b ON b.id = s.buyer_id WHERE b.email = 'b7@example.com' ORDER BY s.id",
    "SELECT b.email, a.sku FROM sale s JOIN buyer b ON b.id = s.buyer_id JOIN line l ON l.sale_id = s.id \
        JOIN article a ON a.id = l.article_id WHERE s.number = 'N77'",
    "SELECT l.id FROM sale s JOIN line l ON l.sale_id = s.id WHERE s.buyer_id = 8 ORDER BY l.id",
    "SELECT DISTINCT b.email FROM article a JOIN line l ON l.article_id = a.id JOIN buyer b ON b.id = l.buyer_id \
        WHERE a.sku = 'S14' ORDER BY 1",
    "SELECT s.id, b.email FROM sale s JOIN buyer b ON b.id = s.buyer_id ORDER BY s.made DESC LIMIT 10",
    "SELECT l.id, a.sku FROM line l LEFT JOIN article a ON a.id = l.article_id ORDER BY l.id DESC LIMIT 5, 10",
    // The filter drops two of three rows, so the router's first batch has too few rows for the LIMIT.
    "SELECT l.id, a.sku FROM line l JOIN article a ON a.id = l.article_id WHERE a.stock = 0 ORDER BY l.id DESC LIMIT 20",
    "SELECT a.id, (SELECT COUNT(*) FROM line l WHERE l.article_id = a.id) FROM article a ORDER BY a.id LIMIT 10",
    "SELECT sku FROM article WHERE id IN (SELECT article_id FROM line WHERE buyer_id = 8) ORDER BY id",
    "SELECT id FROM article a WHERE id BETWEEN 9990 AND 10010 AND NOT EXISTS (SELECT * FROM line WHERE article_id = a.id) ORDER BY id",
    "SELECT id FROM sale WHERE buyer_id = (SELECT id FROM buyer WHERE email = 'b7@example.com') ORDER BY id",
    "SELECT number FROM sale WHERE id = (SELECT MAX(id) FROM sale)",
    "SELECT p.id, l.article_id FROM (SELECT id FROM sale ORDER BY id DESC LIMIT 5) p LEFT JOIN line l ON l.sale_id = p.id ORDER BY p.id",
    "SELECT a.sku, x.sold FROM article a JOIN (SELECT article_id, COUNT(*) AS sold FROM line GROUP BY article_id) x \
        ON x.article_id = a.id WHERE a.sku = 'S14'",
    "SELECT s.id, l.id FROM sale s JOIN line l ON l.sale_id = s.id WHERE s.made > NOW() + INTERVAL 1 YEAR",
];

const WRITES: [&str; 3] = [
    "UPDATE article a JOIN line l ON l.article_id = a.id SET a.stock = a.stock + 3 WHERE l.sale_id = 77",
    "UPDATE buyer SET tier = 9 WHERE id IN (SELECT buyer_id FROM line WHERE article_id = 14)",
    "DELETE l FROM line l JOIN sale s ON s.id = l.sale_id WHERE s.number = 'N99'",
];

async fn fill(bed: &mut Testbed) {
    let tables = TABLES.map(|(name, key, ..)| {
        format!(r#""{name}": {{"column_vindexes": [{{"column": "{key}", "name": "hash"}}]}}"#)
    });
    let vschema = format!(
        r#"{{"sharded": true, "vindexes": {{"hash": {{"type": "hash"}}}}, "tables": {{{}}}}}"#,
        tables.join(", ")
    );
    let mut snapshot = (*bed.router.topology.load()).clone();
    let spread = snapshot
        .keyspaces
        .iter_mut()
        .find(|it| it.name.as_str() == "spread");
    Arc::make_mut(spread.unwrap()).vschema = Some(vschema);
    assert!(bed.router.topology.publish(snapshot));
    for (name, _, definition, values) in TABLES {
        let create = format!("CREATE TABLE {name} ({definition})");
        run(&mut bed.whole, &create).await;
        run(&mut bed.spread, &create).await;
        let numbers = format!(
            "WITH RECURSIVE all_n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM all_n WHERE n < {ROWS})"
        );
        let hint = format!("/*+ SET_VAR(cte_max_recursion_depth = {ROWS}) */");
        run(
            &mut bed.whole,
            &format!("INSERT {hint} INTO {name} {numbers} SELECT {values} FROM all_n"),
        )
        .await;
        run(
            &mut bed.spread,
            &format!("INSERT INTO {name} SELECT * FROM shop.{name}"),
        )
        .await;
        run(&mut bed.spread, &format!("ANALYZE TABLE {name}")).await;
    }
}

async fn rows_read(servers: &mut [Conn]) -> u64 {
    let mut all = 0;
    for server in servers {
        let row: Option<(String, u64)> = server
            .query_first("SHOW GLOBAL STATUS LIKE 'Innodb_rows_read'")
            .await
            .unwrap();
        all += row.unwrap().1;
    }
    all
}

#[tokio::test]
async fn typical_statements_read_no_whole_table() {
    let mut bed = Testbed::start().await;
    fill(&mut bed).await;
    let mut servers = [bed.servers[0].admin().await, bed.servers[1].admin().await];
    let values = |rows: Vec<Row>| rows.into_iter().map(Row::unwrap).collect::<Vec<_>>();
    for sql in QUERIES.into_iter().chain(WRITES) {
        let expected = (run(&mut bed.whole, sql).await, bed.whole.affected_rows());
        let before = rows_read(&mut servers).await;
        let found = (run(&mut bed.spread, sql).await, bed.spread.affected_rows());
        let read = rows_read(&mut servers).await - before;
        assert_eq!(found, expected, "{sql}");
        assert!(read <= ROWS_READ_MAX, "{sql}: the servers read {read} rows");
        assert!(
            read > 0 || sql.contains("NOW()"),
            "{sql}: the count of rows does not work"
        );
    }
    for sql in QUERIES {
        let expected = values(bed.whole.exec(sql, ()).await.unwrap());
        assert_eq!(
            values(bed.spread.exec(sql, ()).await.unwrap()),
            expected,
            "prepared: {sql}"
        );
    }
    // The session must not be pinned to a connection: a pinned session's multi-step query gets no snapshot.
    let explained: Vec<(String, String)> = bed.spread.query("VEXPLAIN SELECT 1").await.unwrap();
    assert!(
        explained.iter().any(|it| it.1 == "any pooled connection"),
        "{explained:?}"
    );
    bed.same(&["SELECT @@eq_range_index_dive_limit"]).await;
    for begin in [
        "BEGIN",
        "SET SESSION transaction_isolation = 'READ-COMMITTED'",
        "SET autocommit = 0",
        "SET autocommit = 1, transaction_isolation = 'REPEATABLE-READ'",
    ] {
        bed.same(&[begin]).await;
        bed.same(&QUERIES).await;
        bed.same(&["COMMIT"]).await;
    }
    steps_are_listed(&mut bed).await;
    pages_are_whole_and_disjoint(&mut bed).await;
    all_steps_see_one_snapshot(&mut bed).await;
}

async fn pages_are_whole_and_disjoint(bed: &mut Testbed) {
    let join = "FROM line l JOIN article a ON a.id = l.article_id";
    let counted = format!(
        "SELECT SQL_CALC_FOUND_ROWS l.id {join} WHERE (l.id + a.stock) % 10 = 0 ORDER BY l.id LIMIT 10"
    );
    for sql in [&counted, "SELECT FOUND_ROWS()"] {
        assert_eq!(
            run(&mut bed.spread, sql).await,
            run(&mut bed.whole, sql).await,
            "{sql}"
        );
    }
    bed.same(&[
        &format!("SELECT l.sale_id, COUNT(*), l._rowid {join} WHERE l.id = 143 AND l.buyer_id = 1002"),
        "SELECT id FROM article, JSON_TABLE(IF(id % 9 = 0, '[1]', '[]'), '$[*]' COLUMNS (x INT PATH '$')) j ORDER BY id LIMIT 5",
        "SET character_set_connection = utf16",
        "SELECT id FROM article ORDER BY sku DESC LIMIT 5",
        "SELECT a.id, l.id FROM article a LEFT JOIN line l ON l.id = a.id ORDER BY a.sku DESC LIMIT 30",
        "SET NAMES utf8mb4",
    ])
    .await;
    for order in ["", "ORDER BY a.stock"] {
        let mut seen = BTreeSet::<u64>::new();
        for offset in (0..500).step_by(100) {
            let page = format!(
                "SELECT a.id FROM article a JOIN line l ON l.id = a.id {order} LIMIT {offset}, 100"
            );
            seen.extend(bed.spread.query::<u64, _>(page).await.unwrap());
        }
        assert_eq!(seen.len(), 500, "{order}");
    }
}

async fn steps_are_listed(bed: &mut Testbed) {
    let steps: Vec<Row> = bed
        .spread
        .query(format!("VEXPLAIN QUERIES {}", QUERIES[8]))
        .await
        .unwrap();
    let step = |it: &Row| -> (String, u64, u64) {
        (
            it.get("step").unwrap(),
            it.get("shards").unwrap(),
            it.get("rows").unwrap(),
        )
    };
    let steps: Vec<_> = steps.iter().map(step).collect();
    assert_eq!(steps[0], ("keys".to_owned(), 1, 4), "{steps:?}");
    assert!(
        matches!(steps.last(), Some((kind, 1.., 2)) if kind == "result"),
        "{steps:?}"
    );
}

/// Checks that all steps of a join use one snapshot, by changing its keys while it waits for a locked table.
async fn all_steps_see_one_snapshot(bed: &mut Testbed) {
    let sql =
        "SELECT s.id, l.id FROM sale s LEFT JOIN line l ON l.sale_id = s.id WHERE s.number = 'N5'";
    let before = run(&mut bed.spread, sql).await;
    assert_eq!(before, [[Value::from("5"), Value::from("5")]]);
    let (mut locker, mut watcher) = (bed.servers[0].admin().await, bed.servers[0].admin().await);
    let schemas = "SELECT table_schema FROM information_schema.tables WHERE table_name = 'line' AND table_schema <> 'shop'";
    let schema: Option<String> = locker.query_first(schemas).await.unwrap();
    run(
        &mut locker,
        &format!("LOCK TABLES `{}`.line WRITE", schema.unwrap()),
    )
    .await;
    let mut writer = Conn::new(bed.router.options("spread")).await.unwrap();
    let change = async {
        let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'";
        while number(&mut watcher, waiting).await == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        run(
            &mut writer,
            "UPDATE sale SET id = 1000005 WHERE number = 'N5'",
        )
        .await;
        run(&mut locker, "UNLOCK TABLES").await;
    };
    let both = async { tokio::join!(run(&mut bed.spread, sql), change).0 };
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(60), both)
            .await
            .unwrap(),
        before
    );
    assert_eq!(
        run(&mut bed.spread, sql).await,
        [[Value::from("1000005"), Value::NULL]]
    );
}
