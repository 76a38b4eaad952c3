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
    "SELECT founded, LENGTH(id) FROM town WHERE id IN (SELECT id FROM town) ORDER BY id",
    "SELECT MIN(founded), MAX(founded) FROM town",
    "SELECT CONCAT(CASE id WHEN 1 THEN 0.5 ELSE zip END) FROM town ORDER BY id",
    "SELECT CASE id WHEN 1 THEN zip ELSE 'x' END, ELT(1, zip), LOCATE('0', zip), GREATEST(zip, '0') FROM town ORDER BY id",
    "SET @one = 1, @own = DATABASE()",
    "SELECT zip, @one FROM town ORDER BY id",
    "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = @own AND table_name = 'town'",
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
    "CREATE TABLE sample (id INT PRIMARY KEY, size DOUBLE, note VARCHAR(40))",
    "INSERT INTO sample VALUES ('3.5', -1.2345678901234567e-100, 'a')",
    "INSERT IGNORE INTO sample VALUES (NULL, 1, 'b'), (99999999999, 2, 'c'), ('12abc', 3, 'd')",
    "INSERT INTO letter (id, body) SELECT id + 20, CONCAT(size) FROM sample ORDER BY id LIMIT 2",
    "SELECT body FROM letter WHERE id >= 20 ORDER BY id",
    "CREATE VIEW noted AS SELECT id AS number, note AS words FROM sample WHERE id < 30",
    "INSERT INTO noted VALUES (4, 'e'), (5, 'f') ON DUPLICATE KEY UPDATE words = CONCAT(words, VALUES(words))",
    "REPLACE INTO noted VALUES (5, 'x')",
    "SELECT * FROM noted ORDER BY number",
    "UPDATE noted JOIN author ON id = number SET words = CONCAT(words, name)",
    "DELETE noted FROM noted JOIN book ON book.id = number - 8",
    "SELECT * FROM sample WHERE id IN (0, 4, 5, 12, 2147483647) ORDER BY id",
    "SET NAMES utf8mb4 COLLATE utf8mb4_bin",
    "CREATE VIEW labelled AS SELECT id, IF(is_open, 'ok', 'OK') AS label FROM sale",
    "CREATE VIEW open_sales AS SELECT id FROM labelled WHERE label = 'ok'",
    "CREATE VIEW shut AS SELECT id, buyer FROM sale WHERE IF(is_open, 'ok', 'OK') IN ('OK', 'no') OR CONCAT('a', id) LIKE 'A%'",
    "SET NAMES utf8mb4",
    "SELECT id FROM open_sales ORDER BY id",
    "SELECT id FROM shut ORDER BY id",
    "UPDATE shut SET buyer = 11",
    "UPDATE letter SET body = 'Ok' WHERE id >= 20",
    "SELECT COUNT(*) FROM letter JOIN labelled ON body = label",
    "SELECT COUNT(*) FROM (SELECT label AS word FROM labelled) AS d WHERE word IN (SELECT body FROM letter)",
    "SELECT COUNT(*) FROM (SELECT label FROM labelled UNION SELECT body FROM letter) AS d",
    "UPDATE labelled SET id = id + 4 WHERE label = 'OK'",
    "SELECT id FROM sale ORDER BY id",
    "UPDATE sale SET buyer = id ORDER BY id DESC LIMIT 1",
    "SELECT s.id FROM shut s JOIN town t ON t.id = s.id + 2 ORDER BY 1 FOR UPDATE OF s, t",
    "SELECT id, COUNT(*) FROM sale GROUP BY id WITH ROLLUP UNION ALL SELECT 0, 0 ORDER BY 1",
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

