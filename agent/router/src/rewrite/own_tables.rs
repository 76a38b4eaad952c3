//! Finds the tables that MySQL looks for in the session's schema. Pure.

use vt_sql::ddl::{DdlStatement, ObjectKind};
use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, Tree, parse_embedded};
use vt_sql::{Kind, LexOptions, classify};

use crate::analysis::prepare;

/// Whether a query within the first statement has a table without a schema.
pub fn has_any(sql: &[u8], options: &LexOptions, modes: Modes) -> bool {
    let statement = classify(sql, options);
    let prepared = match prepare::source(&statement, sql, options) {
        Some(prepare::Source::Text(text)) => Some(text),
        _ => None,
    };
    // A stored program looks for tables in its own schema.
    let is_program = || {
        matches!(
            DdlStatement::parse(sql, options).object,
            ObjectKind::Function | ObjectKind::Procedure | ObjectKind::Trigger | ObjectKind::Event
        )
    };
    // SHOW TABLE STATUS would read as a query of the table `STATUS`.
    if matches!(statement.kind, Kind::Show(_)) || statement.kind == Kind::Ddl && is_program() {
        return false;
    }
    let sql = prepared.as_deref().unwrap_or(sql);
    let has_one = |tree: &Tree| {
        let mut tables = Names::of(tree, sql, &()).tables.into_iter();
        tables.any(|it| matches!(it.source, Source::Stored { schema: None, .. }))
    };
    parse_embedded(sql, options, modes).iter().any(has_one)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(sql: &str) -> bool {
        has_any(sql.as_bytes(), &LexOptions::default(), Modes::default())
    }

    #[test]
    fn a_query_is_found_in_every_kind_of_statement() {
        let statements = [
            "?",
            "INSERT INTO k.t ?",
            "CREATE TABLE k.t AS ?",
            "CREATE TABLE k.t (a INT, b TIMESTAMP ON UPDATE NOW()) REPLACE ?",
            "CREATE TABLE k.t (?)",
            "CREATE OR REPLACE VIEW k.v (a) AS ? WITH LOCAL CHECK OPTION",
            "/*!50001 CREATE */ /*!50001 VIEW k.v AS ? */",
            "SET @a = (1 + 2), @b = (?)",
            "SET @a = ((?) + 1)",
            "DO 1, EXISTS (?)",
            "CALL k.p(1, (?))",
            "EXPLAIN FORMAT = TREE ?",
            "EXPLAIN UPDATE k.t SET a = (?)",
            "LOAD DATA LOCAL INFILE 'f' REPLACE INTO TABLE k.t (a) SET b = (?)",
            "PREPARE p FROM '?'",
        ];
        let queries = [
            "SELECT a FROM ?",
            "SELECT a FROM k.u, ? GROUP BY a",
            "WITH c AS (SELECT a FROM ?) SELECT a FROM c",
            "(SELECT 1) UNION SELECT a FROM ?",
            "TABLE ?",
        ];
        for statement in statements {
            for query in queries {
                let sql = |table| statement.replace('?', &query.replace('?', table));
                assert!(has(&sql("events")), "{}", sql("events"));
                assert!(!has(&sql("k.events")), "{}", sql("k.events"));
            }
        }
    }

    #[test]
    fn words_that_only_look_like_a_query_are_none() {
        for sql in [
            "SHOW TABLE STATUS FROM k",
            "CREATE PROCEDURE k.p() SELECT * FROM events",
            "CREATE TRIGGER k.g AFTER DELETE ON k.t FOR EACH ROW DELETE FROM events",
            "CREATE TABLE IF NOT EXISTS k.t (a INT, events INT, FULLTEXT (b) WITH PARSER ngram)",
            "ALTER TABLE k.t ADD FOREIGN KEY (a) REFERENCES p (a) ON UPDATE NO ACTION ON DELETE SET NULL",
            "ALTER TABLE k.t ADD FOREIGN KEY (a) REFERENCES p (a) ON DELETE CASCADE ON UPDATE SET NULL",
            "DROP TABLE IF EXISTS k.t",
            "ANALYZE TABLE k.t UPDATE HISTOGRAM ON a WITH 8 BUCKETS",
            "SELECT EXTRACT(DAY FROM a), REPLACE(a, 'b', 'c') FROM k.t FOR UPDATE",
            "INSERT INTO k.t VALUES (1) ON DUPLICATE KEY UPDATE a = 1",
        ] {
            assert!(!has(sql), "{sql}");
        }
    }
}
