//! Tests that unique keys and foreign keys hold over the shards of two replica sets. The suite `movement` has more.

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};

use super::sharding::create;

const KEYSPACE: &str = "keys_over_shards";
const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": {
    "member": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "photo": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;

/// Each statement with its result: the first column of its rows, or an error code. Ids 1 and 4 are on different sets.
#[rustfmt::skip]
const STEPS: &[(&str, &str)] = &[
    ("CREATE TABLE member (id INT PRIMARY KEY, nick VARCHAR(9) UNIQUE)", ""),
    ("CREATE TABLE album (id INT PRIMARY KEY, member_id INT NOT NULL, FOREIGN KEY (member_id) REFERENCES member (id) ON DELETE CASCADE)", ""),
    ("CREATE TABLE photo (id INT PRIMARY KEY, album_id INT, FOREIGN KEY (album_id) REFERENCES album (id) ON DELETE CASCADE)", ""),
    ("CREATE TABLE prize (id INT PRIMARY KEY, photo_id INT)", ""),
    ("INSERT INTO member VALUES (1, 'owl'), (4, 'elk')", ""),
    ("INSERT INTO member VALUES (6, 'OWL')", "1062"),
    ("UPDATE member SET nick = 'elk' WHERE id = 1", "1062"),
    ("INSERT INTO album VALUES (1, 4), (2, 1)", ""),
    ("INSERT INTO album VALUES (1, 1)", "1062"),
    ("INSERT INTO photo VALUES (1, 1), (4, 2), (6, 1)", ""),
    ("INSERT INTO photo VALUES (7, 3)", "1452"),
    ("INSERT IGNORE INTO photo VALUES (7, 3), (8, NULL)", ""),
    ("INSERT INTO prize VALUES (1, 4), (2, 7)", ""),
    ("ALTER TABLE prize ADD FOREIGN KEY (photo_id) REFERENCES photo (id)", "1452"),
    ("DELETE FROM prize WHERE id = 2", ""),
    ("ALTER TABLE prize ADD FOREIGN KEY (photo_id) REFERENCES photo (id)", ""),
    ("DELETE FROM member WHERE id = 1", "1451"),
    ("DELETE FROM member WHERE id = 4", ""),
    ("SELECT CONCAT(id) FROM photo ORDER BY id", "4 8"),
    ("CREATE PROCEDURE forget() DELETE FROM prize", "1235"),
    ("CREATE PROCEDURE prizes() SELECT CONCAT(photo_id) FROM prize", ""),
    ("CALL prizes()", "4"),
];

pub async fn keys_hold(cluster: &LocalCluster) -> anyhow::Result<()> {
    create(cluster, KEYSPACE, &[REPLICA_SET, SECOND_SET], VSCHEMA).await?;
    let routers = cluster.routers().await?;
    let mut session = routers
        .first()
        .context("a router")?
        .connect(Some(KEYSPACE))
        .await?;
    for (sql, expected) in STEPS {
        let found = match session.query::<String, _>(*sql).await {
            Ok(rows) => rows.join(" "),
            Err(mysql_async::Error::Server(error)) => error.code.to_string(),
            Err(error) => return Err(error).context(*sql),
        };
        ensure!(
            found == *expected,
            "{sql}: expected `{expected}`, found `{found}`"
        );
    }
    Ok(())
}
