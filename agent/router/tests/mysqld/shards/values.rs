//! Values of every type arrive unchanged, on every path through the router and with any session settings. `VT_SEED`
//! selects other random values.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Params, Row, Value};
use vt_judge::samples::{SESSION, Samples};

use super::times::add_time_zone;
use super::{Testbed, number, run};

const SETTINGS: [&str; 10] = [
    "SET NAMES utf8mb4",
    "SET NAMES utf8mb3",
    "SET NAMES latin1",
    "SET NAMES gbk, sql_mode = 'NO_BACKSLASH_ESCAPES,ANSI'",
    "SET character_set_results = NULL, time_zone = '+05:30'",
    "SET character_set_results = binary",
    "SET character_set_results = ascii, character_set_connection = utf16",
    "SET sql_select_limit = 2, sql_safe_updates = 0, max_join_size = 1000000",
    "SET sql_select_limit = 0, group_concat_max_len = 4, div_precision_increment = 0",
    "SET sql_mode = 'TRADITIONAL,PAD_CHAR_TO_FULL_LENGTH,HIGH_NOT_PRECEDENCE', sql_auto_is_null = 1",
];

async fn sessions(bed: &Testbed, setting: &str) -> [Conn; 2] {
    let mut both = [
        Conn::new(bed.router.options("spread")).await.unwrap(),
        bed.router.connect().await,
    ];
    for session in &mut both {
        run(session, setting).await;
    }
    both
}

/// Asserts that the rows are equal, and reports the first value that differs.
fn assert_same(what: &str, found: &[Vec<Value>], expected: &[Vec<Value>]) {
    assert_eq!(found.len(), expected.len(), "rows of {what}");
    for (found, expected) in found.iter().zip(expected) {
        for (at, (one, other)) in found.iter().zip(expected).enumerate() {
            let is_same = one == other;
            let [one, other] = [one, other].map(|it| it.as_sql(true).escape_debug().to_string());
            assert!(
                is_same,
                "{what}: row {:?}, value {at}: {one:.600} and not {other:.600}",
                expected[0]
            );
        }
    }
}

/// Compares a table in the sharded and unsharded keyspace. No ORDER BY, so no rows are copied between servers.
async fn assert_stored(bed: &mut Testbed, list: &str, table: &str, what: &str) {
    let mut both = Vec::new();
    for session in [&mut bed.spread, &mut bed.whole] {
        let mut rows = run(session, &format!("SELECT id, {list} FROM {table}")).await;
        rows.sort_by_key(|row| row[0].as_sql(true));
        both.push(rows);
    }
    assert!(!both[1].is_empty(), "{what}");
    assert_same(what, &both[0], &both[1]);
}

/// Compares the sample values row by row, because a subquery in the select list would copy rows between servers.
async fn assert_samples(bed: &mut Testbed, samples: &Samples, table: &str, what: &str) {
    assert_stored(bed, "1", table, what).await;
    let ids: Vec<u64> = bed
        .whole
        .query(format!("SELECT id FROM {table}"))
        .await
        .unwrap();
    for id in ids {
        let sql = format!(
            "SELECT id, {} FROM {table} WHERE id = {id}",
            samples.fingerprint()
        );
        let (found, expected) = (
            run(&mut bed.spread, &sql).await,
            run(&mut bed.whole, &sql).await,
        );
        assert_same(what, &found, &expected);
    }
}

async fn each(bed: &mut Testbed, all: &[&str]) {
    for session in [&mut bed.spread, &mut bed.whole] {
        for sql in all {
            run(session, sql).await;
        }
    }
}

/// The select list, with `+ 0` on ZEROFILL columns: a UNION of shards drops their zeros, even on one server.
fn shown(samples: &Samples) -> String {
    let definition = samples.definition();
    let list = samples.names().into_iter().map(|it| {
        if definition.contains(&format!("{it} INT(6) ZEROFILL")) {
            format!("{it} + 0")
        } else {
            it
        }
    });
    list.collect::<Vec<_>>().join(", ")
}

