//! Stores the same rows in an unsharded and in a sharded keyspace. Each statement gives the same result in both, or the
//! sharded one refuses it with an error that names the unsupported construct. It runs on one replica set and on two.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, Params, Row, Value, prelude::Queryable};
use vt_judge::generate::{self, Wish};
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, SECOND_SET},
    login::Login,
};

use super::KEYSPACE;

const SHARDED: &str = "spread";
/// An unsharded keyspace on the first replica set.
const OFFICE: &str = "office";
const NOT_SUPPORTED: u16 = 1235;
const VSCHEMA: &str = r#"{
    "sharded": true,
    "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"}},
    "tables": {
        "buyer": {"column_vindexes": [{"column": "id", "name": "hash"}]},
        "sale": {"column_vindexes": [{"column": "buyer_id", "name": "hash"}]},
        "tag": {"column_vindexes": [{"column": "name", "name": "xxhash"}]},
        "arrival": {
            "column_vindexes": [{"column": "id", "name": "hash"}],
            "auto_increment": {"column": "id", "sequence": "office.arrival_ids"}}
    }
}"#;
const TABLES: &str = "CREATE TABLE buyer (id BIGINT PRIMARY KEY, name VARCHAR(20), state ENUM('new', 'gone')); \
     CREATE TABLE sale (id INT, buyer_id BIGINT, total DECIMAL(8, 2), made DATE, PRIMARY KEY (id, buyer_id)); \
     CREATE TABLE tag (name VARCHAR(20) PRIMARY KEY, buyer_id BIGINT); \
     CREATE TABLE arrival (id BIGINT PRIMARY KEY AUTO_INCREMENT, place VARCHAR(20))";
/// Statements that are run in order on both the unsharded and the sharded keyspace.
const STATEMENTS: &[&str] = &[
    "INSERT INTO buyer VALUES (1, 'ann', 'new'), (2, 'Bob', 'gone'), (3, 'cid', 'new'), (4, NULL, 'new'), (5, 'eve', NULL), (-6, 'fay', 'gone')",
    "INSERT INTO sale VALUES (1, 1, 10.50, '2026-01-02'), (2, 1, 2, '2026-02-02'), (3, 3, 7, NULL), (4, 5, 1.25, '2026-03-01'), (5, 9, 3, '2026-01-09')",
    "INSERT INTO tag (buyer_id, name) VALUES (1, 'old'), (3, 'gift'), (3, 'vip'), (5, '7')",
    "INSERT INTO buyer SET id = 7, name = 'gus'",
    "INSERT INTO buyer (id, name) VALUES (7, 'gus'), (8, 'hal')",
    "INSERT INTO buyer (id, name) VALUES (7, 'gus') ON DUPLICATE KEY UPDATE name = 'guy'",
    "SELECT * FROM buyer WHERE id = 3",
    "SELECT * FROM buyer WHERE id = '03'",
    "SELECT * FROM buyer WHERE id = 3.0",
    "SELECT * FROM buyer WHERE id = NULL",
    "SELECT COUNT(*), EXISTS (SELECT 1 FROM buyer WHERE id = 77) FROM buyer WHERE id = 77",
    "SELECT name FROM buyer WHERE id IN (1, 3, 5) ORDER BY name DESC",
    "SELECT name FROM buyer WHERE id = 1 OR name = 'eve'",
    "SELECT name, state FROM buyer WHERE state = 'new' ORDER BY id",
    "SELECT name FROM buyer ORDER BY state, id",
    "SELECT COUNT(*), SUM(total), AVG(total), MIN(made), MAX(total) FROM sale",
    "SELECT COUNT(DISTINCT buyer_id) FROM sale",
    "SELECT b.name, SUM(s.total) AS sum FROM buyer b JOIN sale s ON s.buyer_id = b.id GROUP BY b.id, b.name HAVING sum > 1 ORDER BY sum DESC",
    "SELECT b.id, s.id FROM buyer b LEFT JOIN sale s ON s.buyer_id = b.id AND s.total > 5 ORDER BY b.id, s.id",
    "SELECT b.id, s.id FROM buyer b LEFT JOIN sale s ON s.buyer_id = b.id WHERE b.id = 1 ORDER BY s.id",
    "SELECT s.id, b.name FROM buyer b RIGHT JOIN sale s ON s.buyer_id = b.id ORDER BY s.id",
    "SELECT name FROM buyer WHERE id NOT IN (SELECT buyer_id FROM sale) ORDER BY id",
    "SELECT name, (SELECT COUNT(*) FROM sale s WHERE s.buyer_id = b.id) FROM buyer b ORDER BY b.id",
    "SELECT buyer_id, RANK() OVER (ORDER BY total) FROM sale ORDER BY total LIMIT 2",
    "WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 4) SELECT i, name FROM n LEFT JOIN buyer ON id = i ORDER BY i",
    "SELECT id FROM buyer WHERE id < 3 UNION SELECT buyer_id FROM sale ORDER BY id LIMIT 3 OFFSET 1",
    "SELECT * FROM tag WHERE name = 'vip'",
    "SELECT * FROM tag WHERE name = 7",
    "SELECT t.name, b.name FROM tag t JOIN buyer b ON b.id = t.buyer_id ORDER BY t.name, b.name",
    "SELECT * FROM buyer WHERE id IN (1, 2, 3) FOR UPDATE",
    "UPDATE buyer SET name = UPPER(name) WHERE id <> 2",
    "UPDATE sale SET total = total + 1 WHERE buyer_id = 1 ORDER BY id LIMIT 1",
    "UPDATE buyer SET id = 70 WHERE id = 7",
    "DELETE FROM sale WHERE total < 3",
    "DELETE FROM tag",
    "SELECT id, name FROM buyer ORDER BY id",
    "SELECT id, total FROM sale ORDER BY id",
    "SELECT COUNT(*) FROM tag",
];

