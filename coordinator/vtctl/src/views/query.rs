//! The routers' statistics for one normalized statement: parsing, merging and printing them.

use std::collections::BTreeMap;

use anyhow::Context as _;
use mysql_async::Row;
use serde::Serialize;
pub use vt_proto::text::microseconds_text as time;
use vt_proto::text::rate_text;

use crate::output::{or_dash, table};

/// The maximum number of characters of a statement in a table. The JSON output has the full text.
const TEXT_CHARS_MAX: usize = 100;
/// How much of a statement's text a router keeps.
const SHOWN_BYTES_MAX: usize = 1_024;

/// Statistics of one normalized statement. Times are in microseconds. Percentiles can be up to 25 % too high, and are
/// the maximum over all routers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Query {
    /// The statement without literals. Empty for the total of those that a router has dropped from its statistics.
    pub query: String,
    pub database: String,
    pub user: String,
    pub count: u64,
    pub errors: u64,
    pub rows: u64,
    pub affected_rows: u64,
    pub total_us: u64,
    pub average_us: u64,
    pub p95_us: u64,
    pub p99_us: u64,
    pub longest_us: u64,
    /// The number of shards queried, summed over all executions.
    pub shards: u64,
    /// The number of rows transferred between replica sets.
    pub rows_shipped: u64,
    /// A hint on how to avoid querying all shards.
    pub advice: Option<String>,
    /// The id by which rules name the statement.
    pub id: Option<String>,
    /// For how long connections were held for it and for the transactions that began with it, also by those that run.
    pub held_us: u64,
    /// The connections that they hold now.
    pub connections: u64,
    /// When one of the running routers first saw it.
    pub first_seen_unix_ms: Option<u64>,
}

/// Parses a row of `SHOW VITRAIL QUERIES`.
impl TryFrom<Row> for Query {
    type Error = anyhow::Error;

    fn try_from(row: Row) -> anyhow::Result<Self> {
        let text = |name: &str| {
            let value: Option<Vec<u8>> = row.get(name);
            let bytes =
                value.with_context(|| format!("the router's result has no column {name}"))?;
            anyhow::Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let number = |name: &str| {
            let value: Option<u64> = row.get_opt(name).and_then(Result::ok);
            value.with_context(|| format!("the router's result has no number in column {name}"))
        };
        let count = number("Count")?;
        Ok(Self {
            query: text("Query")?,
            database: text("db")?,
            user: text("User")?,
            count,
            errors: number("Errors")?,
            rows: number("Rows")?,
            affected_rows: number("Affected_rows")?,
            total_us: number("Total_us")?,
            average_us: number("Average_us")?,
            p95_us: number("P95_us")?,
            p99_us: number("P99_us")?,
            longest_us: number("Longest_us")?,
            shards: number("Shards")?,
            rows_shipped: number("Rows_shipped")?,
            advice: text("Advice").ok().filter(|it| !it.is_empty()),
            id: text("Id").ok().filter(|it| !it.is_empty()),
            held_us: number("Held_us")?,
            connections: number("Connections")?,
            first_seen_unix_ms: number("First_seen_unix_ms").ok(),
        })
    }
}

/// The coordinators know less than a router: the 99th percentile stands for the 95th and for the longest time, and the
/// rows include those that were changed.
impl From<vt_proto::wire::StatementKind> for Query {
    fn from(it: vt_proto::wire::StatementKind) -> Self {
        Self {
            query: it.text,
            database: it.database,
            user: it.user,
            count: it.count,
            errors: it.errors,
            rows: it.rows,
            affected_rows: 0,
            total_us: it.total_us,
            average_us: it.total_us / it.count.max(1),
            p95_us: it.p99_us,
            p99_us: it.p99_us,
            longest_us: it.p99_us,
            shards: it.count + it.further_shards,
            rows_shipped: it.rows_shipped,
            advice: super::unless_empty(it.advice),
            id: super::unless_empty(it.id),
            held_us: it.held_us,
            connections: it.connections,
            first_seen_unix_ms: Some(it.first_seen_unix_ms),
        }
    }
}

/// Merges the statistics of several routers that have the same statement, database and user.
pub fn merge(queries: Vec<Query>) -> Vec<Query> {
    let mut sums: BTreeMap<_, Query> = BTreeMap::new();
    for query in queries {
        let key = (
            query.query.clone(),
            query.database.clone(),
            query.user.clone(),
            // Long statements can differ after the part that is shown.
            query
                .id
                .clone()
                .filter(|_| query.query.len() >= SHOWN_BYTES_MAX),
        );
        match sums.get_mut(&key) {
            Some(sum) => sum.add(&query),
            None => drop(sums.insert(key, query)),
        }
    }
    sums.into_values().collect()
}

impl Query {
    fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.errors += other.errors;
        self.rows += other.rows;
        self.affected_rows += other.affected_rows;
        self.total_us += other.total_us;
        self.average_us = self.total_us / self.count.max(1);
        self.p95_us = self.p95_us.max(other.p95_us);
        self.p99_us = self.p99_us.max(other.p99_us);
        self.longest_us = self.longest_us.max(other.longest_us);
        self.shards += other.shards;
        self.rows_shipped += other.rows_shipped;
        self.held_us += other.held_us;
        self.connections += other.connections;
        self.first_seen_unix_ms = self.first_seen_unix_ms.min(other.first_seen_unix_ms);
        if self.id.is_none() {
            self.id.clone_from(&other.id);
        }
        if self.advice.is_none() {
            self.advice.clone_from(&other.advice);
        }
    }
}

