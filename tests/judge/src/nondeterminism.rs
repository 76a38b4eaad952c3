//! Detects results that are not deterministic even on one server, such as which of equal strings represents a group, or
//! the order of ties. It compares with copies of the tables whose rows are in other orders.

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_sql::{
    LexOptions,
    splice::Splices,
    syntax::{Literal, Modes, NodeId, NodeKind, Operator, parse},
};

use crate::statement_result::{Cells, Difference, StatementResult, run};

/// The number of row orders that are tried.
const ORDERS: usize = 24;
/// The row orders tried if strings collate as equal. It is high, as one `A` among many `a` seldom comes first.
const ORDERS_FOR_EQUAL_TEXTS: usize = 240;

/// Errors that depend on which rows the server reads, and in which order: out of range, invalid JSON, the time limit.
const BY_CHANCE: [u16; 10] = [3024, 1690, 3140, 3141, 3143, 3146, 3156, 1292, 3854, 1242];

/// MySQL's error for comparing a time with a string that is not a valid time.
const BAD_TIME: u16 = 1525;

/// Why two results cannot be compared, if one is an error that occurs or not depending on the server's query plan.
pub fn by_chance(expected: &StatementResult, found: &StatementResult) -> Option<String> {
    // Error 1264 names the column '(null)' if a grouped AVG has overflowed the server's internal temporary table.
    if matches!(expected, StatementResult::Failed { code: 1264, message } if message.contains("column '(null)'"))
    {
        return Some("error 1264 of a temporary table, only on one server".to_owned());
    }
    [(expected, "on one server"), (found, "over shards")]
        .iter()
        .find_map(|(outcome, place)| {
            let code = outcome.code().filter(|it| BY_CHANCE.contains(it))?;
            Some(format!("error {code} only {place}"))
        })
}

/// Why results cannot be compared, if an UPDATE or DELETE fails to store a value in a column that it does not set. That
/// error comes from an index lookup, which the server uses or not depending on the row count.
pub fn by_index(sql: &str, expected: &StatementResult, found: &StatementResult) -> Option<String> {
    let is_lookup = |outcome: &StatementResult| {
        let StatementResult::Failed {
            code: 1264 | 1265 | 1366,
            message,
        } = outcome
        else {
            return None;
        };
        let column = message.rsplit_once("for column '")?.1.split_once('\'')?.0;
        let set = sql.split_once(" SET ").map_or("", |it| it.1);
        let is_set = set
            .split(" WHERE ")
            .next()?
            .contains(&format!("{column} = "));
        Some(!is_set && (sql.starts_with("UPDATE") || sql.starts_with("DELETE")))
    };
    [expected, found]
        .iter()
        .any(|it| is_lookup(it) == Some(true))
        .then(|| "a change fails where the server looks a value up in an index".to_owned())
}

