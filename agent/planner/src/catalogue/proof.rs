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

/// What has to hold for the rows of a table before it gets a new entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof<'a> {
    /// Each is in the shard that this function gives.
    Placed(&'a TableVindex),
    /// All are in the shard with this keyspace id.
    InShard(&'a KeyspaceId),
    /// Each shard has all of them.
    Copied,
    /// The table of this lookup has a row for each of their values.
    LookedUp(&'a TableVindex),
}

impl Proof<'_> {
    /// The refusal if it fails.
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

    /// A query for the keys of some rows of a shard, in this order.
    pub fn sample_query(
        vindex: &TableVindex,
        facts: &TableFacts,
        schema: &str,
        order: &str,
    ) -> Vec<u8> {
        let item = |name: &String| {
            let column = quoted(name.as_bytes());
            match facts
                .column(name)
                .is_some_and(|it| !it.collation.is_empty())
            {
                true => [b"CAST(CONVERT(", &column[..], b" USING utf8mb4) AS BINARY)"].concat(),
                false => column,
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

    /// A query for the number of a table's different values in `columns` and `others`, and for a checksum of those in `columns`.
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

    /// Where a row of [`Proof::sample_query`] belongs. None: the vindex cannot find it.
    pub fn place(
        vindex: &TableVindex,
        facts: &TableFacts,
        row: &[Option<Vec<u8>>],
    ) -> Option<KeyspaceId> {
        let mut values = Vec::new();
        for (name, field) in vindex.columns.iter().zip(row) {
            let (kind, bytes) = (facts.column(name)?.kind, field.as_deref()?);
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
