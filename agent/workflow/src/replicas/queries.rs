//! Builds the queries that compare one table on two servers, and interprets their results. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use vt_client::Row;
use vt_planner::sharding::Column;
use vt_sql::{base_table::NOT_A_VIEW, value::json_hash};

use crate::{
    frame::session::text,
    plan::{
        key::Key,
        table::{Name, Table, joined, quoted, type_name},
    },
};

/// The maximum number of differing rows that are reported for one table.
pub const NAMED_MAX: usize = 10;
/// The row limit of a query. It is well above a range's size, because the replica may have many more rows there.
const ROWS_MAX: usize = 50_000;
/// The number of hash buckets in which the rows of a table without a usable key are compared.
const BUCKETS: u32 = 16_384;
const DESCRIPTION_LENGTH_MAX: usize = 300;

pub struct Queries {
    /// The key by which the table is read in ranges. None: it has no usable one.
    pub key: Option<Key>,
    source: String,
    hash: String,
    /// The columns that identify a row in messages if there is no usable key.
    label: Vec<Column>,
}

/// An SQL expression whose bytes are different for every distinct value of the column. JSON is only its text.
fn bytes(column: &Column) -> String {
    let name = quoted(&column.name);
    match type_name(column) {
        // Cast to DOUBLE, because MySQL converts a FLOAT to text with only six significant digits.
        "float" | "double" => format!("CAST(CAST({name} AS DOUBLE) AS BINARY)"),
        "bit" | "enum" | "set" => format!("CAST(CAST({name} AS UNSIGNED) AS BINARY)"),
        // Long values are not cast, because CAST returns NULL above max_allowed_packet.
        kind if kind.ends_with("blob") || kind.ends_with("text") || kind == "json" => name,
        _ => format!("CAST({name} AS BINARY)"),
    }
}

fn described(row: &str, is_on: [bool; 2]) -> String {
    let what = match is_on {
        [true, false] => "missing on the replica",
        [false, true] => "only on the replica",
        _ => "has other values",
    };
    format!("{row:.DESCRIPTION_LENGTH_MAX$}: {what}")
}

fn shown(value: Option<&[u8]>) -> String {
    match value.map(|it| (it, std::str::from_utf8(it))) {
        None => "NULL".to_owned(),
        Some((_, Ok(text))) if !text.contains(char::is_control) => {
            format!("'{}'", text.replace('\'', "''"))
        }
        Some((bytes, _)) => vt_sql::value::string("binary", bytes),
    }
}

impl Queries {
    /// `stored` names the columns that are not virtual, each with its `COLUMN_KEY`.
    pub fn new(name: &Name, table: &Table, stored: &[[String; 2]]) -> Self {
        let columns = || stored.iter().filter_map(|[name, _]| table.column(name));
        let values = columns().map(|it| match type_name(it) {
            "json" => json_hash(&quoted(&it.name)),
            _ => bytes(it),
        });
        let sums = joined(values.map(|it| format!(", IFNULL(CRC32({it}), -1)")), "");
        let primary = stored.iter().filter(|it| it[1] == "PRI");
        let mut label = Vec::from_iter(primary.filter_map(|it| table.column(&it[0])).cloned());
        if label.is_empty() {
            label.extend(columns().take(4).cloned());
        }
        let key = Key::candidates(table).next();
        Self {
            source: match &key {
                Some(key) => format!("{name} FORCE INDEX ({})", quoted(&key.index)),
                None => format!("{name} {NOT_A_VIEW}"),
            },
            hash: format!(
                "CAST(CONV(LEFT(SHA2(CONCAT_WS(',', ''{sums}), 256), 15), 16, 10) AS UNSIGNED)"
            ),
            key,
            label,
        }
    }

    /// The query for the last key of the range of `rows` rows after `from`.
    pub fn range_end(&self, key: &Key, from: Option<&str>, rows: u64) -> String {
        let (items, condition) = (key.select(), key.is_within(from, None));
        format!(
            "SELECT {items} FROM {} WHERE {condition} ORDER BY {} LIMIT 1 OFFSET {}",
            self.source,
            key.names(),
            rows - 1
        )
    }

    /// The query for the row count and the sum of row hashes. With XOR, two equal rows would cancel out.
    pub fn total(&self, condition: &str) -> String {
        format!(
            "SELECT COUNT(*), SUM({}) FROM {} WHERE {condition}",
            self.hash, self.source
        )
    }

