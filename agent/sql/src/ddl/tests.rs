//! Tests the parser of DDL.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::keyword::Keyword;
use crate::{LexOptions, Span, classify};

fn parse(sql: &str) -> DdlStatement<'_> {
    DdlStatement::parse(sql.as_bytes(), &LexOptions::default())
}

fn text(sql: &str, span: Span) -> &str {
    &sql[span.start..span.end]
}

fn dotted<'a>(names: impl IntoIterator<Item = &'a ObjectName>) -> String {
    let texts = names.into_iter().map(|it| match it.texts() {
        (Some(schema), name) => format!("{schema}.{name}"),
        (None, name) => name,
    });
    Vec::from_iter(texts).join(" ")
}

fn items<'a>(statement: &'a DdlStatement<'_>) -> &'a [TableItem] {
    match statement.actions().next() {
        Some(Action::Add(items)) => items,
        other => panic!("{other:?}"),
    }
}

#[test]
fn ddl_parsing_returns_the_statement_kind_and_object_names() {
    for (sql, expected) in [
        (
            "CREATE TABLE IF NOT EXISTS s.`a``b` (c INT)",
            "Create Table [s.a`b] []",
        ),
        (
            "drop tables a, s.b cascade; DROP TABLE c",
            "Drop Table [a s.b] []",
        ),
        ("RENAME TABLE a TO b, c TO d", "Rename Table [a b c d] []"),
        ("TRUNCATE tables", "Truncate Table [tables] []"),
        ("ANALYZE LOCAL TABLE a, b", "Other Table [a b] []"),
        (
            "CREATE UNIQUE INDEX `on` USING BTREE ON s.t (a)",
            "Create Index [on] [s.t]",
        ),
        (
            "CREATE DEFINER = view@h EVENT e ON SCHEDULE AT 1 DO DO 1",
            "Create Event [e] []",
        ),
        (
            "/*!50003 CREATE*/ /*!50003 TRIGGER g AFTER DELETE ON t FOR EACH ROW DO 1 */",
            "Create Trigger [g] [t]",
        ),
        ("ALTER TABLE \"t\" FORCE", "Alter Table [t] []"),
        ("CREATE DATABASE event", "Create Database [] []"),
        ("CREATE USER u", "Create Other [] []"),
    ] {
        let it = parse(sql);
        let (names, on) = (dotted(&it.names), dotted(&it.on));
        assert_eq!(
            format!("{:?} {:?} [{names}] [{on}]", it.operation, it.object),
            expected
        );
    }
}

#[test]
fn a_statement_may_begin_inside_a_version_comment() {
    let (sql, options) = (b"/*!40000 DROP TABLE a */, b; DO 1", LexOptions::default());
    let span = classify(sql, &options).span;
    assert_eq!(
        dotted(&DdlStatement::parse_within(sql, span, &options).names),
        "a b"
    );
}

#[test]
fn alter_table_clauses_are_parsed_with_their_action_and_text_range() {
    let cases = [
        ("ADD COLUMN (a INT, KEY (a))", "Add"),
        ("ADD tablespace INT", "Add"),
        ("MODIFY a ENUM('x,y')", "Redefine"),
        ("CHANGE COLUMN a b INT", "Redefine"),
        ("DROP `key`", "DropColumn"),
        ("DROP FOREIGN KEY f", "DropForeignKey"),
        ("DROP PRIMARY KEY", "DropKey"),
        ("RENAME COLUMN a TO b", "RenameColumn"),
        ("RENAME KEY a TO b", "RenameIndex"),
        ("RENAME = s.u", "RenameTable"),
        ("CONVERT TO CHARACTER SET latin1", "Convert"),
        ("COMMENT 'x' DEFAULT CHARSET = latin1", "SetDefaults"),
        ("ALTER a SET DEFAULT 1", "Other"),
        (
            "ADD PARTITION (PARTITION p VALUES IN (1, 2))",
            "AddPartition",
        ),
        ("DROP PARTITION p", "DropPartition"),
        ("TRUNCATE PARTITION ALL", "TruncatePartition"),
        ("EXCHANGE PARTITION p WITH TABLE u", "ExchangePartition"),
        ("DISCARD TABLESPACE", "MaintainStorage"),
        ("ALGORITHM = COPY", "Algorithm"),
        ("LOCK NONE", "Lock"),
        ("ORDER BY a", "OrderBy"),
        ("SOMETHING NEW (1, 2)", "Other"),
    ];
    let clauses = cases.map(|it| it.0).join(", ");
    let sql = format!("ALTER TABLE t {clauses} REMOVE PARTITIONING");
    let found = parse(&sql).clauses.into_iter().map(|it| {
        let action = format!("{:?}", it.action);
        (
            text(&sql, it.span),
            action.split('(').next().unwrap().to_owned(),
        )
    });
    let expected = cases
        .into_iter()
        .chain([("REMOVE PARTITIONING", "RemovePartitioning")]);
    assert_eq!(
        Vec::from_iter(found),
        Vec::from_iter(expected.map(|it| (it.0, it.1.to_owned())))
    );
}

