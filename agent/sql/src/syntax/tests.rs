//! Parser tests. Their data is in `testdata/syntax`. `VT_REWRITE_CASES=1` regenerates the expected output; review the
//! diff afterwards.
#![expect(
    clippy::disallowed_methods,
    reason = "the tests read their data; the crate itself does not"
)]

mod corpus;
mod facts;
mod grouping;
mod judge;
mod long;
mod names;
mod server;

use super::{Modes, SyntaxError, Tree, parse, parse_from};
use crate::options::LexOptions;

fn parse_in(sql: &str, sql_mode: &str) -> Result<Tree, SyntaxError> {
    let options = LexOptions::default().with_sql_mode(sql_mode.as_bytes());
    parse(
        sql.as_bytes(),
        &options,
        Modes::of_sql_mode(sql_mode.as_bytes()),
    )
}

/// Compares a test data file with the content that `actual` computes from it.
fn check_file(name: &str, actual: impl Fn(&str) -> String) {
    let path = format!("testdata/syntax/{name}");
    let text = std::fs::read_to_string(&path).unwrap();
    let actual = actual(&text);
    if std::env::var_os("VT_REWRITE_CASES").is_some() {
        std::fs::write(&path, actual).unwrap();
        return;
    }
    for (index, (expected, found)) in text.lines().zip(actual.lines()).enumerate() {
        assert_eq!(found, expected, "{name}:{}", index + 1);
    }
    assert_eq!(actual.lines().count(), text.lines().count(), "{name}");
}

/// Like `check_file`, for tab-separated lines whose last field is the expected output for the fields before it.
fn check_lines(name: &str, actual: impl Fn(&[&str]) -> String) {
    check_file(name, |text| {
        let line = |line: &str| {
            if line.starts_with('#') {
                return format!("{line}\n");
            }
            let fields: Vec<_> = line.split('\t').collect();
            let given = &fields[..fields.len() - 1];
            format!("{}\t{}\n", given.join("\t"), actual(given))
        };
        text.lines().map(line).collect()
    });
}

#[test]
fn a_statement_ends_at_its_semicolon() {
    let sql = b"SELECT 1; SELECT a FROM t; SELECT";
    let (options, modes) = (LexOptions::default(), Modes::default());
    let first = parse(sql, &options, modes).unwrap();
    assert_eq!(first.span(first.root()).of(sql), b"SELECT 1");
    let second = parse_from(sql, 9, &options, modes).unwrap();
    assert_eq!(second.span(second.root()).of(sql), b"SELECT a FROM t");
    assert!(parse_from(sql, 26, &options, modes).is_err());
}

/// `SELECT NEXT n VALUES FROM sequence` is Vitess' syntax, which MySQL does not have.
#[test]
fn select_next_values_from_a_sequence_is_parsed() {
    let tree = parse_in("SELECT NEXT 5 VALUES FROM seq", "").unwrap();
    let is_next = |id: &super::NodeId| tree.kind(*id) == super::NodeKind::NextValues;
    assert_eq!(tree.descendants(tree.root()).filter(is_next).count(), 1);
}

#[test]
fn words_reserved_only_in_newer_mysql_versions_are_accepted_as_identifiers() {
    assert!(parse_in("SELECT library.a FROM t library JOIN u manual ON 1", "").is_ok());
}

#[test]
fn too_deep_nesting_is_an_error() {
    let nested = |count: usize| format!("SELECT {}1{}", "(".repeat(count), ")".repeat(count));
    let queries = |count: usize, open: &str, close: &str| {
        format!("SELECT {}1{}", open.repeat(count), close.repeat(count))
    };
    let values = |count| queries(count, "1 IN (SELECT ", ")");
    let tables = |count| queries(count, "* FROM (SELECT ", ") AS t");
    for sql in [nested(100), values(63), tables(63)] {
        assert!(parse_in(&sql, "").is_ok(), "{sql:.40}");
    }
    for sql in [
        nested(101),
        values(64),
        tables(64),
        nested(1_000_000),
        format!("SELECT {}1", "- ".repeat(1_000_000)),
        format!("SELECT {}1", "NOT ".repeat(1_000_000)),
        format!("SELECT {}1", "1 = ".repeat(1_000_000)),
        format!("SELECT {}1", "1 + 2 - ".repeat(1_000_000)),
        "SELECT (".repeat(1_000_000),
        "SELECT * FROM (".repeat(1_000_000),
        format!("SELECT * FROM {}", "(".repeat(1_000_000)),
        "WITH a AS (".repeat(1_000_000),
        "SELECT 1 UNION SELECT 1 EXCEPT ".repeat(100_000),
    ] {
        let error = parse_in(&sql, "").unwrap_err();
        assert_eq!(error.problem, super::Problem::TooDeep, "{sql:.40}");
    }
}