fn bare(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

pub struct ReorderedTables {
    conn: Conn,
    /// The table names, qualified with their keyspaces.
    tables: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Judgement {
    Right,
    /// Undecided: the unsharded server's results vary with the row order, and the sharded result matches none of them.
    Open(String),
    /// A MySQL bug: the unsharded server also returns the sharded result, when it is made to use another plan.
    Fault,
    Wrong,
}

impl ReorderedTables {
    /// Creates empty copies of these tables. They have no keys, so rows stay in insertion order.
    pub async fn new(mut conn: Conn, tables: Vec<String>) -> Result<Self> {
        conn.query_drop(
            "DROP DATABASE IF EXISTS reordered; CREATE DATABASE reordered; USE reordered",
        )
        .await?;
        conn.query_drop("CREATE DATABASE IF NOT EXISTS derived")
            .await?;
        for table in &tables {
            conn.query_drop(format!(
                "CREATE OR REPLACE VIEW derived.{} AS SELECT * FROM {table} LIMIT 1000000",
                bare(table)
            ))
            .await?;
            conn.query_drop(format!(
                "CREATE TABLE {} AS SELECT * FROM {table} LIMIT 0",
                bare(table)
            ))
            .await?;
        }
        Ok(ReorderedTables { conn, tables })
    }

    /// Applies a SET statement, so that this session has the same settings as the compared sessions.
    pub async fn set(&mut self, sql: &str) -> Result<()> {
        Ok(self.conn.query_drop(sql).await?)
    }

    /// Classifies a result that differs from the expected one.
    pub async fn judge(
        &mut self,
        sql: &[u8],
        expected: &StatementResult,
        found: &StatementResult,
    ) -> Result<Judgement> {
        // Two different errors prove nothing: of a statement's several errors, a server reports the first it finds.
        if expected.code().is_some() && found.code().is_some() {
            return Ok(Judgement::Open(
                "a query fails with another error".to_owned(),
            ));
        }
        if let Some(reason) = by_chance(expected, found) {
            return Ok(Judgement::Open(reason));
        }
        if found.code() == Some(BAD_TIME)
            && self.run_unfiltered(sql).await?.code() == Some(BAD_TIME)
        {
            return Ok(Judgement::Open(
                "error 1525, which one server also gives if no WHERE spares it the comparison"
                    .to_owned(),
            ));
        }
        if expected.difference(found) == Some(Difference::Order)
            && let Some(is_right) = is_sorted_alike(sql, expected, found)
        {
            return Ok(if is_right {
                Judgement::Right
            } else {
                Judgement::Wrong
            });
        }
        let is_folded = !matches!(
            expected.folded().difference(&found.folded()),
            Some(Difference::Rows | Difference::Error | Difference::Columns)
        );

        let is_ordered = has_order(sql);
        let mut is_open = false;
        let text = self.for_copies(sql);
        for number in 0..if is_folded {
            ORDERS_FOR_EQUAL_TEXTS
        } else {
            ORDERS
        } {
            self.copy(&text, number).await?;
            let other = run(&mut self.conn, text.as_bytes()).await?;
            let is_like = |one: &StatementResult| match one.difference(&other) {
                None => true,
                Some(Difference::Order) => !is_ordered,
                _ => false,
            };
            if is_like(found) {
                return Ok(Judgement::Right);
            }
            is_open |= !is_like(expected);
            if is_open && is_folded {
                break;
            }
        }
        if !is_open && is_folded && self.is_page_with_other_ties(&text, expected, found).await? {
            return Ok(Judgement::Right);
        }
        if !is_open {
            return self.judge_by_other_plans(&text, expected, found).await;
        }
        Ok(if is_folded {
            Judgement::Right
        } else {
            Judgement::Open("the answer depends on the order of rows or on indexes".to_owned())
        })
    }

    /// Whether a page differs only by which of the rows with equal sort keys it has. A window sorts the rows before, so
    /// their stored order does not show that.
    async fn is_page_with_other_ties(
        &mut self,
        text: &str,
        expected: &StatementResult,
        found: &StatementResult,
    ) -> Result<bool> {
        let sql = text.as_bytes();
        let tree = parse(sql, &LexOptions::default(), Modes::default()).ok();
        let limit = tree.and_then(|tree| {
            Some(tree.span(tree.child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }))?))
        });
        let Some(limit) =
            limit.filter(|_| has_order(sql) && is_sorted_alike(sql, expected, found) == Some(true))
        else {
            return Ok(false);
        };
        let mut all = run(
            &mut self.conn,
            &[&sql[..limit.start], &sql[limit.end..]].concat(),
        )
        .await?
        .into_rows();
        let take = |row: Cells| {
            all.iter()
                .position(|it| *it == row)
                .map(|at| all.swap_remove(at))
        };
        Ok(found
            .clone()
            .into_rows()
            .into_iter()
            .map(take)
            .all(|it| it.is_some()))
    }

    async fn judge_by_other_plans(
        &mut self,
        text: &str,
        expected: &StatementResult,
        found: &StatementResult,
    ) -> Result<Judgement> {
        self.conn.query_drop("USE derived").await?;
        let other = run(&mut self.conn, text.as_bytes()).await?;
        self.conn.query_drop("USE reordered").await?;
        // Disable pushdown: a condition pushed into a UNION's parts compares by each part's collation, not the UNION's.
        self.set("SET optimizer_switch = 'derived_condition_pushdown=off'")
            .await?;
        let unindexed = run(&mut self.conn, &without_index_lookups(text.as_bytes())).await?;
        self.set("SET optimizer_switch = 'derived_condition_pushdown=default'")
            .await?;
        let unmerged = self.run_unmerged(text.as_bytes()).await?;
        self.set("SET sql_buffer_result = ON").await?;
        let buffered = run(&mut self.conn, text.as_bytes()).await?;
        self.set("SET sql_buffer_result = OFF").await?;
        let materialized = run(&mut self.conn, &with_derived_subqueries(text.as_bytes())).await?;
        let unsorted = run(&mut self.conn, &without_order(text.as_bytes())).await?;
        let is_ours = |it: &StatementResult| it.is_like(found) && !it.is_like(expected);
        Ok(
            if [other, unindexed, unmerged, buffered, materialized, unsorted]
                .iter()
                .any(is_ours)
            {
                Judgement::Fault
            } else {
                Judgement::Wrong
            },
        )
    }

    /// Classifies a result whose column names differ from the expected ones.
    pub async fn judge_names(&mut self, sql: &[u8], found: &StatementResult) -> Result<Judgement> {
        let text = self.for_copies(sql);
        self.copy(&text, 0).await?;
        Ok(
            if self.run_unmerged(text.as_bytes()).await?.is_like(found) {
                Judgement::Fault
            } else {
                Judgement::Wrong
            },
        )
    }

    fn for_copies(&self, sql: &[u8]) -> String {
        let whole = String::from_utf8_lossy(sql).into_owned();
        self.tables
            .iter()
            .fold(whole, |text, it| text.replace(it, bare(it)))
    }

    async fn run_unfiltered(&mut self, sql: &[u8]) -> Result<StatementResult> {
        let mut text = self.for_copies(sql).into_bytes();
        self.copy(&String::from_utf8_lossy(&text), 0).await?;
        while let Ok(tree) = parse(&text, &LexOptions::default(), Modes::default())
            && let Some(filter) = tree
                .descendants(tree.root())
                .find(|it| tree.kind(*it) == NodeKind::Where)
        {
            let span = tree.span(filter);
            text.drain(span.start..span.end);
        }
        run(&mut self.conn, &text).await
    }

    /// Runs a query with `derived_merge` off. When MySQL merges a derived table, it may lose or confuse column names.
    async fn run_unmerged(&mut self, sql: &[u8]) -> Result<StatementResult> {
        self.set("SET optimizer_switch = 'derived_merge=off'")
            .await?;
        let outcome = run(&mut self.conn, sql).await?;
        self.set("SET optimizer_switch = 'derived_merge=default'")
            .await?;
        Ok(outcome)
    }

    /// Refills the table copies that `text` uses, in the row order that `number` selects.
    async fn copy(&mut self, text: &str, number: usize) -> Result<()> {
        let order = match number {
            0 => "1".to_owned(),
            1 => "1 DESC".to_owned(),
            number => format!("RAND({})", number * 17),
        };
        for table in self.tables.iter().filter(|it| text.contains(bare(it))) {
            let copy = bare(table);
            self.conn.query_drop(format!("DELETE FROM {copy}")).await?;
            // IGNORE is needed because the tables have values that strict mode would reject.
            self.conn
                .query_drop(format!(
                    "INSERT IGNORE INTO {copy} SELECT * FROM {table} ORDER BY {order}"
                ))
                .await?;
        }
        Ok(())
    }
}