#[test]
fn column_attributes_are_not_confused_with_keywords_in_comments_checks_or_references() {
    for (definition, expected) in [
        (
            "c INT(5) ZEROFILL AUTO_INCREMENT PRIMARY KEY",
            "unsigned numbered key",
        ),
        ("c SERIAL", "numbered key"),
        ("c INT SERIAL DEFAULT VALUE", "numbered key"),
        ("c INT AS (a + 1) STORED", "generated"),
        ("c TIMESTAMP ON UPDATE NOW()", "updated"),
        ("c SET('a') CHARACTER SET latin1", "charset"),
        ("c VARCHAR(9) BYTE", "charset"),
        ("c CHAR ASCII NOT NULL", "charset"),
        ("c TEXT BINARY UNICODE", "charset"),
        ("c TEXT CONSTRAINT ascii CHECK (ASCII(c)) AFTER byte", ""),
        (
            "c INT COMMENT 'UNIQUE' CHECK (CAST(c AS UNSIGNED)) AFTER auto_increment",
            "",
        ),
        ("c INT CONSTRAINT serial CHECK (c) PARTITION BY KEY (c)", ""),
        (
            "c INT REFERENCES serial (a) ON UPDATE SET NULL",
            "references",
        ),
    ] {
        let sql = format!("ALTER TABLE t ADD {definition}");
        let statement = parse(&sql);
        let it = items(&statement)[0].column().unwrap();
        let attributes = [
            (it.is_unsigned, "unsigned"),
            (it.is_numbered, "numbered"),
            (it.is_key, "key"),
            (it.is_generated, "generated"),
            (it.has_on_update, "updated"),
            (it.encoding.charset.is_some(), "charset"),
            (it.references.is_some(), "references"),
        ];
        let found = attributes.iter().filter(|it| it.0).map(|it| it.1);
        assert_eq!(Vec::from_iter(found).join(" "), expected, "{sql}");
    }
}

#[test]
fn create_table_is_parsed_into_columns_constraints_and_table_options() {
    let constraint = "CONSTRAINT `f` FOREIGN KEY i (A, b) REFERENCES s.p (x, `Y`) ON UPDATE CASCADE ON DELETE SET NULL";
    let sql = format!(
        "CREATE TABLE t (engine CHAR(9) DEFAULT f(1, 2) NOT NULL, UNIQUE u (engine(3) DESC, (a + 1)), {constraint}, CHECK (a > 0)) \
         ENGINE MyISAM /*!50100 PARTITION BY KEY (engine) (PARTITION p DATA DIRECTORY = '/d') */"
    );
    let statement = parse(&sql);
    let [column, index, foreign, check] = items(&statement) else {
        panic!("{statement:?}");
    };
    let column = column.column().unwrap();
    assert_eq!((column.type_name.as_str(), column.size), ("CHAR", Some(9)));
    assert_eq!(text(&sql, column.default.unwrap()), "f(1, 2)");
    let part = KeyPart {
        column: "engine".to_owned(),
        prefix: Some(3),
    };
    let expected = ItemKind::Index {
        is_primary: false,
        is_unique: true,
        parts: vec![Some(part), None],
    };
    assert_eq!((&index.kind, &check.kind), (&expected, &ItemKind::Check));
    let names =
        [index, foreign, check].map(|it| it.name.as_ref().map_or(String::new(), Name::text));
    assert_eq!(names, ["u", "f", ""]);
    assert_eq!(text(&sql, foreign.span), constraint);
    let key = statement.foreign_keys().next().unwrap();
    assert_eq!(
        [&key.columns[..], &key.parent_columns].concat(),
        ["a", "b", "x", "y"]
    );
    assert_eq!(dotted([&key.parent]), "s.p");
    assert_eq!(
        (key.on_delete, key.on_update),
        (OnChange::SetNull, OnChange::Cascade)
    );
    let options = statement
        .options()
        .map(|it| (text(&sql, it.span), it.is_of_partition));
    assert_eq!(
        Vec::from_iter(options),
        [("ENGINE MyISAM", false), ("DATA DIRECTORY = '/d'", true)]
    );
}