pub async fn arrive_unchanged(bed: &mut Testbed) {
    let mut admin = bed.servers[0].admin().await;
    let version: Option<String> = admin.query_first("SELECT @@version").await.unwrap();
    let version = version.unwrap();
    let samples = Samples::of(&version);
    let seed = std::env::var("VT_SEED").map_or(1, |it| it.parse().unwrap());
    let create = ["sample", "copy"].map(|it| format!("CREATE TABLE {it} {}", samples.definition()));
    each(bed, &[SESSION, &create[0], &create[1]]).await;
    let names = samples.names();
    let assigned: Vec<_> = names
        .iter()
        .map(|it| format!("copy.{it} = sample.{it}"))
        .collect();
    let ways = [
        // Each server reads its rows, and the router inserts them.
        ("copy", "INSERT INTO copy SELECT * FROM sample".to_owned()),
        ("copy", "DELETE FROM copy".to_owned()),
        // With ORDER BY and LIMIT, the rows are copied to another server before they are inserted.
        (
            "copy",
            format!(
                "INSERT INTO copy SELECT id + 1, {} FROM sample ORDER BY id LIMIT 1000",
                names.join(", ")
            ),
        ),
        (
            "copy",
            format!(
                "UPDATE copy JOIN sample ON sample.id = copy.id SET {}",
                assigned.join(", ")
            ),
        ),
        ("sample", "UPDATE sample SET id = id + 1000".to_owned()),
    ];
    for (round, setting) in SETTINGS.into_iter().enumerate() {
        let rows = samples.rows(seed + round as u64, 8).join(", ");
        let fill = format!("INSERT INTO sample VALUES {rows}");
        each(bed, &["DELETE FROM sample", "DELETE FROM copy", &fill]).await;
        let [mut spread, mut whole] = sessions(bed, setting).await;
        let sql = &format!(
            "SELECT id, {} FROM sample ORDER BY id LIMIT 1000",
            shown(&samples)
        );
        let what = format!("{setting}; a query");
        assert_same(
            &what,
            &run(&mut spread, sql).await,
            &run(&mut whole, sql).await,
        );
        if version.starts_with("8.0.") && setting.contains("connection = utf16") {
            // The router merges the query's rows itself, but the rows of this INSERT go through another server.
            let said = spread.query_drop(&ways[2].1).await.unwrap_err().to_string();
            assert!(
                said.contains("1235") && said.contains("dates of column c16"),
                "{said}"
            );
            continue;
        }
        for (table, sql) in &ways {
            let what = format!("seed {seed}; {setting}; {sql:.60}");
            for session in [&mut whole, &mut spread] {
                session.query_drop(sql).await.expect(&what);
            }
            assert_eq!(spread.affected_rows(), whole.affected_rows(), "{what}");
            if !sql.starts_with("DELETE") {
                assert_samples(bed, &samples, table, &what).await;
            }
        }
    }
    each(bed, &["DROP TABLE sample", "DROP TABLE copy"]).await;
}