/// Rewrites a query so that no equality of two columns can use an index. MySQL's automatic indexes on derived tables
/// miss rows whose values have another type.
fn without_index_lookups(sql: &[u8]) -> Vec<u8> {
    let mut text = sql.to_vec();
    let Ok(tree) = parse(sql, &LexOptions::default(), Modes::default()) else {
        return text;
    };
    let equalities = tree.descendants(tree.root()).filter(|it| {
        tree.kind(*it) == NodeKind::Operator(Operator::Equal)
            && tree
                .children(*it)
                .all(|it| tree.kind(it) == NodeKind::Column)
    });
    let spans: Vec<_> = equalities.map(|it| tree.span(it)).collect();
    for span in spans.into_iter().rev() {
        text.splice(
            span.start..span.end,
            [b"COALESCE(", span.of(sql), b")"].concat(),
        );
    }
    text
}

/// Removes the outermost ORDER BY, unless it chooses rows. To sort groups, MySQL stores an average before it computes with it,
/// and so loses digits.
fn without_order(sql: &[u8]) -> Vec<u8> {
    let mut text = sql.to_vec();
    if let Ok(tree) = parse(sql, &LexOptions::default(), Modes::default())
        && tree
            .child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }))
            .is_none()
        && let Some(order) = tree.child(tree.root(), |it| it == NodeKind::OrderBy)
    {
        text.drain(tree.span(order).start..tree.span(order).end);
    }
    text
}