#[test]
fn the_query_of_create_table_as_select_is_extracted() {
    for (rest, query, on_duplicate) in [
        (
            "(a INT) IGNORE AS SELECT 1",
            "SELECT 1",
            Some(Keyword::Ignore),
        ),
        ("((TABLE u))", "((TABLE u))", None),
        (
            "REPLACE VALUES ROW(1)",
            "VALUES ROW(1)",
            Some(Keyword::Replace),
        ),
    ] {
        let sql = format!("CREATE TABLE t {rest}");
        let found = parse(&sql).query.unwrap();
        assert_eq!(
            (text(&sql, found.span), found.on_duplicate),
            (query, on_duplicate)
        );
    }
    for sql in ["CREATE TABLE t LIKE s.u", "CREATE TABLE t (LIKE s.u)"] {
        assert_eq!(dotted(&parse(sql).like), "s.u");
    }
}

#[test]
fn create_trigger_is_parsed_into_definer_event_and_body() {
    for definer in [
        "DEFINER=`u`@`%`",
        "DEFINER = CURRENT_USER()",
        "DEFINER = 'u'",
    ] {
        let sql =
            format!("CREATE {definer} TRIGGER g BEFORE UPDATE ON t FOR EACH ROW BEGIN DO 1; END");
        let statement = parse(&sql);
        assert_eq!(text(&sql, statement.definer.unwrap().0), definer);
        let trigger = statement.trigger.unwrap();
        assert_eq!(
            (trigger.event, text(&sql, trigger.body)),
            (Keyword::Update, "BEGIN DO 1; END")
        );
    }
}

const PIECES: &str = "ADD DROP CHANGE RENAME COLUMN CONSTRAINT FOREIGN KEY REFERENCES INDEX ON DEFINER DEFAULT DATA \
    DIRECTORY ENGINE PARTITION BY AFTER SELECT LIKE TABLE TRIGGER EACH ROW a `b` 'c' 1 ( ) , . = ; * / /*! '";

proptest! {
    #![proptest_config(ProptestConfig { cases: 5_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn parsed_clause_ranges_stay_within_the_input_for_arbitrary_ddl(
        head in select(vec!["CREATE", "CREATE TABLE t", "ALTER TABLE t", "CREATE INDEX i", "DROP"]),
        pieces in vec(select(Vec::from_iter(PIECES.split(' '))), 0..12),
    ) {
        let (sql, options) = (format!("{head} {}", pieces.join(" ")), LexOptions::default());
        for clause in parse(&sql).clauses {
            prop_assert!(sql.get(clause.span.start..clause.span.end).is_some());
        }
        changed_tables(sql.as_bytes(), &options);
        TableChange::parse(&sql, &options);
        Divergence::find(&sql, &options);
    }
}

#[test]
fn the_tables_that_a_ddl_statement_changes_are_extracted() {
    for (sql, tables) in [
        ("TRUNCATE t", "t"),
        ("TRUNCATE TABLE s.t", "s.t"),
        (
            "DROP TABLE IF EXISTS a, `b` /* generated by server */",
            "a b",
        ),
        ("RENAME TABLE a TO b, c TO d", "a b c d"),
        ("ALTER TABLE a ADD orders INT, ADD INDEX (x)", "a"),
        ("ALTER TABLE a EXCHANGE PARTITION p WITH TABLE b", "a b"),
        (
            "CREATE TABLE IF NOT EXISTS a (x INT REFERENCES b (x) ON DELETE CASCADE)",
            "a b",
        ),
        ("ALTER TABLE a RENAME KEY x TO y, RENAME TO s.b", "a s.b"),
        ("CREATE TABLE a LIKE b", "a"),
        ("CREATE TABLE a (x INT) AS TABLE b", "a b"),
        ("ALTER TABLE a TRUNCATE PARTITION p", "a"),
        ("ALTER VSCHEMA DROP TABLE a", ""),
        (
            "CREATE DEFINER=`u`@`%` TRIGGER g AFTER INSERT ON a FOR EACH ROW DO 0",
            "a",
        ),
        ("CREATE INDEX i ON a (x)", "a"),
        ("CREATE VIEW v AS SELECT 1 FROM a JOIN b ON c", ""),
        ("DROP TEMPORARY TABLE a", ""),
        ("ANALYZE TABLE a", ""),
    ] {
        let found = changed_tables(sql.as_bytes(), &LexOptions::default()).into_iter();
        let names = found.map(|(schema, table)| match schema {
            Some(schema) => format!("{schema}.{table}"),
            None => table,
        });
        assert_eq!(Vec::from_iter(names).join(" "), tables, "{sql}");
    }
}