pub async fn become_what_their_column_makes_of_them(bed: &mut Testbed) {
    each(bed, &[
        "CREATE TABLE sample (id BIGINT PRIMARY KEY, f FLOAT, z INT(5) ZEROFILL, e ENUM('7', '5'), b BLOB, l VARCHAR(9) CHARSET latin1, j JSON, x BIT(8))",
        "CREATE TABLE copy (id BIGINT PRIMARY KEY, f VARCHAR(30), z TEXT, e INT, b INT, l BLOB, j TEXT, x BLOB)",
        "INSERT INTO sample VALUES (1, 0.1, 12, '5', '12', 'é', JSON_ARRAY(1.50), 65), (4, 0.3, 0, '7', '0', '', '1', 66)",
        // A ZEROFILL column keeps its zeros only if a single shard is read.
        "INSERT INTO copy SELECT * FROM sample WHERE id = 1",
        "INSERT INTO copy SELECT id + 60, f, z, e, b, l, j, x FROM sample WHERE id = 4",
        "INSERT INTO copy (id, f, e, b, l, j, x) SELECT id + 70, f, e, b, l, j, x FROM sample",
        "INSERT INTO copy (id, f) SELECT SQL_BUFFER_RESULT id + 20, CONCAT('x', -1.2345678901234568e-15 * id) FROM sample",
        "INSERT INTO copy (id) SELECT id + 30 FROM sample UNION ALL SELECT 39 ORDER BY 1 LIMIT 2",
        "INSERT INTO copy (id, f, z) SELECT id + 40, z, f FROM sample",
        "INSERT INTO copy (id, f, z) SELECT id + 50, x, x FROM sample",
        "SET @n = 10",
        "INSERT INTO copy (id, e) VALUES (@n := @n + 1, 1)",
    ]).await;
    assert_stored(
        bed,
        "f, z, e, b, HEX(l), j, x",
        "copy",
        "columns of other types",
    )
    .await;
    each(bed, &["DROP TABLE sample", "DROP TABLE copy"]).await;
}

pub async fn are_refused_by_name_where_they_would_change(bed: &mut Testbed) {
    add_time_zone(bed).await;
    each(bed, &[SESSION, "CREATE TABLE sample (id BIGINT PRIMARY KEY, day DATE, seen TIMESTAMP NULL, doc JSON, b BLOB)"]).await;
    for (column, value, setting) in [
        ("day", "'2020-00-01'", "SET sql_mode = 'NO_ZERO_IN_DATE'"),
        (
            "seen",
            "FROM_UNIXTIME(1000000001)",
            "SET time_zone = 'Twice'",
        ),
        ("doc", "JSON_ARRAY(b)", "DO 0"),
    ] {
        let fill = format!("UPDATE sample SET {column} = {value}");
        each(
            bed,
            &[
                "DELETE FROM sample",
                "INSERT INTO sample (id, b) VALUES (1, 'a'), (4, 'a')",
                &fill,
            ],
        )
        .await;
        let [mut spread, mut whole] = sessions(bed, setting).await;
        // Sorting by `id + 0` makes the router copy the JSON to another server. With plain `id` it merges rows itself.
        let query = match column {
            "doc" => "SELECT * FROM sample ORDER BY id + 0 LIMIT 5",
            _ => "SELECT * FROM sample ORDER BY id LIMIT 5",
        };
        // A query shows the stored date, and the local time of the TIMESTAMP, so it need not fail.
        if column == "day" {
            let expected: Vec<mysql_async::Row> = whole.query(query).await.unwrap();
            let found: Vec<mysql_async::Row> = spread.query(query).await.unwrap();
            let values =
                |rows: Vec<_>| Vec::from_iter(rows.into_iter().map(mysql_async::Row::unwrap));
            assert_eq!(values(found), values(expected));
        }
        let query = (column == "doc").then_some(query);
        for sql in [
            "UPDATE sample SET id = 6 WHERE id = 1",
            "UPDATE sample SET id = id + 7 ORDER BY id LIMIT 2",
        ]
        .into_iter()
        .chain(query)
        {
            let said = spread.query_drop(sql).await.expect_err(sql).to_string();
            assert!(
                said.contains("1235") && said.contains(&format!("Column {column} ")),
                "{said}"
            );
        }
        assert_stored(bed, "day, seen, doc", "sample", &fill).await;
        if column == "doc" {
            bed.same(&["SELECT id, doc FROM sample ORDER BY id LIMIT 5"])
                .await;
        }
    }
    each(
        bed,
        &[
            "UPDATE sample SET doc = NULL, seen = 0, day = IF(id = 1, '2020-00-01', '0000-00-00')",
            "UPDATE sample SET id = 7 - id ORDER BY id DESC",
        ],
    )
    .await;
    assert_stored(bed, "day, seen", "sample", "dates with zeros").await;
    bed.same(&["SELECT * FROM sample ORDER BY id LIMIT 5"])
        .await;
    each(bed, &["DROP TABLE sample"]).await;
}

