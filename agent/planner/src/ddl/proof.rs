//! The conditions that a table's existing rows must meet before it gets a new vschema entry, and the queries that check
//! them.

use vt_sql::splice::{qualified, quoted, quoted_name};
use vt_vschema::{
    TableVindex,
    vindex::{Destination, KeyspaceId, Value},
};

use super::check::{COPY_ADVICE, TableFacts};
use crate::sharding::ColumnKind;

const WORKFLOW_ADVICE: &str =
    "On one replica set, `vtctl keyspace shard --vschema FILE` does the copy";

/// A condition that a table's existing rows must meet before it gets a new vschema entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof<'a> {
    /// Each row is in the shard that this vindex maps it to.
    Placed(&'a TableVindex),
    /// All rows are in the shard that owns this keyspace id.
    InShard(&'a KeyspaceId),
    /// Every shard has all the rows.
    Copied,
    /// This lookup vindex's table has an entry for each row's value.
    LookedUp(&'a TableVindex),
}

impl Proof<'_> {
    /// The error message for a table that fails this check.
    pub fn failure(&self, facts: &TableFacts) -> String {
        let table = facts.name();
        match self {
            Proof::Placed(vindex) => format!(
                "{table} has rows in shards where vindex {} would not find them; {COPY_ADVICE}. {WORKFLOW_ADVICE}",
                vindex.name
            ),
            Proof::InShard(_) => format!(
                "{table} has rows outside the shard that it would be pinned to; {COPY_ADVICE}. {WORKFLOW_ADVICE}"
            ),
            Proof::Copied => format!(
                "{table} has different rows in different shards, so it cannot become a reference table; {COPY_ADVICE}. {WORKFLOW_ADVICE}"
            ),
            Proof::LookedUp(vindex) => format!(
                "{table} has rows that are missing from the table of lookup vindex {}, so queries would miss them. Fill that table first, or {COPY_ADVICE}. {WORKFLOW_ADVICE}",
                vindex.name
            ),
        }
    }

    /// A query that samples the vindex columns of a shard's rows, sorted by `order`.
    pub fn sample_query(
        vindex: &TableVindex,
        facts: &TableFacts,
        schema: &str,
        order: &str,
    ) -> Vec<u8> {
        let item = |name: &String| {
            let column = quoted(name.as_bytes());
            if facts
                .column(name)
                .is_some_and(|it| !it.collation.is_empty())
            {
                [b"CAST(CONVERT(", &column[..], b" USING utf8mb4) AS BINARY)"].concat()
            } else {
                column
            }
        };
        let items: Vec<_> = vindex.columns.iter().map(item).collect();
        [
            b"SELECT ",
            &items.join(&b", "[..])[..],
            b" FROM ",
            &qualified(schema, &facts.name),
            b" ",
            order.as_bytes(),
        ]
        .concat()
    }

    /// A query that counts the distinct rows of `columns` plus `others` in a table, and checksums `columns`.
    pub fn count_query(table: &[u8], columns: &[String], others: &[String]) -> Vec<u8> {
        let names = |all: &[String]| Vec::from_iter(all.iter().map(|it| quoted_name(it)));
        let (columns, others) = (names(columns), names(others));
        let texts = (0..columns.len()).map(|it| format!("CONVERT(c{it} USING utf8mb4)"));
        let items = columns
            .iter()
            .chain(&others)
            .enumerate()
            .map(|(at, it)| format!("{it} AS c{at}"));
        let head = format!(
            "SELECT COUNT(*), COALESCE(SUM(CRC32(CONCAT_WS(',', {}))), 0) FROM (SELECT DISTINCT {} FROM ",
            Vec::from_iter(texts).join(", "),
            Vec::from_iter(items).join(", ")
        );
        let tail = format!(
            " WHERE {} IS NOT NULL) AS d",
            columns.join(" IS NOT NULL AND ")
        );
        [head.as_bytes(), table, tail.as_bytes()].concat()
    }

    /// The keyspace id of a row from [`Proof::sample_query`]. `None` if the vindex cannot map it.
    pub fn place(
        vindex: &TableVindex,
        facts: &TableFacts,
        row: &[Option<Vec<u8>>],
    ) -> Option<KeyspaceId> {
        let mut values = Vec::new();
        for (name, field) in vindex.columns.iter().zip(row) {
            let (kind, Some(bytes)) = (facts.column(name)?.kind, field.as_deref()) else {
                values.push(Value::Null);
                continue;
            };
            let digits = || std::str::from_utf8(bytes).ok();
            values.push(match kind {
                ColumnKind::Integer { .. } => match digits()?.parse() {
                    Ok(number) => Value::Signed(number),
                    Err(_) => Value::Unsigned(digits()?.parse().ok()?),
                },
                _ => kind.is_string().then_some(Value::Bytes(bytes))?,
            });
        }
        match vindex.vindex.function()?.map(&values) {
            Destination::One(id) => Some(id),
            _ => None,
        }
    }
}
