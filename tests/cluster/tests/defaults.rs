//! With default settings, an ordinary user gets MySQL's answer or a refusal, and never a wrong result, a loss or a leak.

mod changes;
mod values;

use anyhow::{Context as _, Result, ensure};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Row, Value};
use vt_kit::eventually_ok;
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET};
use vt_tests::cluster::login::Login;

use super::sharding::create;

const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"},
    "by_code": {"type": "consistent_lookup_unique", "owner": "coupon", "params": {"table": "split.by_code", "from": "code", "to": "keyspace_id"}}},
    "tables": {
    "coupon": {"column_vindexes": [{"column": "id", "name": "hash"}, {"column": "code", "name": "by_code"}]},
    "by_code": {"column_vindexes": [{"column": "code", "name": "hash"}]},
    "land": {"type": "reference"},
    "account": {"column_vindexes": [{"column": "email", "name": "xxhash"}]},
    "sale": {"column_vindexes": [{"column": "buyer", "name": "hash"}]},
    "sample": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "tag": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "town": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "visit": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "author": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "book": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "letter": {"column_vindexes": [{"column": "id", "name": "hash"}]}}}"#;
/// The ids 1, 3, 11 and 4 are in the four shards.
const TABLES: &[&str] = &[
    "CREATE TABLE land (id INT PRIMARY KEY)",
    "CREATE TABLE author (id INT PRIMARY KEY, name VARCHAR(4) UNIQUE, land INT, fee DECIMAL(36, 18), FOREIGN KEY (land) REFERENCES land (id))",
    "CREATE TABLE book (id INT PRIMARY KEY, author INT, title TEXT, pages INT, FULLTEXT (title), FOREIGN KEY (author) REFERENCES author (id) ON DELETE CASCADE)",
    "CREATE TABLE letter (id INT AUTO_INCREMENT PRIMARY KEY, body TEXT)",
    "INSERT INTO land VALUES (1), (2), (3), (4)",
    "INSERT INTO author VALUES (1, 'ann', 1, 1234.123456789012345678), (3, 'bo', 2, 0.1), (4, 'cy', 3, 7)",
    "INSERT INTO book VALUES (1, 4, 'green lantern', 9), (3, 1, 'brown shoes', 20), (11, 1, 'paper lantern', 30), (4, 3, NULL, 40)",
];
/// Each runs without and with shards. One with `?` is prepared, and gets the strings after it as its values.
const SAME: &[&str] = &[
    "UPDATE author SET fee = fee + ? WHERE id = ? -- 1 1",
    "UPDATE author SET fee = fee * ? WHERE name > ? -- 1.000000000000000001e1 a",
    "SELECT id, CAST(fee - ? AS DECIMAL(40, 20)), id + ? FROM author WHERE fee <> ? ORDER BY id LIMIT ? -- 0.1 9007199254740993 12351.234567890123456 5",
    "SELECT a.id, b.id FROM author a LEFT JOIN (book b) ON b.author = a.id, ((land)) ORDER BY 1, 2",
    "SELECT COUNT(*), MIN(id) FROM book WHERE MATCH (title) AGAINST ('+lantern' IN BOOLEAN MODE)",
    "SELECT * FROM book WHERE MATCH (title) AGAINST ('lantern shoes') > 0 AND pages > 9 ORDER BY pages + 0",
    "SELECT DISTINCT title FROM book WHERE NOT MATCH (title) AGAINST ('green') OR pages = 9 ORDER BY 1",
    "SELECT name, title FROM author a JOIN book b ON b.author = a.id AND MATCH (title) AGAINST ('lantern') ORDER BY 1",
    "SELECT id FROM author WHERE id IN (SELECT author FROM book WHERE MATCH (title) AGAINST ('lantern')) ORDER BY 1",
    "SET sql_safe_updates = 1",
    "DELETE FROM author",
    "DELETE FROM author WHERE fee > 0",
    "UPDATE author SET name = CONCAT(name, 'x') WHERE fee > 0",
    "UPDATE author SET name = 'bob' WHERE id = 3",
    "UPDATE author SET name = 'cyd' WHERE fee > 0 ORDER BY id DESC LIMIT 1",
    "SET sql_safe_updates = 0",
    "DELETE IGNORE FROM land",
    "UPDATE IGNORE land SET id = id + 10",
    "UPDATE IGNORE author SET name = 'bob' ORDER BY id",
    "UPDATE IGNORE author SET name = 'too long' ORDER BY id DESC",
    "UPDATE IGNORE book SET id = id + 1 ORDER BY id",
    "INSERT IGNORE INTO book (id, author) VALUES (2, 99), (20, 4) ON DUPLICATE KEY UPDATE author = VALUES(author)",
    "DELETE IGNORE FROM author WHERE id = 1",
];
const ROWS: [&str; 3] = [
    "SELECT * FROM author ORDER BY id",
    "SELECT * FROM book ORDER BY id",
    "SELECT book.id, land.id FROM book, land WHERE book.id = 4 ORDER BY 2",
];