/// Statements with the error that they get without and with shards.
const REFUSED: &[(&str, Option<u16>)] = &[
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
    (
        "CREATE TABLE box (id INT PRIMARY KEY, at DATETIME, day DATE AS (DATE(at)) STORED)",
        None,
    ),
    ("SET time_zone = '+00:00'", None),
    ("ALTER TABLE box MODIFY at TIMESTAMP", Some(1235)),
    ("ALTER TABLE town ADD hour INT AS (HOUR(seen))", None),
    ("ALTER TABLE town ADD KEY (hour)", Some(1235)),
    ("CREATE INDEX by_zip ON town (zip, seen)", None),
    ("CREATE TABLE lid (box INT PRIMARY KEY)", None),
    (
        "CREATE PROCEDURE tidy() BEGIN DELETE b, l FROM box b JOIN lid l ON l.box = b.id; END",
        None,
    ),
    (
        "ALTER TABLE lid ADD FOREIGN KEY (box) REFERENCES box (id) ON DELETE CASCADE",
        Some(1235),
    ),
    ("DROP PROCEDURE tidy", None),
    (
        "ALTER TABLE lid ADD FOREIGN KEY (box) REFERENCES box (id) ON DELETE CASCADE",
        None,
    ),
    (
        "CREATE PROCEDURE tidy() DELETE b, l FROM box b JOIN lid l ON l.box = b.id",
        Some(1235),
    ),
    ("SET time_zone = 'Europe/Berlin'", None),
    ("SET timestamp = 1 - 1", Some(1231)),
    ("CREATE PROCEDURE ends() XA ROLLBACK 'other'", Some(1235)),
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
    let takes = "CREATE FUNCTION takes() RETURNS INT NO SQL RETURN GET_LOCK('a', 0)";
    expect(whole, takes, None).await?;
    let keeps = "CREATE TRIGGER held AFTER INSERT ON tag FOR EACH ROW DO takes()";
    expect(whole, keeps, Some(1235)).await?;
    let harmless = "CREATE TRIGGER noted AFTER DELETE ON tag FOR EACH ROW SET @budget_lock = 1";
    expect(whole, harmless, None).await?;
    expect(whole, "CREATE PROCEDURE give_up() ROLLBACK", None).await?;
    for (sql, error) in [
        (
            "BEGIN; UPDATE tag SET id = id; UPDATE split.book SET pages = 0",
            None,
        ),
        ("CALL give_up()", Some(1235)),
        ("PREPARE s FROM 'CALL give_up()'; EXECUTE s", Some(1235)),
        ("ROLLBACK; CALL give_up()", None),
    ] {
        expect(whole, sql, error).await?;
    }
    for conn in [whole, &mut *split] {
        for &(sql, error) in REFUSED {
            expect(conn, sql, error).await?;
        }
    }
    expect(split, "SELECT 1 FROM noted USE INDEX (PRIMARY)", Some(1176)).await?;
    let upsert =
        "INSERT INTO town (id) SELECT id FROM tag ON DUPLICATE KEY UPDATE zip = (tag.name = 'FIX')";
    expect(split, upsert, Some(1235)).await?;
    let join = "SELECT COUNT(*) FROM town a JOIN town b ON a.seen = b.seen";
    expect(split, join, Some(1235)).await?;
    expect(split, "SELECT COUNT(*) FROM town GROUP BY seen", Some(1235)).await?;
    let ranked = "SELECT RANK() OVER (ORDER BY seen) FROM town";
    expect(split, ranked, Some(1235)).await?;
    expect(split, "SET sql_mode = ''", None).await?;
    expect(split, "UPDATE town SET founded = '1987-00-00'", None).await?;
    expect(split, "SET sql_mode = DEFAULT", None).await?;
    expect(split, "SELECT founded, id - 1 FROM town", Some(1411)).await?;
    expect(
        split,
        "SELECT id, founded FROM town GROUP BY id",
        Some(1411),
    )
    .await?;
    let nested = "WITH old AS (SELECT * FROM town) SELECT founded FROM old";
    expect(split, nested, Some(1411)).await?;
    let elsewhere = "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = CONCAT('wh', 'ole') AND table_name = 'box'";
    ensure!(
        Conn::new(split.opts().clone())
            .await?
            .query_first(elsewhere)
            .await?
            == Some(1)
    );
    let schemas =
        "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name IN ('whole', 'split')";
    let mut conn = Conn::new(split.opts().clone()).await?;
    ensure!(conn.query_first(schemas).await? == Some(2));
    Ok(())
}
