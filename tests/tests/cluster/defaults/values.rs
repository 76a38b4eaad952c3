//! Types, attributes and settings with which a union of shards, or a replica, could show other values.

use anyhow::{Result, ensure};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, InfileData, Value};

use super::{answer, expect};

const SAME: &[&str] = &[
    "CREATE TABLE town (id INT PRIMARY KEY, zip INT(5) ZEROFILL DEFAULT 7, founded DATE, seen TIMESTAMP NULL, KEY (seen))",
    "SET sql_mode = '', time_zone = '+00:00'",
    "INSERT INTO town VALUES (1, 1067, '1987-00-00', '2026-10-25 00:30:00'), (4, 7, '1990-05-00', '2026-10-25 01:30:00')",
    "SET sql_mode = DEFAULT",
    "SELECT founded, YEAR(founded), CONCAT(founded) FROM town ORDER BY id",
    "SELECT zip, CONCAT('D-', zip), DEFAULT(zip) + 0 FROM town WHERE zip LIKE '0%' ORDER BY id",
    "SELECT IFNULL(zip, 'none'), IF(zip, zip, '-'), CAST(zip AS JSON), CAST(zip AS CHAR) FROM town ORDER BY id",
    "SELECT id, founded FROM town WHERE founded BETWEEN '1980-02-01' AND '1999-02-31'",
    "SELECT founded, @@sql_mode FROM town WHERE FALSE OR id > 9",
    "SELECT id FROM town WHERE zip <> DEFAULT(zip)",
    "INSERT INTO town (id, zip) SELECT id, pages FROM book ON DUPLICATE KEY UPDATE zip = book.pages + 1",
    "SELECT id, zip FROM town ORDER BY id",
    "SET time_zone = 'Europe/Berlin'",
    "SELECT COUNT(*) FROM town a JOIN town b ON a.id = b.id",
    "SET time_zone = '+00:00'",
    "SELECT COUNT(*) FROM town a JOIN town b ON a.seen = b.seen",
    "CREATE TABLE account (email VARCHAR(40) PRIMARY KEY)",
    "INSERT INTO account VALUES ('ann@a'), ('bo@b'), ('cy@c'), (4.50)",
    "INSERT IGNORE INTO account VALUES ('Ann@a'), ('BO@B'), ('Cy@C')",
    "SELECT * FROM account WHERE email IN ('ANN@a', 'Bo@b', 'cY@c', '4.50') ORDER BY 1",
    "CREATE TABLE sale (id INT PRIMARY KEY, buyer INT, is_open INT NOT NULL DEFAULT 1)",
    "INSERT INTO sale VALUES (1, NULL, 1), (2, 4, 0)",
    "INSERT INTO sale (id) VALUES (3)",
    "UPDATE sale SET buyer = 1 WHERE id = 3",
    "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
    "CREATE VIEW labelled AS SELECT id, IF(is_open, 'ok', 'OK') AS label FROM sale",
    "CREATE VIEW open_sales AS SELECT id FROM labelled WHERE label = 'ok'",
    "SET NAMES utf8mb4",
    "SELECT id FROM open_sales ORDER BY id",
    "LOAD DATA LOCAL INFILE 'short' INTO TABLE sale",
    "SELECT * FROM sale WHERE buyer IS NULL OR id > 1 ORDER BY id",
    "ALTER DATABASE CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_as_cs",
    "CREATE TABLE tag (id INT PRIMARY KEY, name VARCHAR(9) UNIQUE)",
    "INSERT INTO tag VALUES (1, 'fix'), (4, 'Fix')",
    "SELECT id FROM tag WHERE name = 'Fix'",
    "UPDATE town SET founded = NULL",
    "INSERT INTO tag (id) SELECT id FROM author ON DUPLICATE KEY UPDATE tag.name = author.name",
    "SELECT * FROM tag ORDER BY id",
];

pub async fn are_those_of_one_server(whole: &mut Conn, split: &mut Conn) -> Result<()> {
    for sql in SAME {
        let mut both = Vec::new();
        for conn in [&mut *whole, &mut *split] {
            conn.set_infile_handler(async {
                let file = futures_util::stream::iter([Ok("10\t3\n".into())]);
                Ok(Box::pin(file) as InfileData)
            });
            both.push(answer(conn, sql).await?.map(|it| it.0));
        }
        ensure!(both[0].is_ok() && both[0] == both[1], "{sql}: {both:?}");
    }
    let zoned = "SELECT CONCAT(CONVERT_TZ('2026-07-01 12:00', 'UTC', 'Europe/Berlin'))";
    let local: Option<Value> = whole.query_first(zoned).await?;
    ensure!(local == Some("2026-07-01 14:00:00".into()), "{local:?}");
    refusals(whole, split).await
}

async fn refusals(whole: &mut Conn, split: &mut Conn) -> Result<()> {
    for conn in [whole, &mut *split] {
        for (sql, error) in [
            (
                "ALTER TABLE town ADD day DATE AS (DATE(seen)) STORED",
                Some(1235),
            ),
            (
                "CREATE TABLE t (at TIMESTAMP, KEY ((HOUR(at))))",
                Some(1235),
            ),
            (
                "ALTER TABLE town ADD is_seen INT AS (seen IS NULL) STORED, ADD third DOUBLE AS (id / 3) STORED",
                None,
            ),
            ("SET div_precision_increment = 9", None),
            ("INSERT INTO town (id) VALUES (50)", Some(1235)),
            ("UPDATE town SET zip = ? -- 5", Some(1235)),
            ("INSERT INTO tag VALUES (50, 'other')", None),
            (
                "SET div_precision_increment = DEFAULT, time_zone = 'Europe/Berlin'",
                None,
            ),
            ("INSERT INTO town (id) VALUES (50)", None),
            ("ALTER TABLE town MODIFY zip BIGINT", Some(1235)),
            (
                "CREATE TRIGGER held AFTER INSERT ON tag FOR EACH ROW DO GET_LOCK('a', 0)",
                Some(1235),
            ),
            ("CREATE PROCEDURE ends() XA ROLLBACK 'other'", Some(1235)),
        ] {
            expect(conn, sql, error).await?;
        }
    }
    let upsert =
        "INSERT INTO town (id) SELECT id FROM tag ON DUPLICATE KEY UPDATE zip = (tag.name = 'FIX')";
    expect(split, upsert, Some(1235)).await?;
    let join = "SELECT COUNT(*) FROM town a JOIN town b ON a.seen = b.seen";
    expect(split, join, Some(1235)).await?;
    expect(split, "SELECT COUNT(*) FROM town GROUP BY seen", Some(1235)).await?;
    let schemas =
        "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name IN ('whole', 'split')";
    let mut conn = Conn::new(split.opts().clone()).await?;
    ensure!(conn.query_first(schemas).await? == Some(2));
    Ok(())
}