/// The rows or their count, and whether there are warnings; or else the error's code.
type Answer = Result<(Vec<Vec<Value>>, u64, bool), u16>;

async fn answer(conn: &mut Conn, sql: &str) -> Result<Answer> {
    let rows: Result<Vec<Row>, Error> = match sql.split_once(" -- ") {
        Some((sql, values)) => conn.exec(sql, Vec::from_iter(values.split(' '))).await,
        None if sql.contains("; ") => conn.query_drop(sql).await.map(|()| Vec::new()),
        None => conn.query(sql).await,
    };
    match rows {
        Ok(rows) => {
            let rows = rows.into_iter().map(Row::unwrap).collect();
            Ok(Ok((rows, conn.affected_rows(), conn.get_warnings() > 0)))
        }
        Err(Error::Server(error)) => Ok(Err(error.code)),
        Err(error) => Err(error).context(sql.to_owned()),
    }
}

async fn expect(conn: &mut Conn, sql: &str, error: Option<u16>) -> Result<()> {
    let found = answer(conn, sql).await?;
    ensure!(found.as_ref().err() == error.as_ref(), "{sql}: {found:?}");
    Ok(())
}

async fn user(cluster: &LocalCluster, name: &str, rights: &str) -> Result<Login> {
    let file = tempfile::NamedTempFile::new()?;
    let password = "a-password-for-tests".to_owned();
    std::fs::write(&file, &password)?;
    let [whole, split] = ["whole", "split"].map(|it| format!("{rights}:{it}"));
    let file = file.path().to_str().context("a path of ASCII")?;
    let grants = ["--grant", &whole, "--grant", &split];
    let create = ["user", "create", name, "--password-file", file];
    cluster.vtctl(&[&create[..], &grants].concat()).await?;
    let login = Login {
        user: name.to_owned(),
        password,
        ..cluster.routers().await?.remove(0)
    };
    eventually_ok("the user logs in", async || {
        login.connect_once(Some("split")).await
    })
    .await?;
    Ok(login)
}

pub async fn are_safe(cluster: &LocalCluster) -> Result<()> {
    let unsharded = ["keyspace", "create", "whole", "--replica-set", SECOND_SET];
    cluster.vtctl(&unsharded).await?;
    create(cluster, "split", &[REPLICA_SET, SECOND_SET], VSCHEMA).await?;
    let owner = user(cluster, "owner", "read,write,ddl").await?;
    let mut whole = owner.connect(Some("whole")).await?;
    let mut split = owner.connect(Some("split")).await?;
    for sql in TABLES {
        expect(&mut whole, sql, None).await?;
        expect(&mut split, sql, None).await?;
    }
    for sql in SAME {
        for query in [*sql].into_iter().chain(ROWS) {
            let both = (
                answer(&mut whole, query).await?,
                answer(&mut split, query).await?,
            );
            ensure!(
                both.0 == both.1 && both.0 != Err(1064),
                "{sql}: {query}: {both:?}"
            );
        }
    }
    let mut own = (
        owner.connect(Some("whole")).await?,
        owner.connect(Some("split")).await?,
    );
    values::are_those_of_one_server(&mut own.0, &mut own.1).await?;
    let migration = "SET @change = 'ALTER TABLE letter ADD seen INT'; PREPARE s FROM @change; EXECUTE s; DEALLOCATE PREPARE s";
    expect(&mut whole, migration, None).await?;
    expect(&mut whole, "SELECT seen FROM letter", None).await?;
    let ranked = "SELECT SUM(MATCH (title) AGAINST ('lantern') * id) FROM book JOIN author USING (id) GROUP BY name";
    expect(&mut split, ranked, Some(1235)).await?;
    let best = "SELECT /*vt+ ALLOW_SHARD_SCORES */ id FROM book ORDER BY MATCH (title) AGAINST ('lantern') DESC LIMIT 2";
    expect(&mut split, best, None).await?;

    joins_are_safe_updates_if_they_have_keys(&mut split).await?;
    let mut shard = owner.connect(Some("split:c0-")).await?;
    for (sql, error) in [
        ("UPDATE book SET id = 1000", Some(1235)),
        ("UPDATE author SET name = 'bob'", Some(1235)),
        ("DELETE FROM author", Some(1235)),
        ("DELETE FROM land WHERE id = 9", Some(1235)),
        ("UPDATE book SET id = ? -- 1000", Some(1235)),
        ("DO 1; INSERT INTO letter VALUES (1, '')", Some(1235)),
        ("PREPARE s FROM 'DELETE FROM author'; EXECUTE s", Some(1235)),
        ("UPDATE book SET pages = 1", None),
        ("DELETE FROM book", None),
    ] {
        expect(&mut shard, sql, error).await?;
    }
    let mut nowhere = owner.connect(None).await?;
    expect(&mut nowhere, "SELECT GET_LOCK('migration', 0)", Some(1235)).await?;

    let collector = user(cluster, "collector", "write").await?;
    for keyspace in ["whole", "split"] {
        let mut conn = collector.connect(Some(keyspace)).await?;
        expect(
            &mut conn,
            "INSERT INTO letter (body) VALUES ('a'), ('b'), ('c')",
            None,
        )
        .await?;
        let reading = "UPDATE letter SET body = (@seen := body) WHERE id = 1";
        expect(&mut conn, reading, Some(1143)).await?;
    }
    imports_lose_nothing(cluster, &mut whole).await?;
    changes::are_checked(cluster, &mut whole, &mut split).await
}