    /// The query for a hash of each row by its key or, without a key, of each bucket.
    pub fn digests(&self, condition: &str) -> String {
        let Self { source, hash, .. } = self;
        match &self.key {
            Some(key) => format!(
                "SELECT {}, {hash} FROM {source} WHERE {condition} LIMIT {ROWS_MAX}",
                key.select()
            ),
            None => format!(
                "SELECT {hash} % {BUCKETS}, SUM({hash}) FROM {source} WHERE {condition} GROUP BY 1"
            ),
        }
    }

    /// The keys or hash buckets that differ between the primary's and the replica's result of [`Self::digests`].
    pub fn differing(&self, answers: &[Vec<Row>; 2]) -> BTreeSet<String> {
        let [primary, replica] = answers
            .each_ref()
            .map(|rows| BTreeSet::from_iter(rows.iter()));
        let name = |row: &&Row| match &self.key {
            Some(key) => key.of_result(row.as_slice()).unwrap_or_default(),
            None => text(row.first()),
        };
        primary.symmetric_difference(&replica).map(name).collect()
    }

    pub fn rows_in(&self, buckets: &BTreeSet<String>) -> String {
        let Self { source, hash, .. } = self;
        let label = joined(
            self.label
                .iter()
                .map(|it| format!(", LEFT({}, 64)", bytes(it))),
            "",
        );
        let buckets = joined(buckets.iter().take(NAMED_MAX), ",");
        format!(
            "SELECT {hash}{label} FROM {source} WHERE {hash} % {BUCKETS} IN ({buckets}) LIMIT {ROWS_MAX}"
        )
    }

    /// Describes the rows that differ between the primary's and the replica's result of [`Self::rows_in`].
    pub fn describe_rows(&self, answers: &[Vec<Row>; 2]) -> Vec<String> {
        if answers.iter().any(|it| it.len() == ROWS_MAX) {
            return vec![
                "the rows cannot be named, because the table is large and has no usable key"
                    .to_owned(),
            ];
        }
        let mut counts = BTreeMap::<&Row, [u64; 2]>::new();
        for (side, rows) in answers.iter().enumerate() {
            for row in rows {
                counts.entry(row).or_default()[side] += 1;
            }
        }
        let mut found = BTreeMap::<String, [bool; 2]>::new();
        for (row, [primary, replica]) in counts.into_iter().filter(|(_, it)| it[0] != it[1]) {
            let values = self.label.iter().zip(&row[1..]);
            let label = joined(
                values.map(|(it, value)| format!("{} = {}", it.name, shown(value.as_deref()))),
                ", ",
            );
            found.entry(label).or_default()[usize::from(replica > primary)] = true;
        }
        found
            .iter()
            .take(NAMED_MAX)
            .map(|(row, is_on)| described(row, *is_on))
            .collect()
    }
}

/// Describes how one row differs between the primary and the replica. None if it is equal.
pub fn describe_row(key: &Key, row: &str, answers: &[Vec<Row>; 2]) -> Option<String> {
    (answers[0] != answers[1]).then(|| {
        described(
            &key.describe(row),
            answers.each_ref().map(|it| !it.is_empty()),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::table::tests::table;

    fn queries(unique: &[&str]) -> Queries {
        Queries::new(
            &Name::new("s", "t"),
            &table(&["id int"], unique),
            &[["id".to_owned(), String::new()]],
        )
    }

    fn rows(all: &[[&'static str; 2]]) -> Vec<Row> {
        all.iter()
            .map(|row| row.iter().map(|it| Some((*it).into())).collect())
            .collect()
    }

    #[test]
    fn changed_missing_and_extra_rows_are_found_as_differing_keys() {
        let answers = [
            rows(&[["1", "a"], ["2", "b"], ["3", "c"]]),
            rows(&[["4", "d"], ["2", "x"], ["1", "a"]]),
        ];
        assert_eq!(
            Vec::from_iter(queries(&["id"]).differing(&answers)),
            ["2", "3", "4"]
        );
    }

    #[test]
    fn duplicate_rows_in_a_table_without_a_key_are_compared_by_their_count() {
        let answers = [
            rows(&[["a", "1"], ["b", "2"], ["c", "3"]]),
            rows(&[["a", "1"], ["a", "1"], ["x", "2"], ["c", "3"]]),
        ];
        assert_eq!(
            queries(&[]).describe_rows(&answers),
            [
                "id = '1': only on the replica",
                "id = '2': has other values"
            ]
        );
    }
}