pub async fn zero_dates_are_found_as_null(bed: &mut Testbed) {
    each(
        bed,
        &[
            SESSION,
            "CREATE TABLE sample (id BIGINT PRIMARY KEY, day DATE NOT NULL, seen DATETIME)",
            "INSERT INTO sample VALUES (1, 0, 0), (2, '2020-01-02', NULL), (4, 0, 0)",
        ],
    )
    .await;
    bed.same(&[
        "SELECT id FROM sample WHERE day IS NULL ORDER BY id",
        "SELECT id FROM sample WHERE (id = 7 OR day IS NULL) AND seen IS NOT NULL ORDER BY id",
        "SELECT id FROM sample WHERE seen IS NULL ORDER BY id",
    ])
    .await;
    let through_view = [
        "CREATE VIEW shown AS SELECT * FROM sample",
        "DELETE FROM shown WHERE day IS NULL",
        "DROP VIEW shown",
    ];
    each(bed, &through_view).await;
    bed.same(&["SELECT id FROM sample ORDER BY id"]).await;
    each(bed, &["DROP TABLE sample"]).await;
}

pub async fn are_bound_as_at_one_server(bed: &mut Testbed) {
    each(
        bed,
        &["CREATE TABLE sample (id BIGINT PRIMARY KEY, b LONGBLOB)"],
    )
    .await;
    let long: Vec<u8> = (0..40_000_000_u32).map(|it| it as u8).collect();
    let mut raw = crate::raw::RawClient::login(
        bed.router.handle.local_address().port(),
        crate::raw::NEW,
        "caching_sha2_password",
    );
    raw.query("USE spread");
    for (id, value) in [(b"21", &b"\0'"[..]), (b"22", &long)] {
        let stored = raw.execute_with_blobs("INSERT INTO sample VALUES (?, ?)", &[id, value]);
        assert_eq!((stored.error, stored.affected_rows), (None, 1));
        let found =
            raw.execute_with_blobs("SELECT 1 FROM sample WHERE id = ? AND b = ?", &[id, value]);
        assert_eq!((found.error, found.rows), (None, 1));
    }
    let sql = "SELECT CRC32(b) FROM sample WHERE id = 22";
    assert_eq!(
        number(&mut bed.spread, sql).await,
        i64::from(crc32fast::hash(&long))
    );
    // Escaping doubles each quote, so these 40 MB exceed the packet size limit once they are written as SQL.
    let quotes = raw.execute_with_blobs(
        "INSERT INTO sample VALUES (23, ?)",
        &[&vec![b'\''; 40_000_000]],
    );
    assert_eq!(quotes.error, Some(1153));
    each(bed, &["DROP TABLE sample"]).await;
}

pub async fn ignore_the_select_limit_of_any_session(bed: &mut Testbed) {
    // The table's metadata is not cached yet, and the first session to use it has an `sql_select_limit`.
    each(
        bed,
        &["CREATE TABLE copy (id BIGINT PRIMARY KEY, name VARCHAR(100), amount INT)"],
    )
    .await;
    let [mut spread, mut whole] = sessions(bed, "SET sql_select_limit = 1").await;
    for session in [&mut spread, &mut whole] {
        run(session, "INSERT INTO copy SELECT * FROM product").await;
        assert_eq!(session.affected_rows(), 5);
        assert_eq!(run(session, "SELECT id FROM copy").await.len(), 1);
        let rows: Vec<Row> = session
            .exec("SELECT id FROM copy", Params::Empty)
            .await
            .unwrap();
        assert_eq!(rows.len(), 1);
    }
    each(bed, &["UPDATE copy SET id = id + 100"]).await;
    assert_stored(bed, "name, amount", "copy", "sql_select_limit").await;
    each(bed, &["DROP TABLE copy"]).await;
}
