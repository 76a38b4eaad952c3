//! Tests very long statements. If parsing took quadratic time, this test would run for minutes.

use super::parse_in;
use crate::syntax::names::Names;

const PARTS: usize = 50_000;

/// Statement patterns, each with a prefix, a repeated part, a middle, a second repeated part and a suffix.
const FORMS: [[&str; 5]; 15] = [
    [
        "INSERT INTO t VALUES (1)",
        ", (1, 'a', b, NOW())",
        "",
        "",
        "",
    ],
    [
        "SELECT a FROM t WHERE a IN (1",
        ", b",
        ")",
        " AND b = c",
        "",
    ],
    [
        "WITH a AS (SELECT 1)",
        ", a AS (TABLE b)",
        " SELECT a FROM b WHERE a = 1",
        " AND c",
        "",
    ],
    ["SELECT a AS z", ", a b", " FROM t ORDER BY b", ", c", ""],
    ["SELECT a AS z", ", a b", " FROM t GROUP BY b", ", c", ""],
    [
        "SELECT a FROM t",
        " UNION SELECT a FROM t",
        "",
        " UNION ALL SELECT b FROM u",
        "",
    ],
    [
        "SELECT 1 FROM t WHERE a",
        " AND EXISTS (SELECT 1 FROM u WHERE a = t.a)",
        "",
        "",
        "",
    ],
    [
        "SELECT a",
        ", c",
        " FROM t JOIN u USING (b",
        ", d",
        ") JOIN v USING (d)",
    ],
    ["SELECT a", ", b", " FROM (SELECT a", ", c", " FROM t) x"],
    ["UPDATE t SET a = 1", ", b = 2", " WHERE a", " OR b", ""],
    [
        "DELETE FROM a",
        ", b",
        " USING t JOIN u WHERE a",
        " = b AND c",
        "",
    ],
    [
        "INSERT INTO t (a",
        ", b",
        ") VALUES (1) AS n ON DUPLICATE KEY UPDATE a = b",
        " + c",
        "",
    ],
    ["SELECT CASE", " WHEN a THEN b", " END, 'a'", " 'b'", ""],
    ["SELECT a", " + b", ", a", " || b", ""],
    ["SELECT f(a", ", b", ") OVER (ORDER BY a", ", b", ") FROM t"],
];

#[test]
fn very_long_statements_do_not_take_quadratic_time() {
    for [start, part, middle, other, end] in FORMS {
        let sql = [
            start,
            &part.repeat(PARTS),
            middle,
            &other.repeat(PARTS),
            end,
        ]
        .concat();
        let tree = parse_in(&sql, "").unwrap_or_else(|error| panic!("{error} in {sql:.40}"));
        let names = Names::of(&tree, sql.as_bytes(), &());
        assert!(!names.blocks.is_empty());
    }
}
