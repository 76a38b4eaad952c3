//! `vtctl vschema check-references` finds and repairs copies of reference tables that differ.

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};

use super::sharding::create;

const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": {
    "land": {"type": "reference"}, "word": {"type": "reference"},
    "shop": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;
const CHECK: [&str; 3] = ["vschema", "check-references", "copied"];
/// The first copy of `land` has more rows than a page, and is the damaged one. `word` has no key.
const DAMAGE: &[&str] = &[
    "CREATE TABLE land (id INT PRIMARY KEY, code VARCHAR(9) UNIQUE, area FLOAT, flag BLOB, twice INT AS (id * 2))",
    "CREATE TABLE word (text VARCHAR(9))",
    "CREATE TABLE shop (id INT PRIMARY KEY, land INT, FOREIGN KEY (land) REFERENCES land (id) ON DELETE CASCADE)",
    "INSERT INTO land (id, code, area, flag) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 50) \
     SELECT a.i * 50 + b.i, CONCAT('é', a.i, '-', b.i), a.i / 7, x'ff00' FROM n a, n b",
    "INSERT INTO word VALUES ('a'), ('a'), (NULL)",
    "INSERT INTO shop VALUES (1, 60)",
    "SET vitrail_targeted_writes = 1",
    "USE `copied:-40`",
    "UPDATE land SET code = UPPER(code) WHERE id = 60",
    "DELETE FROM land WHERE id IN (51, 1050, 2550)",
    "INSERT INTO land (id, code) VALUES (9000, 'é1-1')",
    "USE `copied:c0-`",
    "DELETE FROM word WHERE text = 'a' LIMIT 1",
    "USE copied",
];

pub async fn are_compared_and_repaired(cluster: &LocalCluster) -> anyhow::Result<()> {
    create(cluster, "copied", &[REPLICA_SET, SECOND_SET], VSCHEMA).await?;
    let mut session = cluster.routers().await?[0].connect(Some("copied")).await?;
    for sql in DAMAGE {
        session.query_drop(*sql).await.context(*sql)?;
    }
    let failure = cluster.vtctl(&CHECK).await.err().context("a difference")?;
    ensure!(failure.to_string().contains("--repair-from"), "{failure}");

    let repair = [&CHECK[..], &["--repair-from", "40-80"]].concat();
    let report: Value = cluster.json(&repair).await?;
    let expected = json!([
        {"table": "land", "model": "40-80", "rows": 2500, "repaired": true, "differences": [
            {"shard": "-40", "missing": 3, "extra": 1, "changed": 1, "examples": ["1050", "2550", "51", "60", "9000"]}]},
        {"table": "word", "model": "40-80", "rows": 3, "repaired": true, "differences": [
            {"shard": "c0-", "missing": 1, "extra": 0, "changed": 0, "examples": []}]}]);
    ensure!(report == expected, "{report}");
    cluster.vtctl(&CHECK).await?;
    let joined = "SELECT code FROM shop JOIN land ON land.id = shop.land WHERE shop.id = 1";
    let codes: Vec<String> = session.query(joined).await?;
    ensure!(codes == ["é1-10"], "{codes:?}");
    Ok(())
}
