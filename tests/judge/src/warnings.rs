//! The warnings and notes of a statement, by level and code. Their numbers and texts depend on how rows are divided.

use std::collections::BTreeSet;

use anyhow::Result;
use mysql_async::Conn;
use vt_sql::LexOptions;
use vt_sql::syntax::{Modes, NodeKind, parse};

use crate::statement_result::{Cells, run};

/// Each like `Warning 1292`.
pub type Warnings = BTreeSet<String>;

/// The codes that MySQL raises while it computes an expression from a row: conversions, and a division by zero.
const OF_EVALUATION: [&str; 4] = ["1292", "1365", "4095", "4096"];
/// Those that it raises when it converts a value to the type of an index that it searches.
const OF_INDEXES: [&str; 3] = ["1264", "1265", "1366"];
/// Raised if the plan sorts JSON arrays or objects, which it may do to find equal rows.
const OF_SORTED_JSON: &str = "1235";
const ZERO_DATE: &str = " for a copied zero date";
/// The differences that the manual lists. Reports count them. The router rewrites some clauses, and runs some conditions of
/// writes in an earlier query, which loses the warnings about their text. It copies a zero date, and a byte that is no
/// character, in forms of which MySQL warns.
pub const DOCUMENTED: [&str; 7] = [
    "Warning 1052 only on one server",
    "Warning 1235 only on one server",
    "Warning 1300 only on one server",
    "Warning 1287 only on one server",
    "Warning 3720 only on one server",
    "Warning 1292 for a copied zero date only over shards",
    "Warning 1300 only over shards",
];

/// Those of the connection's last statement.
pub async fn read(conn: &mut Conn) -> Result<Warnings> {
    if conn.get_warnings() == 0 {
        return Ok(Warnings::new());
    }
    Ok(of_rows(&run(conn, b"SHOW WARNINGS").await?.into_rows()))
}

/// From the rows of SHOW WARNINGS.
pub fn of_rows(rows: &[Cells]) -> Warnings {
    let name = |row: &Cells| {
        let cells = Vec::from_iter(row.iter().take(2).flatten().cloned());
        let name = String::from_utf8_lossy(&cells.join(&b' ')).into_owned();
        let text = row.last().cloned().flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        if is_of_zero_date(&text) {
            return name + ZERO_DATE;
        }
        name
    };
    rows.iter().map(name).collect()
}

/// Whether the text is that for a zero date that is stored in a temporary table, or in the planner's columns z0, z1 and so on.
fn is_of_zero_date(text: &str) -> bool {
    let column = text.split_once("value: '0' for column 'z").map(|it| it.1);
    column.is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()))
        || text.contains("value: '0000-00-00") && text.contains("for column")
}

/// The warnings that only one side has, without those that MySQL raises or not depending on its plan.
pub fn differences(sql: &str, expected: &Warnings, found: &Warnings) -> Vec<String> {
    let missing = expected.difference(found).map(|it| (it, "on one server"));
    let extra = found.difference(expected).map(|it| (it, "over shards"));
    let all = missing
        .chain(extra)
        .filter(|it| !depends_on_plan(sql, it.0));
    all.map(|(name, place)| format!("{name} only {place}"))
        .collect()
}

fn depends_on_plan(sql: &str, warning: &str) -> bool {
    let Ok(tree) = parse(sql.as_bytes(), &LexOptions::default(), Modes::default()) else {
        return false;
    };
    let is_among = |codes: &[&str]| codes.iter().any(|it| warning.ends_with(it));
    let has = |is_it: fn(NodeKind) -> bool| {
        let mut nodes = tree.descendants(tree.root());
        nodes.any(|it| is_it(tree.kind(it)))
    };
    let joins = has(|it| matches!(it, NodeKind::Join(_) | NodeKind::Subquery));
    let filters = has(|it| {
        matches!(
            it,
            NodeKind::Where | NodeKind::Having | NodeKind::Limit { .. }
        )
    });
    let may_sort_groups = has(|it| {
        matches!(
            it,
            NodeKind::Select { distinct: true, .. }
                | NodeKind::GroupBy { .. }
                | NodeKind::SetOperation { .. }
        )
    });
    // In a write to one table, the codes of an index are mostly about the values that it stores.
    let is_query = tree.kind(tree.root()) == NodeKind::Query;
    is_among(&OF_EVALUATION) && (joins || filters)
        || is_among(&[OF_SORTED_JSON]) && may_sort_groups
        || is_among(&[ZERO_DATE]) && (joins || is_query)
        || is_among(&OF_INDEXES) && (joins || filters && is_query)
}
