//! The session's clock and time zone, where a statement uses both replica sets.

use mysql_async::Row;
use mysql_async::prelude::Queryable;

use super::{Testbed, number, run};

pub async fn set_timestamp_applies_to_all_replica_sets(bed: &mut Testbed) {
    const ALL: &str = "SELECT * FROM sample ORDER BY id";
    bed.same(&[
        "CREATE TABLE sample (id BIGINT PRIMARY KEY, n INT, seen DATETIME(6) DEFAULT NOW(6) ON UPDATE NOW(6))",
        "SET timestamp = 1600000000.25",
        "INSERT INTO sample (id) VALUES (1), (4)",
        "INSERT INTO sample (id) VALUES (2)",
        "INSERT INTO sample (id) VALUES (6)",
        ALL,
        "BEGIN",
        "UPDATE sample SET n = 1 WHERE id IN (1, 4)",
        "SET timestamp = UNIX_TIMESTAMP() + 60",
        "UPDATE sample SET n = 2 WHERE id = 2",
        "UPDATE sample SET n = 2 WHERE id = 6",
        "SELECT NOW(6) FROM sample WHERE id = 1",
        "SELECT NOW(6) FROM sample WHERE id = 4",
        "COMMIT",
        ALL,
        "SET timestamp = DEFAULT",
        "UPDATE sample SET n = 3 WHERE id = 1",
        "UPDATE sample SET n = 3 WHERE id = 4",
    ])
    .await;
    let recent = "SELECT COUNT(DISTINCT seen) FROM sample WHERE seen > '2025-01-01'";
    assert_eq!(number(&mut bed.spread, recent).await, 2);
    // Only in an unsharded database does the router pass several statements on as one text.
    run(&mut bed.spread, "USE shop").await;
    for (set, is_fixed) in [
        ("DO 0; SET timestamp = 1600000000; DO 0", true),
        ("SET timestamp = 1600000000; SET timestamp = 0.0", false),
    ] {
        run(&mut bed.spread, set).await;
        for id in [1, 4] {
            let now = format!("SELECT UNIX_TIMESTAMP() FROM spread.sample WHERE id = {id}");
            let now = number(&mut bed.spread, &now).await;
            assert_eq!(now == 1_600_000_000, is_fixed, "{set}, row {id}");
        }
    }
    run(&mut bed.spread, "USE spread").await;
    bed.same(&["DROP TABLE sample"]).await;
    // SET timestamp has pinned both sessions to their connections.
    for session in [&mut bed.spread, &mut bed.whole] {
        session.reset().await.unwrap();
    }
}

/// Adds the time zone `Twice`, whose clocks go back an hour at 1,000,000,000 s.
pub async fn add_time_zone(bed: &Testbed) {
    let zone = "INSERT INTO mysql.time_zone VALUES (1, 'N'); INSERT INTO mysql.time_zone_name VALUES ('Twice', 1); \
        INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, 7200, 1, 'S'), (1, 1, 3600, 0, 'W'); \
        INSERT INTO mysql.time_zone_transition VALUES (1, 1, 0), (1, 1000000000, 1)";
    for server in &bed.servers {
        server.admin().await.query_drop(zone).await.unwrap();
    }
}

pub async fn pages_keep_their_order_in_the_hour_that_repeats(bed: &mut Testbed) {
    add_time_zone(bed).await;
    let row = |id: u32| {
        format!(
            "({id}, {}, FROM_UNIXTIME({}.5))",
            id % 5,
            999_995_000 + id * 7 % 400 * 25
        )
    };
    let rows = Vec::from_iter((1..=400).map(row)).join(", ");
    bed.same(&[
        "SET time_zone = '+00:00'",
        "CREATE TABLE sample (id BIGINT PRIMARY KEY, n BIGINT, seen TIMESTAMP(1) NULL, day DATE, KEY (seen))",
        &format!("INSERT INTO sample (id, n, seen) VALUES {rows}"),
        "CREATE TABLE copy (id BIGINT PRIMARY KEY, name CHAR(1))",
        "INSERT INTO copy VALUES (0, 'a'), (1, 'b'), (2, 'c'), (3, 'd'), (4, 'e')",
        "SET time_zone = 'Twice'",
    ])
    .await;
    let mut wrong = Vec::new();
    for select in [
        "SELECT id FROM sample ORDER BY seen LIMIT",
        "SELECT * FROM sample ORDER BY seen DESC, id LIMIT",
        "SELECT seen AS s, UNIX_TIMESTAMP(seen) FROM sample ORDER BY n, s LIMIT",
        "SELECT id, seen, NOW() > 0 FROM sample WHERE id > 0 ORDER BY 2 LIMIT",
        "SELECT *, NOW() > 0 FROM sample WHERE id > 0 ORDER BY seen LIMIT",
        "SELECT s.*, p.name FROM sample s LEFT JOIN copy p ON p.id = s.id ORDER BY s.seen LIMIT",
        "SELECT * FROM sample s JOIN copy p ON p.id = s.n ORDER BY s.seen DESC LIMIT",
        "SELECT id FROM (SELECT id, seen AS s FROM sample) AS d ORDER BY s LIMIT",
        "WITH d AS (SELECT * FROM sample) SELECT * FROM d ORDER BY seen DESC LIMIT",
        "SELECT DISTINCT * FROM sample ORDER BY seen LIMIT",
        "SELECT s.id, COUNT(*) FROM sample s JOIN copy p ON p.id >= s.n GROUP BY s.id ORDER BY s.seen LIMIT",
        "SELECT id, COUNT(*) FROM sample GROUP BY id ORDER BY seen LIMIT",
        "SELECT b.id FROM sample a STRAIGHT_JOIN sample b ON b.id = a.id ORDER BY b.seen LIMIT",
        "SELECT b.id FROM sample a LEFT JOIN sample b ON b.id = a.id ORDER BY b.seen LIMIT",
        "SELECT b.id FROM sample a JOIN sample b ON b.id = a.id ORDER BY b.seen, a.n LIMIT",
    ] {
        // From the first GROUP BY on, one server sorts by local times, in a temporary table.
        if select.contains("GROUP BY") {
            run(&mut bed.whole, "SET time_zone = '+00:00'").await;
        }
        for (page, lock) in [
            ("60, 5", ""),
            ("90, 20", ""),
            ("190, 100", ""),
            ("230, 5", " FOR UPDATE"),
        ] {
            let sql = format!("{select} {page}{lock}");
            let mut seen = Vec::new();
            for session in [&mut bed.spread, &mut bed.whole] {
                let prepared: Vec<Row> = session.exec(&sql, ()).await.unwrap();
                let prepared = Vec::from_iter(prepared.into_iter().map(Row::unwrap));
                seen.push((prepared, run(session, &sql).await));
            }
            wrong.extend((seen[0] != seen[1]).then_some(sql));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    let mut times = Vec::new();
    for offset in (0..400).step_by(20) {
        let sql = format!("SELECT DISTINCT seen FROM sample ORDER BY seen LIMIT {offset}, 20");
        times.extend(run(&mut bed.spread, &sql).await);
    }
    let all = "SELECT DISTINCT seen FROM sample ORDER BY seen + 0";
    assert!(times == run(&mut bed.spread, all).await);
    bed.same(&["SET time_zone = '+00:00'", "DROP TABLE sample, copy"])
        .await;
}