/// Compares the two keyspaces, with all shards on one replica set.
pub async fn answers_as_one_server(cluster: &LocalCluster) -> anyhow::Result<()> {
    compare(cluster, KEYSPACE, &[REPLICA_SET]).await
}

/// Compares the two keyspaces with shards on two replica sets, and tests transactions that span both.
pub async fn lies_on_two_sets(cluster: &LocalCluster) -> anyhow::Result<()> {
    compare(cluster, OFFICE, &[REPLICA_SET, SECOND_SET]).await?;
    let routers = cluster.routers().await?;
    let router = routers.first().context("a router")?;
    let mut office = router.connect(Some(OFFICE)).await?;
    let sequence = "CREATE TABLE arrival_ids (id INT PRIMARY KEY, next_id BIGINT, cache BIGINT) \
         COMMENT 'vitess_sequence'; INSERT INTO arrival_ids VALUES (0, 1001, 100)";
    office.query_drop(sequence).await?;
    let mut session = router.connect(Some(SHARDED)).await?;
    go_together(&mut session).await?;
    prepared_goes_along(&mut session).await?;
    numbers_are_made(&mut session).await
}

/// Runs the differential test through a real router, against its own reference server. `make long SUITE=judge-router`
/// runs more statements.
pub async fn generated_statements(cluster: &LocalCluster) -> anyhow::Result<()> {
    let router = cluster.routers().await?.remove(0);
    let office = ["keyspace", "create", OFFICE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&office).await?;
    create(
        cluster,
        "judge",
        &[REPLICA_SET, SECOND_SET],
        &generate::vschema(),
    )
    .await?;
    let statements = std::env::var("VT_JUDGE_STATEMENTS").map_or(Ok(200), |it| it.parse())?;
    let wish = Wish {
        seed: std::env::var("VT_JUDGE_SEED").map_or(Ok(7), |it| it.parse())?,
        statements,
        block: 2_000,
        shards: vec![4],
        sets: vec![2],
        router: Some(router.options(None)),
        has_known: false,
        time_max: Duration::MAX,
    };
    let report = generate::generate(&wish).await?;
    println!("{report}");
    ensure!(
        report.wrong == 0 && report.refused() <= statements / 10,
        "{report}"
    );
    Ok(())
}