/// Puts the subquery of each IN into a derived table, so that MySQL adds no condition of its own to it.
fn with_derived_subqueries(sql: &[u8]) -> Vec<u8> {
    let Ok(tree) = parse(sql, &LexOptions::default(), Modes::default()) else {
        return sql.to_vec();
    };
    let mut splices = Splices::default();
    let nodes = tree.descendants(tree.root());
    let tests = nodes.filter(|it| matches!(tree.kind(*it), NodeKind::In { .. }));
    let lists = tests.filter_map(|it| tree.children(it).last());
    for subquery in lists.filter(|it| tree.kind(*it) == NodeKind::Subquery) {
        splices.insert(tree.span(subquery).start, "(SELECT * FROM ");
        splices.insert(tree.span(subquery).end, " AS listed)");
    }
    splices.apply(sql).bytes
}

/// Whether the outermost query has an ORDER BY that really sorts its rows.
pub fn has_order(sql: &[u8]) -> bool {
    let tree = parse(sql, &LexOptions::default(), Modes::default());
    tree.is_ok_and(|tree| {
        let order = tree.child(tree.root(), |it| it == NodeKind::OrderBy);
        let sorts = order.into_iter().flat_map(|it| tree.children(it));
        let mut values = sorts.flat_map(|it| tree.children(it));
        // `ORDER BY NULL` is an old idiom for "do not sort".
        values.any(|it| tree.kind(it) != NodeKind::Literal(Literal::Null))
    })
}

/// Whether two results with the same rows have the same sequence of sort keys. `None` if the keys are not selected.
pub fn is_sorted_alike(
    sql: &[u8],
    expected: &StatementResult,
    found: &StatementResult,
) -> Option<bool> {
    if !has_order(sql) {
        return Some(true);
    }
    let places = sorted_places(sql, expected)?;
    // Normalize strings before comparing, because those that are equal under their collation may come in any order.
    Some(expected.folded().has_same(&found.folded(), &places))
}

/// The indexes of the result columns that the query sorts by. `None` if it also sorts by something else.
fn sorted_places(sql: &[u8], outcome: &StatementResult) -> Option<Vec<usize>> {
    let StatementResult::Rows { columns, .. } = outcome else {
        return None;
    };
    let tree = parse(sql, &LexOptions::default(), Modes::default()).ok()?;
    let order = tree.child(tree.root(), |it| it == NodeKind::OrderBy)?;
    let place = |sort: NodeId| {
        let value = tree.bare(tree.children(sort).next()?);
        if let NodeKind::Literal(Literal::Number) = tree.kind(value) {
            let text = std::str::from_utf8(tree.span(value).of(sql)).ok()?;
            return text.parse::<usize>().ok()?.checked_sub(1);
        }
        let name = tree
            .children(value)
            .last()
            .filter(|_| tree.kind(value) == NodeKind::Column)?;
        let name = tree.span(name).name_of(sql);
        columns.iter().position(|it| it.name.as_bytes() == &*name)
    };
    tree.children(order).map(place).collect()
}
