//! Tests which statements count as a divergence. None of them runs on a server.

use super::*;

#[test]
fn an_alter_that_would_give_replicas_different_values_is_detected() {
    for (clauses, advice) in [
        (
            "ADD id BIGINT AUTO_INCREMENT PRIMARY KEY",
            Some("ALGORITHM=COPY"),
        ),
        ("ADD COLUMN (a INT, id SERIAL)", Some("LIKE")),
        (
            "ADD id INT /*!50000 SERIAL DEFAULT VALUE */, ALGORITHM = COPY",
            Some("LIKE"),
        ),
        ("CHANGE a b INT AUTO_INCREMENT", Some("UPDATE")),
        (
            "ADD x INT AS (a / 7) STORED",
            Some("div_precision_increment"),
        ),
        ("ADD x INT DEFAULT (WEEK(d))", Some("default_week_format")),
        (
            "ADD x BLOB AS (AES_ENCRYPT(a, 'k'))",
            Some("block_encryption_mode"),
        ),
        ("ADD x INT DEFAULT (PS_CURRENT_THREAD_ID())", Some("thread")),
        (
            "ADD serial INT, ADD a INT AFTER serial, ADD KEY serial (serial)",
            None,
        ),
        (
            "CHANGE serial serial INT COMMENT 'AUTO_INCREMENT', AUTO_INCREMENT = 5",
            None,
        ),
        ("ADD (", None),
        ("RENAME COLUMN a TO b, ADD c INT", Some("RENAME COLUMN")),
        ("RENAME COLUMN a TO b, FORCE", Some("RENAME COLUMN")),
        ("CHANGE a b INT NOT NULL", Some("RENAME COLUMN")),
        ("RENAME COLUMN a TO b, DROP KEY c, LOCK=NONE", None),
        ("RENAME COLUMN a TO b, ADD KEY (c)", Some("TIMESTAMP")),
        ("MODIFY a TIMESTAMP", Some("TIMESTAMP")),
        ("CHANGE a a INT FIRST, FORCE", None),
    ] {
        let found = Divergence::find(
            &format!("ALTER TABLE s.t {clauses}"),
            &LexOptions::default(),
        );
        let said = found
            .iter()
            .find(|it| !it.is_remote())
            .map(|it| it.refusal().contains(advice.unwrap_or_default()));
        assert_eq!(said, advice.map(|_| true), "{clauses}");
    }
}

#[test]
fn a_stored_value_may_not_depend_on_the_local_time_of_a_timestamp() {
    for (items, is_refused) in [
        ("day DATE AS (DATE(at)) STORED", true),
        (
            "day DATE GENERATED ALWAYS AS (`At`) VIRTUAL, KEY (id, day)",
            true,
        ),
        ("UNIQUE KEY daily (id, (DATE(at)))", true),
        ("h INT AS (HOUR(at)), kept INT AS (h) STORED", true),
        ("gone INT AS (at <=> NULL) STORED", false),
        ("day DATE AS (DATE(at)), KEY (at)", false),
        ("day DATE AS (DATE(due)) STORED", false),
        ("live INT AS (IF(at IS NULL, 1, NULL)) STORED UNIQUE", false),
        ("gone INT AS (NOT ISNULL(at)) STORED", false),
        (
            "day DATE AS (CAST(at AT TIME ZONE '+00:00' AS DATETIME)) STORED",
            false,
        ),
        (
            "day DATE AS (DATE(at)) STORED COMMENT 'vitrail_one_time_zone'",
            false,
        ),
    ] {
        let sql = format!("CREATE TABLE t (id INT, at TIMESTAMP, due DATETIME, {items})");
        let found = Divergence::find(&sql, &LexOptions::default());
        let queries = Vec::from_iter(found.iter().map(|it| it.table_queries("s").len()));
        assert_eq!(queries, Vec::from_iter(is_refused.then_some(0)), "{items}");
    }
    for sql in [
        "ALTER TABLE t ADD h INT AS (HOUR(at)) STORED",
        "CREATE INDEX i ON t ((HOUR(at)))",
    ] {
        let found = Divergence::find(sql, &LexOptions::default());
        let queries = String::from_iter(found.iter().flat_map(|it| it.table_queries("s")));
        assert!(queries.contains("data_type = 'timestamp'"), "{sql}");
    }
}