/// Formats one line per statement. Shard statistics go in a second table, as a single one would be too wide.
pub fn summary(queries: &[Query]) -> String {
    let row = |query: &Query| {
        [
            shown(&query.query),
            query.database.clone(),
            query.user.clone(),
            query.count.to_string(),
            query.errors.to_string(),
            (query.rows + query.affected_rows).to_string(),
            time(query.total_us),
            time(query.average_us),
            time(query.p99_us),
            query.connections.to_string(),
            or_dash(query.id.as_deref()),
        ]
    };
    let all = table(
        [
            "QUERY", "DATABASE", "USER", "COUNT", "ERRORS", "ROWS", "TOTAL", "AVERAGE", "P99",
            "NOW", "ID",
        ],
        queries.iter().map(row),
    );
    let scattered = Vec::from_iter(queries.iter().filter(|it| it.shards > it.count));
    if scattered.is_empty() {
        return all;
    }
    format!("{all}\n\n{}", costs(&scattered))
}

fn costs(queries: &[&Query]) -> String {
    let row = |query: &&Query| {
        [
            shown(&query.query),
            query.database.clone(),
            query.user.clone(),
            rate_text(query.shards as f64 / query.count.max(1) as f64),
            query.rows_shipped.to_string(),
            or_dash(query.advice.as_deref()),
        ]
    };
    table(
        ["QUERY", "DATABASE", "USER", "SHARDS", "SHIPPED", "ADVICE"],
        queries.iter().map(row),
    )
}

fn shown(text: &str) -> String {
    if text.is_empty() {
        return "(others)".to_owned();
    }
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str, user: &str, count: u64, total_us: u64) -> Query {
        Query {
            query: text.to_owned(),
            database: "shop".to_owned(),
            user: user.to_owned(),
            count,
            errors: 1,
            rows: count,
            affected_rows: 0,
            total_us,
            average_us: total_us / count,
            p95_us: total_us / 4,
            p99_us: total_us / 3,
            longest_us: total_us / 2,
            shards: count,
            rows_shipped: 0,
            advice: None,
            id: None,
            held_us: 0,
            connections: 0,
            first_seen_unix_ms: None,
        }
    }

    #[test]
    fn statistics_from_several_routers_are_merged_by_statement_and_user() {
        let merged = merge(vec![
            query("SELECT ?", "app", 2, 1_200),
            query("SELECT ?", "report", 1, 5),
            query("SELECT ?", "app", 4, 600),
        ]);
        let [app, report] = merged.as_slice() else {
            panic!("{merged:?}");
        };
        assert_eq!((report.user.as_str(), report.count), ("report", 1));
        let figures = [
            app.count,
            app.errors,
            app.rows,
            app.total_us,
            app.average_us,
        ];
        assert_eq!(figures, [6, 2, 6, 1_800, 300]);
        assert_eq!([app.p95_us, app.p99_us, app.longest_us], [300, 400, 600]);
    }

    #[test]
    fn only_multi_shard_statements_are_listed_in_the_shard_statistics() {
        let (plain, single) = (query("a", "app", 2, 10), query("b", "app", 1, 10));
        let scattered = Query {
            shards: 32,
            rows_shipped: 700,
            advice: Some("narrow".to_owned()),
            ..plain.clone()
        };
        assert!(!summary(std::slice::from_ref(&plain)).contains("SHARDS"));
        let text = summary(&merge(vec![plain, scattered, single]));
        let (_, second) = text.split_once("ADVICE").unwrap();
        assert_eq!(
            Vec::from_iter(second.split_whitespace()),
            ["a", "shop", "app", "8.5", "700", "narrow"]
        );
    }

    #[test]
    fn long_query_texts_are_truncated_and_durations_are_printed_with_units() {
        let long = "é".repeat(TEXT_CHARS_MAX + 1);
        assert_eq!(shown(&long).chars().count(), TEXT_CHARS_MAX + 3);
        assert_eq!(shown(""), "(others)");
        let times = [999, 1_500, 2_340_000].map(time);
        assert_eq!(times, ["999 us", "1.5 ms", "2.3 s"]);
    }
}
