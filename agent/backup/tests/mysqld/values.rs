//! `restore table` restores definitions and values of every type unchanged. `VT_SEED` selects other random values.

use vt_backup::{BackupError, Beside, Restored};
use vt_judge::samples::{SESSION, Samples};
use vt_store::{Moment, Progress};

use crate::testbed::{Session, Testbed, mysqld};

const TABLES: &str = "CREATE TABLE d.odd (id INT PRIMARY KEY AUTO_INCREMENT, day DATE, e ENUM('a', '😀'), s VARCHAR(9), \
        g VARCHAR(20) AS (CONCAT(s, '😀'))) CHARSET utf8mb4; \
    SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'; \
    INSERT INTO d.odd (id, day, e, s) VALUES (0, '2020-02-31', 'wrong', 'a'), (1, '0000-00-00', 2, ''); \
    CREATE TABLE d.long (id INT PRIMARY KEY, a LONGBLOB, b LONGTEXT, j JSON); \
    INSERT INTO d.long VALUES (1, 'a', 'b', '1'), (2, REPEAT(x'27', 4000000), REPEAT('é', 2000000), JSON_ARRAY(1.50, REPEAT('z', 3000000))); \
    CREATE TABLE d.longer (id INT PRIMARY KEY, a LONGBLOB); INSERT INTO d.longer VALUES (1, REPEAT('z', 5000000)); \
    CREATE TABLE d.opaque (id INT PRIMARY KEY, j JSON); INSERT INTO d.opaque SELECT id, JSON_ARRAY(a) FROM d.long WHERE id = 1";

/// `about` is one of MySQL's stopwords.
const SEARCHED_TABLES: &str = "CREATE TABLE d.usual (id INT PRIMARY KEY, body TEXT, FULLTEXT (body)); \
    SET innodb_ft_enable_stopword = 0; CREATE TABLE d.all_words LIKE d.usual; SET innodb_ft_enable_stopword = 1; \
    INSERT INTO d.usual VALUES (1, 'about zebras'); INSERT INTO d.all_words TABLE d.usual";

/// Tables whose rows are written in the server's time zone, in UTC and in a third zone. Recomputed in the server's
/// zone, the two rows of `d.once` would get the same date and violate its unique key.
const ZONED_TABLES: &str = "SET GLOBAL time_zone = '+01:00'; SET time_zone = '+01:00'; \
    CREATE TABLE d.local (id INT PRIMARY KEY, t TIMESTAMP(3), day DATE AS (DATE(t)) STORED); \
    CREATE TABLE d.utc LIKE d.local; CREATE TABLE d.third LIKE d.local; CREATE TABLE d.once LIKE d.local; ALTER TABLE d.once ADD UNIQUE (day); \
    CREATE TABLE d.indexed (id INT PRIMARY KEY, t TIMESTAMP, KEY h ((HOUR(t)))); INSERT INTO d.indexed VALUES (1, '2026-03-01 12:00:00'), (2, 0); \
    INSERT INTO d.local (id, t) VALUES (1, '2026-03-01 00:30:00.125'), (2, '2026-03-01 23:30:00'); \
    SET time_zone = '+05:00'; INSERT INTO d.third (id, t) SELECT id, t FROM d.local; \
    SET time_zone = '+00:00'; INSERT INTO d.utc (id, t) SELECT id, t FROM d.local; INSERT INTO d.once (id, t) SELECT id, t FROM d.local";

async fn restore(bed: &Testbed, tables: &[&str]) -> Result<Restored, BackupError> {
    let order = Beside {
        plan: bed
            .store
            .plan(&bed.prefix, &Moment::Backup, Some("b1"))
            .await?,
        mysqld: mysqld(),
        work_dir: bed.path("beside"),
        into: bed.live.server.clone(),
        schemas: vec![("d".into(), "side".into())],
        tables: tables.iter().map(|it| (*it).to_owned()).collect(),
    };
    Box::pin(vt_backup::restore_beside(
        &bed.store,
        &order,
        &Progress::default(),
    ))
    .await
}

#[tokio::test]
async fn restored_values_arrive_unchanged() {
    let bed = Testbed::new().await;
    let mut live = Session::open(&bed.live.server).await;
    let samples = Samples::of(&live.0.version);
    let seed = std::env::var("VT_SEED").map_or(1, |it| it.parse().unwrap());
    let (definition, rows) = (samples.definition(), samples.rows(seed, 200).join(", "));
    live.sql(&format!(
        "{SESSION}; CREATE DATABASE d; CREATE TABLE d.sample {definition}; INSERT INTO d.sample VALUES {rows}; {TABLES}; {ZONED_TABLES}; {SEARCHED_TABLES}"
    )).await;
    bed.take(bed.order("b1")).await.unwrap();
    // The second row of d.long exceeds this packet size, but none of its values does.
    live.sql("SET GLOBAL max_allowed_packet = 4194304").await;
    let said = restore(
        &bed,
        &[
            "sample", "odd", "long", "local", "utc", "once", "indexed", "third",
        ],
    )
    .await
    .unwrap_err()
    .to_string();
    assert!(
        said.contains("The tables: `side`.`third`") && !said.contains("`utc`"),
        "{said}"
    );
    let by_index =
        "SET time_zone = '+01:00'; SELECT id FROM side.indexed FORCE INDEX (h) WHERE HOUR(t) = 12";
    assert_eq!(live.sql(by_index).await, "1");
    for (table, list) in [
        ("sample", &samples.fingerprint()[..]),
        ("local", "t, day"),
        ("utc", "t, day"),
        ("once", "t, day"),
        ("third", "t"),
        ("odd", "day, e + 0, HEX(e), HEX(g)"),
        ("long", "CRC32(a), CRC32(b), CRC32(j)"),
    ] {
        let select = |schema| format!("SELECT id, {list} FROM {schema}.`{table}` ORDER BY id");
        let (expected, found) = (
            live.sql(&select("d")).await,
            live.sql(&select("side")).await,
        );
        let mut pairs = expected.split(' ').zip(found.split(' '));
        assert_eq!(
            pairs.find(|(one, other)| one != other),
            None,
            "{table}, seed {seed}"
        );
        assert_eq!(expected.len(), found.len(), "{table}");
    }
    for (table, column) in [("longer", "column a "), ("opaque", "column j ")] {
        let said = restore(&bed, &[table]).await.unwrap_err().to_string();
        assert!(
            said.contains(column) && said.contains("restore replica-set"),
            "{said}"
        );
    }
    no_search_finds_other_rows(&bed, &mut live).await;
}

async fn no_search_finds_other_rows(bed: &Testbed, live: &mut Session) {
    let said = restore(bed, &["usual", "all_words"]).await.unwrap_err();
    assert!(
        said.to_string().ends_with("The tables: `side`.`all_words`"),
        "{said}"
    );
    let indexed = "SELECT table_name FROM information_schema.statistics WHERE table_schema = 'side' AND index_type = 'FULLTEXT'";
    assert_eq!(live.sql(indexed).await, "usual");
    assert_eq!(live.sql("SELECT id FROM side.all_words").await, "1");
}
