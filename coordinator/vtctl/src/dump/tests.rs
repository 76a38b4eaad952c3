//! Tests with dumps as their tools write them, and with truncated or damaged ones.

mod order;

use std::{fs, io::Write as _};

use super::*;
use crate::import::{Present, judge};

const SHOP: &str = include_str!("../../../../docs/examples/old-shop.sql");

fn dump(parts: Vec<Part>) -> Dump {
    Dump {
        parts,
        keyspace: "new".to_owned(),
        database: None,
    }
}

fn piped(bytes: impl AsRef<[u8]>) -> Dump {
    dump(vec![Part::of_pipe("d.sql".into(), bytes.as_ref()).unwrap()])
}

fn survey(dump: &Dump) -> Survey {
    Survey::of(dump, &mut |_| {}).unwrap()
}

/// The statements that load a dump, without its settings.
fn statements(dump: &Dump) -> Vec<String> {
    let mut all: Vec<_> = survey(dump)
        .definitions
        .into_iter()
        .map(|it| it.sql)
        .collect();
    for part in &dump.parts {
        let mut visit = |item, _| {
            if let Item::Rows(rows) = item {
                all.push(rows.insert());
            }
            true
        };
        dump.read(part, &mut |_| true, &mut visit).unwrap();
    }
    let tidy =
        |sql: Vec<u8>| Vec::from_iter(String::from_utf8(sql).unwrap().split_whitespace()).join(" ");
    all.into_iter().map(tidy).collect()
}

fn of_folder(files: &[(&str, &str)]) -> anyhow::Result<Vec<String>> {
    let folder = tempfile::tempdir()?;
    for (name, text) in files {
        fs::write(folder.path().join(name), text)?;
    }
    let dump = dump(Part::find(folder.path())?);
    Survey::of(&dump, &mut |_| {})?;
    Ok(statements(&dump))
}