pub async fn create(
    cluster: &LocalCluster,
    name: &str,
    sets: &[&str],
    vschema: &str,
) -> anyhow::Result<()> {
    let create = ["keyspace", "create", name, "--sharded", "--shards", "4"];
    let sets = sets.iter().flat_map(|set| ["--replica-set", set]);
    let create: Vec<&str> = create.into_iter().chain(sets).collect();
    cluster.vtctl(&create).await?;
    apply(cluster, name, vschema).await
}

pub async fn apply(cluster: &LocalCluster, name: &str, vschema: &str) -> anyhow::Result<()> {
    let file = cluster.dir().join("vschema.json");
    std::fs::write(&file, vschema)?;
    let file = file.to_str().context("a path of ASCII")?;
    let apply = ["vschema", "apply", "--keyspace", name, file];
    cluster.vtctl(&apply).await?;
    cluster.settle().await
}

async fn compare(cluster: &LocalCluster, whole: &str, sets: &[&str]) -> anyhow::Result<()> {
    let office = ["keyspace", "create", OFFICE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&office).await?;
    create(cluster, SHARDED, sets, VSCHEMA).await?;
    for keyspace in [whole, SHARDED] {
        let apply = ["schema", "apply", "--keyspace", keyspace, "--sql", TABLES];
        cluster.vtctl(&apply).await?;
    }
    let routers = cluster.routers().await?;
    let router: &Login = routers.first().context("a router")?;
    let mut one = router.connect(Some(whole)).await?;
    let mut many = router.connect(Some(SHARDED)).await?;
    let mut refused = 0;
    for statement in STATEMENTS {
        let found = answer(&mut many, statement).await?;
        if matches!(found, Err(NOT_SUPPORTED)) {
            refused += 1;
            continue;
        }
        let expected = answer(&mut one, statement).await?;
        ensure!(
            found == expected,
            "{statement}: {found:?} and not {expected:?}"
        );
    }
    ensure!(refused <= 3, "{refused} statements are refused");
    for (statement, values) in prepared() {
        let mut found = Vec::new();
        for session in [&mut many, &mut one] {
            let rows: Vec<Row> = session.exec(statement, values.clone()).await?;
            let rows: Vec<Vec<Value>> = rows.into_iter().map(Row::unwrap).collect();
            found.push((rows, session.affected_rows()));
        }
        ensure!(found[0] == found[1], "{statement}: {found:?}");
    }
    // A statement that fails in one shard is rolled back in all, and the transaction's earlier statements are kept.
    many.query_drop("BEGIN").await?;
    many.query_drop("INSERT INTO buyer (id, name) VALUES (21, 'a')")
        .await?;
    let doubled =
        "INSERT INTO buyer (id, name) VALUES (22, 'a'), (23, 'a'), (24, 'a'), (25, 'a'), (1, 'a')";
    ensure!(answer(&mut many, doubled).await? == Err(1062));
    many.query_drop("COMMIT").await?;
    let left: Vec<i64> = many
        .query("SELECT id FROM buyer WHERE id BETWEEN 21 AND 25")
        .await?;
    ensure!(left == [21], "{left:?}");
    Ok(())
}

/// Prepared statements whose parameter values determine their shards.
fn prepared() -> Vec<(&'static str, Params)> {
    vec![
        (
            "INSERT INTO buyer (id, name) VALUES (?, ?)",
            (50, "it's \\ Bob").into(),
        ),
        (
            "SELECT id, name, state FROM buyer WHERE id = ?",
            (50,).into(),
        ),
        (
            "SELECT id, name FROM buyer WHERE id IN (?, ?) ORDER BY id",
            (1, 50).into(),
        ),
        (
            "SELECT SUM(total), COUNT(*) FROM sale WHERE total > ?",
            (1.5,).into(),
        ),
        (
            "SELECT id FROM buyer WHERE name = ? LIMIT ?",
            ("it's \\ Bob", 3).into(),
        ),
        ("UPDATE buyer SET name = ? WHERE id = ?", ("bob", 50).into()),
        ("DELETE FROM buyer WHERE id = ?", (50,).into()),
    ]
}