/// One server may scan such small tables, and would then refuse them all.
async fn joins_are_safe_updates_if_they_have_keys(conn: &mut Conn) -> Result<()> {
    let join = "book JOIN author ON author.id = book.author";
    expect(conn, "SET sql_safe_updates = 1; BEGIN", None).await?;
    for condition in ["= 4", "IN (1, 20)", "IN (SELECT id FROM land WHERE id > 2)"] {
        for write in [
            format!("UPDATE {join} SET pages = 5, fee = 1"),
            format!("DELETE book FROM {join}"),
            "DELETE FROM book".to_owned(),
        ] {
            expect(conn, &format!("{write} WHERE book.id {condition}"), None).await?;
        }
    }
    let unsafe_write = "DELETE FROM book WHERE pages IN (SELECT id + 1 FROM land)";
    expect(conn, unsafe_write, Some(1175)).await?;
    expect(conn, "ROLLBACK; SET sql_safe_updates = 0", None).await
}

async fn imports_lose_nothing(cluster: &LocalCluster, conn: &mut Conn) -> Result<()> {
    let import_into = async |keyspace: &str, dump: &str| {
        let file = tempfile::NamedTempFile::with_suffix(".sql")?;
        std::fs::write(
            &file,
            format!("SET sql_mode = '';\n{dump}\n-- Dump completed\n"),
        )?;
        let file = file.path().to_str().context("a path of ASCII")?;
        cluster.vtctl(&["keyspace", "import", keyspace, file]).await
    };
    let lookup = "CREATE TABLE by_code (code INT PRIMARY KEY, keyspace_id VARBINARY(8)); INSERT INTO by_code VALUES (7, x'166B40B44ABA4BD6');";
    import_into("split", &format!("CREATE TABLE coupon (id INT PRIMARY KEY, code INT); INSERT INTO coupon VALUES (1, 7); {lookup}")).await?;
    let found: Option<u32> = conn
        .query_first("SELECT id FROM split.coupon WHERE code = 7")
        .await?;
    ensure!(found == Some(1));
    let import = async |dump: &str| import_into("whole", dump).await;
    let checked = |table, name| {
        format!("CREATE TABLE {table} (id INT PRIMARY KEY, CONSTRAINT `{name}` CHECK (id > 0));")
    };
    import(&(checked("a", "CONSTRAINT_1") + &checked("b", "CONSTRAINT_1"))).await?;
    expect(conn, "INSERT INTO b VALUES (0)", Some(3819)).await?;
    import("CREATE TABLE e (id INT PRIMARY KEY, kind ENUM('a')); INSERT INTO e VALUES (1, '');")
        .await?;
    expect(
        conn,
        "CREATE TABLE narrow (id INT PRIMARY KEY, n TINYINT)",
        None,
    )
    .await?;
    for (dump, words) in [
        (checked("c", "twice") + &checked("d", "twice"), "twice"),
        (
            "CREATE TABLE narrow (id INT PRIMARY KEY, n INT); INSERT INTO narrow VALUES (1, 5000);"
                .to_owned(),
            "cannot hold",
        ),
    ] {
        let error = import(&dump).await.err().context(dump)?;
        ensure!(format!("{error:#}").contains(words), "{error:#}");
    }
    Ok(())
}