#[test]
fn dump_statements_are_rewritten_or_skipped_for_the_import() {
    let cases: &[(&str, &[&str])] = &[
        (
            "SET SQL_LOG_BIN=0; SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1'; DROP DATABASE old; DROP TABLE t; CHANGE MASTER TO MASTER_LOG_POS=4;",
            &[],
        ),
        (
            "LOCK TABLES t WRITE; /*!40000 ALTER TABLE `t` DISABLE KEYS */; UNLOCK TABLES;",
            &[],
        ),
        ("USE mysql; INSERT INTO user VALUES (1);", &[]),
        (
            "-- MySQL dump 10.13\nREPLACE INTO old.t (a) VALUES ('),('),(2);",
            &["INSERT INTO `t` (a) VALUES ('),('),(2)"],
        ),
        (
            "CREATE TABLE t (engine INT) ENGINE=MyISAM ROW_FORMAT=FIXED DATA DIRECTORY='/x';",
            &["CREATE TABLE t (engine INT) ENGINE=InnoDB"],
        ),
        (
            "CREATE TABLE t (a INT) ENGINE='MyISAM'; CREATE TABLE u (a INT) ENGINE='InnoDB';",
            &[
                "CREATE TABLE t (a INT) ENGINE=InnoDB",
                "CREATE TABLE u (a INT) ENGINE='InnoDB'",
            ],
        ),
        (
            "CREATE TABLE v (a INT); CREATE VIEW v AS SELECT 1; CREATE DEFINER=`a`@`%` VIEW v AS SELECT 2;",
            &["CREATE VIEW v AS SELECT 2"],
        ),
        (
            "USE old; CREATE VIEW old.v AS SELECT old.a, old.old.b, 'old.c' FROM old.old;",
            &["CREATE VIEW `new`.v AS SELECT old.a, `new`.old.b, 'old.c' FROM `new`.old"],
        ),
        (
            "CREATE DEFINER=CURRENT_USER() FUNCTION f() RETURNS INT RETURN 1;",
            &["CREATE FUNCTION f() RETURNS INT RETURN 1"],
        ),
        (
            "CREATE TABLE t (a INT); CREATE INDEX i ON t (a); DROP TABLE t; CREATE TABLE t (b INT); ALTER TABLE t ADD transactional INT;",
            &[
                "CREATE TABLE t (b INT)",
                "ALTER TABLE t ADD transactional INT",
            ],
        ),
        (
            "ALTER TABLE t CHANGE engine memory INT; CREATE DEFINER=event@h PROCEDURE p() DO 1;",
            &[
                "ALTER TABLE t CHANGE engine memory INT",
                "CREATE PROCEDURE p() DO 1",
            ],
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(statements(&piped(text)), *expected, "{text}");
    }
}

#[test]
fn several_statements_within_one_delimiter_force_a_sequential_import() {
    let text = "DELIMITER $$\nCREATE TABLE t (a INT); INSERT INTO t SELECT 1$$\n";
    assert!(survey(&piped(text)).order.reason.is_some());
}

#[test]
fn tables_take_the_collation_of_their_database() {
    let text = "CREATE SCHEMA unused CHARSET latin1; CREATE DATABASE old; USE old; CREATE TABLE a (n TEXT);
        ALTER DATABASE old DEFAULT CHARACTER SET = utf8mb4 COLLATE = utf8mb4_bin;
        CREATE TABLE old.b (n TEXT COLLATE latin1_bin)ENGINE=MyISAM; CREATE TABLE c (n TEXT) CHARSET=latin1;";
    assert_eq!(
        statements(&piped(text)),
        [
            "CREATE TABLE a (n TEXT)",
            "CREATE TABLE `new`.b (n TEXT COLLATE latin1_bin) CHARACTER SET `utf8mb4` COLLATE `utf8mb4_bin` ENGINE=InnoDB",
            "CREATE TABLE c (n TEXT) CHARSET=latin1",
        ]
    );
}

#[test]
fn mariadb_table_definitions_are_rewritten_for_mysql() {
    let text = "CREATE TABLE t (a date DEFAULT current_timestamp(), b datetime(3) DEFAULT current_timestamp(3), c text DEFAULT 'x') COLLATE=utf8mb4_uca1400_ai_ci;";
    assert_eq!(
        statements(&piped(text)),
        [
            "CREATE TABLE t (a date DEFAULT (current_timestamp()), b datetime(3) DEFAULT current_timestamp(3), c text DEFAULT ('x')) COLLATE=utf8mb4_0900_ai_ci"
        ]
    );
}

#[test]
fn a_file_without_its_closing_statement_is_treated_as_truncated() {
    let export = "SET NAMES utf8mb4;\nSET time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0;";
    let saves = "/*!40101 SET @OLD_SQL_MODE=@@SQL_MODE, SQL_MODE='' */;";
    for (start, end) in [
        (export, "-- Dump completed"),
        (saves, "/*!40101 SET SQL_MODE=@OLD_SQL_MODE */;"),
        (saves, "/*!40101 SET SQL_MODE=IFNULL(@OLD_SQL_MODE, '') */;"),
        ("START TRANSACTION;", "COMMIT;"),
        ("SET autocommit = 0;", "COMMIT;"),
        ("LOCK TABLES t WRITE;", "UNLOCK TABLES;"),
    ] {
        let text = format!("{start}\nCREATE TABLE t (a INT);\nINSERT INTO t VALUES (1);\n");
        let error = Survey::of(&piped(&text), &mut |_| {}).unwrap_err();
        assert!(
            format!("{error:#}").contains("truncated"),
            "{text}: {error:#}"
        );
        assert_eq!(survey(&piped(text + end)).remarks.first(), None, "{end}");
    }
}

#[test]
fn compression_and_windows_line_endings_do_not_change_how_a_dump_is_read() {
    let plain = survey(&piped(SHOP));
    assert_eq!(plain.contents["customer"].rows, 3);
    let things: Vec<_> = plain.definitions.iter().map(|it| it.thing.word()).collect();
    assert_eq!(
        things,
        [
            "table",
            "table",
            "table",
            "procedure",
            "view",
            "view",
            "trigger"
        ]
    );
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(SHOP.as_bytes()).unwrap();
    let windows = format!("\u{feff}{}", SHOP.replace('\n', "\r\n")).into_bytes();
    for bytes in [
        gzip.finish().unwrap(),
        zstd::encode_all(SHOP.as_bytes(), 1).unwrap(),
        windows,
    ] {
        assert_eq!(statements(&piped(&bytes)), statements(&piped(SHOP)));
        assert_eq!(survey(&piped(bytes)).fingerprint(), plain.fingerprint());
    }
    assert_ne!(
        survey(&piped(SHOP.replace("Lamp", "Lump"))).fingerprint(),
        plain.fingerprint()
    );
}

#[test]
fn a_dump_that_is_cut_off_anywhere_is_not_loaded() {
    for length in (0..SHOP.find("SET SQL_MODE=@OLD").unwrap()).step_by(23) {
        let found = Survey::of(&piped(&SHOP.as_bytes()[..length]), &mut |_| {});
        assert!(
            found.map_or(true, |it| it.has(Severity::Obstacle)),
            "{length}"
        );
    }
}

#[test]
fn definitions_get_the_session_settings_that_the_dump_has_set() {
    let text = "SET NAMES latin1; SET collation_connection = latin1; SET @a = @@sql_mode, sql_mode = 'ANSI_QUOTES,NO_AUTO_CREATE_USER', TIME_ZONE='+00:00';
        CREATE VIEW \"a\" AS SELECT 1; SET sql_mode = @a; CREATE VIEW b AS SELECT 1;";
    let found = survey(&piped(text)).definitions;
    let expected = |mode| {
        [
            "SET NAMES 'latin1'".to_owned(),
            format!("SET foreign_key_checks = 0, sql_mode = {mode}, time_zone = '+00:00'"),
        ]
    };
    assert_eq!(found[0].settings.statements(), expected("'ANSI_QUOTES'"));
    assert_eq!(found[1].settings.statements(), expected("DEFAULT"));
}

#[test]
fn each_import_problem_is_reported_with_its_severity() {
    use Severity::{Different, LeftOut, Obstacle};
    let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    let present = Present {
        tables: names(&["empty", "full", "fires"])
            .into_iter()
            .map(|it| (it, names(&["a", "b"])))
            .collect(),
        filled: ["full".to_owned()].into(),
        triggered: ["fires".to_owned()].into(),
        ..Present::default()
    };
    for (text, severity, words) in [
        ("", Obstacle, "no tables"),
        ("\nBINLOG 'AAAA';", Obstacle, "d.sql, line 2"),
        ("UPDATE mysql.user SET a = 1;", Obstacle, "cannot run"),
        (
            "CREATE TABLE t (a INT); DROP TABLE old.u; DROP DATABASE old;",
            Obstacle,
            "drops the database",
        ),
        ("CREATE TABLE t (u uuid);", Obstacle, "no type uuid"),
        (
            "CREATE TABLE t (a INT, b INT AS (a * 2)); INSERT INTO t VALUES (1, DEFAULT), (2, 4);",
            Obstacle,
            "generated column b",
        ),
        ("SET NAMES sjis;", Obstacle, "utf8mb4"),
        ("SET time_zone = f();", Obstacle, "expression"),
        (
            "USE a; CREATE TABLE t (a INT); USE b; CREATE TABLE u (a INT);",
            Obstacle,
            "one of a, b",
        ),
        (
            "CREATE TABLE t (a INT); CREATE TABLE t (a INT);",
            Obstacle,
            "twice",
        ),
        ("INSERT INTO t VALUES (1);", Obstacle, "no definition"),
        (
            "INSERT INTO `full` VALUES (1, 2);",
            Obstacle,
            "already has rows",
        ),
        ("INSERT INTO fires VALUES (1, 2);", Obstacle, "triggers"),
        (
            "CREATE TABLE `empty` (b INT, a INT); INSERT INTO `empty` VALUES (1, 2);",
            Obstacle,
            "other columns",
        ),
        (
            "CREATE TABLE `empty` (a DECIMAL(3,1), B INT, KEY (a, b)); INSERT INTO `empty` VALUES (1, 2);",
            Different,
            "keeps its definition",
        ),
        (
            "CREATE TABLE t (a INT) ENGINE=FEDERATED;",
            LeftOut,
            "FEDERATED",
        ),
        ("CREATE USER a IDENTIFIED BY 'b';", Different, "vtctl user"),
    ] {
        let mut found = survey(&piped(text));
        judge(&mut found, "new", None, &present);
        let worst = found.remarks.first().unwrap();
        assert!(
            worst.severity == severity && worst.message.contains(words),
            "{text}: {worst:?}"
        );
    }
}

#[test]
fn an_empty_file_in_a_dump_is_reported_by_name() {
    let mut dump = piped("CREATE TABLE t (a INT);");
    let empty = Part::of_pipe("t.sql".into(), &b""[..]).unwrap();
    dump.parts.push(empty);
    let remark = survey(&dump).remarks.pop_first().unwrap();
    assert!(remark.message.starts_with("t.sql is empty"), "{remark:?}");
}

#[test]
fn folders_of_mydumper_are_read() {
    let mut files = [
        ("metadata", ""),
        ("old-schema-create.sql", "CREATE DATABASE `old`;\n"),
        (
            "old-schema-post.sql",
            "CREATE PROCEDURE p() BEGIN DO 1; \nDELETE FROM old.t; \nEND;\n",
        ),
        ("old.t-schema.sql", "CREATE TABLE t (a INT);\n"),
        (
            "old.t.00001.sql",
            "INSERT INTO `t`(`a`) VALUES\n(\"1\"),\n(2);\n",
        ),
    ];
    let expected = [
        "CREATE TABLE t (a INT)",
        "CREATE PROCEDURE p() BEGIN DO 1; DELETE FROM `new`.t; END",
        "INSERT INTO `t` (`a`) VALUES (\"1\"), (2)",
    ];
    assert_eq!(of_folder(&files).unwrap(), expected);
    files[0].0 = "metadata.partial";
    assert!(of_folder(&files).is_err());
}

#[test]
fn a_mydumper_folder_must_have_the_rows_that_it_lists() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    write("old-schema-create.sql", "CREATE DATABASE `old`;");
    write("old.mydumper_0-schema.sql", "CREATE TABLE `a b` (a INT);");
    write(
        "old.mydumper_0.00000.sql",
        "INSERT INTO `a b` VALUES (1),(2);",
    );
    assert!(Part::find(folder.path()).is_err(), "no metadata");
    write(
        "metadata",
        "[config]\nrows = 9\n[`old`.`mydumper_0`]\nreal_table_name=a b\nrows = 3\n[`mysql`.`user`]\nrows = 5\n",
    );
    let remarks = || survey(&dump(Part::find(folder.path()).unwrap())).remarks;
    let remark = remarks().pop_first().unwrap();
    assert_eq!(remark.severity, Severity::Obstacle);
    assert!(remark.message.contains("a b has 2 rows"), "{remark:?}");
    write("old.mydumper_0.00001.sql", "INSERT INTO `a b` VALUES (3);");
    assert_eq!(remarks().first(), None);
}