/// A statement that is prepared once runs at both replica sets, also within one transaction.
async fn prepared_goes_along(session: &mut Conn) -> anyhow::Result<()> {
    let insert = "INSERT INTO buyer (id, name) VALUES (?, ?)";
    let one = "SELECT name FROM buyer WHERE id = ?";
    let all = "SELECT id FROM buyer WHERE name LIKE ?";
    session.query_drop("BEGIN").await?;
    for id in 200..=205_u32 {
        session.exec_drop(insert, (id, format!("p{id}"))).await?;
    }
    for id in 200..=205_u32 {
        let name: Option<String> = session.exec_first(one, (id,)).await?;
        ensure!(name == Some(format!("p{id}")), "{id}: {name:?}");
    }
    let mut found: Vec<u32> = session.exec(all, ("p20%",)).await?;
    found.sort_unstable();
    session.query_drop("ROLLBACK").await?;
    ensure!(found == [200, 201, 202, 203, 204, 205], "{found:?}");
    let left: Vec<u32> = session.exec(all, ("p20%",)).await?;
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}

/// A transaction's writes on two replica sets appear on both after COMMIT, and otherwise on neither.
async fn go_together(session: &mut Conn) -> anyhow::Result<()> {
    let ids = "SELECT id FROM buyer WHERE id BETWEEN 100 AND 110 ORDER BY id";
    let insert = |id: u32| format!("INSERT INTO buyer (id, name) VALUES ({id}, 'x')");
    session.query_drop("BEGIN").await?;
    for id in 100..=103 {
        session.query_drop(insert(id)).await?;
    }
    let inside: Vec<u32> = session.query(ids).await?;
    session.query_drop("ROLLBACK").await?;
    let after: Vec<u32> = session.query(ids).await?;
    ensure!(
        (inside.len(), after.len()) == (4, 0),
        "{inside:?} {after:?}"
    );
    session.query_drop("BEGIN").await?;
    for id in 100..=103 {
        session.query_drop(insert(id)).await?;
    }
    session.query_drop("SAVEPOINT here").await?;
    for id in 104..=107 {
        session.query_drop(insert(id)).await?;
    }
    session.query_drop("ROLLBACK TO here").await?;
    session.query_drop("COMMIT").await?;
    let after: Vec<u32> = session.query(ids).await?;
    ensure!(after == [100, 101, 102, 103], "{after:?}");
    Ok(())
}

async fn numbers_are_made(session: &mut Conn) -> anyhow::Result<()> {
    session
        .query_drop("INSERT INTO arrival (place) VALUES ('a'), ('b'), ('c')")
        .await?;
    let made = session.last_insert_id();
    let asked: Option<u64> = session.query_first("SELECT LAST_INSERT_ID()").await?;
    ensure!(
        (made, asked) == (Some(1001), Some(1001)),
        "{made:?} {asked:?}"
    );
    session
        .exec_drop("INSERT INTO arrival (place) VALUES (?)", ("d",))
        .await?;
    let all: Vec<(u64, String)> = session
        .query("SELECT id, place FROM arrival ORDER BY id")
        .await?;
    let places: String = all.iter().map(|(_, place)| place.as_str()).collect();
    ensure!(places == "abcd" && all[3].0 == 1004, "{all:?}");
    Ok(())
}

/// Returns the rows (sorted unless the query has ORDER BY) and the affected row count, or else the error code.
async fn answer(
    session: &mut Conn,
    sql: &str,
) -> anyhow::Result<Result<(Vec<Vec<Value>>, u64), u16>> {
    let rows: Result<Vec<Row>, _> = session.query(sql).await;
    match rows {
        Ok(rows) => {
            let mut rows: Vec<Vec<Value>> = rows.into_iter().map(Row::unwrap).collect();
            if !sql.contains("ORDER BY") {
                rows.sort_by_key(|row| format!("{row:?}"));
            }
            Ok(Ok((rows, session.affected_rows())))
        }
        Err(mysql_async::Error::Server(error)) => Ok(Err(error.code)),
        Err(error) => Err(error.into()),
    }
}