#[test]
fn ddl_that_may_build_a_fulltext_index_depends_on_the_sessions_stopwords() {
    use Fulltext::{Defined, Existing};
    for (sql, wanted) in [
        ("CREATE TABLE t (a TEXT, FULLTEXT (a))", Some(Defined)),
        ("CREATE FULLTEXT INDEX i ON t (a)", Some(Defined)),
        ("ALTER TABLE t ADD FULLTEXT (a)", Some(Defined)),
        ("ALTER TABLE t FORCE", Some(Existing)),
        ("TRUNCATE t", Some(Existing)),
        ("CREATE TABLE u LIKE t", Some(Existing)),
        ("CREATE TABLE t (`fulltext` TEXT COMMENT 'FULLTEXT')", None),
        ("CREATE INDEX i ON t (a)", None),
        ("DROP TABLE t", None),
    ] {
        let found = Divergence::find(sql, &LexOptions::default());
        let found = found
            .iter()
            .find_map(|it| Some((it.table.as_str(), it.fulltext?)));
        assert_eq!(found, wanted.map(|it| ("t", it)), "{sql}");
    }
}

#[test]
fn a_rename_that_can_crash_mysql_is_detected_for_the_table_that_it_began_with() {
    for (sql, tables) in [
        ("RENAME TABLE x TO y, `a-b` TO a_and_b", "a-b"),
        ("RENAME TABLES `a-b` TO a_and_b", "a-b"),
        ("ALTER TABLE s.`a-b` ADD c INT, RENAME TO s.a_and_b", "a-b"),
        ("RENAME TABLE t TO `t-`, `t-` TO t_2", "t"),
        ("RENAME TABLE t TO `t-`, s.`t-` TO s.t_2", "t"),
        (
            "RENAME TABLE `a-b` TO `a_and_b-`, `a_and_b-` TO a_and_b",
            "",
        ),
        ("RENAME TABLE orders TO other.old_orders", ""),
        ("RENAME TABLE `a-b`", ""),
    ] {
        let found = Divergence::find(sql, &LexOptions::default());
        let renames = found.iter().filter(|it| it.is_rename);
        assert_eq!(
            String::from_iter(renames.map(|it| it.table.as_str())),
            tables,
            "{sql}"
        );
    }
}

#[test]
fn a_stored_program_may_add_auto_increment_only_to_its_temporary_tables() {
    for (table, count) in [("t", 1), ("own", 0)] {
        let sql = format!(
            "CREATE PROCEDURE p() BEGIN CREATE TEMPORARY TABLE own (a INT); ALTER TABLE {table} ADD id SERIAL; END"
        );
        assert_eq!(Divergence::find(&sql, &LexOptions::default()).len(), count);
    }
}

#[test]
fn a_shown_definition_tells_whether_it_stores_local_times() {
    for (item, stores) in [
        (
            "`d` date GENERATED ALWAYS AS (cast(`at` as date)) STORED",
            true,
        ),
        ("KEY `k` ((cast(`at` as date)))", true),
        (
            "`d` date GENERATED ALWAYS AS (cast(`at` as date)) VIRTUAL",
            false,
        ),
        (
            "`d` date GENERATED ALWAYS AS (cast(cast(`at` at time zone '+00:00' as datetime(0)) as date)) STORED",
            false,
        ),
    ] {
        let sql = format!(
            "CREATE TABLE `t` (\n  `at` timestamp NULL DEFAULT NULL,\n  {item}\n) ENGINE=InnoDB"
        );
        assert_eq!(
            Divergence::stores_local_times(sql.as_bytes()),
            stores,
            "{item}"
        );
    }
}