#[test]
fn folders_of_mysql_shell_are_read() {
    let files = [
        ("@.done.json", r#"{"chunkFileBytes": {"old@t@@0.tsv": 21}}"#),
        (
            "@.json",
            r#"{"tzUtc": true, "defaultCharacterSet": "utf8mb4"}"#,
        ),
        (
            "old@t.json",
            r#"{"options": {"schema": "old", "table": "t", "columns": ["a", "b"], "decodeColumns": {"b": "FROM_BASE64"}}}"#,
        ),
        (
            "old@t.sql",
            "CREATE TABLE IF NOT EXISTS t (a TEXT, b BLOB);",
        ),
        ("old@t@@0.tsv.idx", "x"),
        ("old@t@@0.tsv", "it's\\t\\\\\tAP8=\n\\\\N\t\\N\n"),
    ];
    assert_eq!(
        of_folder(&files).unwrap()[1],
        r"INSERT INTO `t` (`a`,`b`) VALUES ('it''s\t\\',FROM_BASE64('AP8=')),('\\N',NULL)"
    );
    assert!(of_folder(&files[1..]).is_err(), "not finished");
    assert!(of_folder(&files[..5]).is_err(), "a chunk is missing");
    let rows = files[5].1;
    let first = rows.split_inclusive('\n').next().unwrap();
    for damaged in ["", first, &rows.replace('\n', "\r\n")] {
        let files = [&files[..5], &[("old@t@@0.tsv", damaged)]].concat();
        let error = format!("{:#}", of_folder(&files).unwrap_err());
        let said = format!(
            "the file has {} bytes, but MySQL Shell wrote 21",
            damaged.len()
        );
        assert!(error.contains(&said), "{error}");
    }
}
