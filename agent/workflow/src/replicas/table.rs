//! Compares one table: its columns, then its rows, one range of keys at a time.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::sleep};
use vt_proto::wire::RowCheck;
use vt_sql::base_table::NOT_A_VIEW;

use super::{
    pair::{HOLD_TIME_MAX, Pair},
    queries::{NAMED_MAX, Queries, describe_row},
};
use crate::{
    error::{Error, Result},
    frame::session::{number, text},
    plan::{
        key::Key,
        table::{Name, literal},
        throttle::next_chunk_rows,
    },
};

const FIRST_ROWS: u64 = 100;
/// How long rows that appear to differ are rechecked while none of them is proven equal or different.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(50);

pub struct Comparison<'a, 'b> {
    pub pair: &'a mut Pair<'b>,
    pub name: &'a Name,
    pub state: &'a watch::Sender<RowCheck>,
    /// The differences that have been proven so far.
    pub found: Vec<String>,
}

fn require_patience(since: Instant) -> Result<()> {
    if since.elapsed() < PATIENCE {
        Ok(())
    } else {
        Err(Error::Stop(
            "rows that may differ stayed locked, or the replica stayed half a second behind: check again under less load".to_owned(),
        ))
    }
}

impl Comparison<'_, '_> {
    pub async fn run(&mut self) -> Result<()> {
        // Roll back first, because an earlier error may have left a snapshot open.
        self.pair.both("ROLLBACK").await?;
        let table = match self.pair.primary.table(self.name).await {
            // The table has been dropped.
            Err(Error::TableChanged(_)) => return Ok(()),
            other => other?,
        };
        self.compare_columns().await?;
        if !self.found.is_empty() {
            return Ok(());
        }
        let sql = self.about("column_name, column_key", "columns")
            + " AND extra NOT LIKE '%VIRTUAL%' ORDER BY ordinal_position";
        let mut queries = Queries::new(self.name, &table, &self.pair.primary.texts(&sql).await?);
        if let Some(key) = &queries.key
            && !self.has_ranges(key).await?
        {
            queries.key = None;
        }
        let Some(key) = &queries.key else {
            return self.compare_range(&queries, "TRUE").await.map(drop);
        };
        let (mut from, mut rows) = (None::<String>, FIRST_ROWS);
        loop {
            let end = self
                .pair
                .primary
                .rows(&queries.range_end(key, from.as_deref(), rows))
                .await?
                .pop();
            let to = end.and_then(|it| key.of_result(&it));
            let took = self
                .compare_range(&queries, &key.is_within(from.as_deref(), to.as_deref()))
                .await?;
            if to.is_none() || self.found.len() >= NAMED_MAX {
                return Ok(());
            }
            // Allow tiny ranges only if a read took a second or more: they help with huge rows, but not with a distant
            // or busy server.
            let rows_min = if took.as_secs() == 0 {
                1_000.min(2 * rows)
            } else {
                10
            };
            (from, rows) = (to, next_chunk_rows(rows, took, rows_min));
        }
    }

    fn about(&self, items: &str, view: &str) -> String {
        let (schema, table) = (literal(&self.name.schema), literal(&self.name.table));
        format!(
            "SELECT {items} FROM information_schema.{view} WHERE table_schema = {schema} AND table_name = {table}"
        )
    }

    /// Whether the table can be compared in key ranges. That needs row locks, which only InnoDB has.
    async fn has_ranges(&mut self, key: &Key) -> Result<bool> {
        Ok(self.pair.primary.has_ranges(self.name, key).await? && self.is_innodb().await?)
    }

    async fn is_innodb(&mut self) -> Result<bool> {
        let engines = self.pair.both(&self.about("engine", "tables")).await?;
        Ok(engines
            .iter()
            .flatten()
            .all(|it| text(it.first()) == "InnoDB"))
    }

    /// A query that takes the table's metadata lock, which blocks DDL until the transaction ends.
    fn touch(&self) -> String {
        format!("SELECT 1 FROM {} {NOT_A_VIEW} LIMIT 1", self.name)
    }

    async fn compare_columns(&mut self) -> Result<()> {
        // Only names and data types are compared, because MySQL releases spell the rest of a definition differently.
        let sql = self.about("column_name, data_type", "columns") + " ORDER BY ordinal_position";
        let (began, mut hold) = (Instant::now(), None);
        loop {
            let [primary, replica] = self.pair.both(&sql).await?;
            if primary == replica {
                return Ok(());
            }
            if let Some(hold) = hold
                && self.pair.release(hold).await?
            {
                let what = if replica.is_empty() {
                    "is missing"
                } else {
                    "has other columns"
                };
                self.found.push(format!("the table {what} on the replica"));
                return Ok(());
            }
            require_patience(began)?;
            self.pair.catch_up().await?;
            hold = self.pair.hold(&self.touch()).await?;
        }
    }

    /// Compares one range of keys, and returns how long one read of it took.
    async fn compare_range(&mut self, queries: &Queries, condition: &str) -> Result<Duration> {
        self.pair.rest().await;
        let began = Instant::now();
        let [primary, replica] = self.pair.both(&queries.total(condition)).await?;
        let took = began.elapsed();
        if primary != replica {
            Box::pin(self.narrow(queries, &queries.digests(condition))).await?;
        }
        let rows = number(&text(primary.first().and_then(|it| it.first())));
        self.state.send_modify(|it| it.rows += rows);
        Ok(took)
    }

    /// Rereads the rows that appear to differ as long as some turn out equal, and locks only the remaining ones.
    async fn narrow(&mut self, queries: &Queries, sql: &str) -> Result<()> {
        let mut suspects = queries.differing(&self.pair.both(sql).await?);
        let mut stalled = None;
        while !suspects.is_empty() && self.found.len() < NAMED_MAX {
            sleep(PAUSE).await;
            self.pair.rest().await;
            self.pair.catch_up().await?;
            let (before, again) = (
                suspects.len(),
                queries.differing(&self.pair.both(sql).await?),
            );
            suspects.retain(|it| again.contains(it));
            if suspects.len() == before {
                Box::pin(self.decide(queries, &mut suspects)).await?;
            }
            if suspects.len() == before {
                require_patience(*stalled.get_or_insert_with(Instant::now))?
            } else {
                stalled = None
            }
        }
        Ok(())
    }

    /// Checks suspected rows under a lock, and removes from `suspects` those proven equal or different.
    async fn decide(&mut self, queries: &Queries, suspects: &mut BTreeSet<String>) -> Result<()> {
        let at_once = if queries.key.is_some() {
            NAMED_MAX - self.found.len()
        } else {
            1
        };
        for suspect in Vec::from_iter(suspects.iter().take(at_once).cloned()) {
            // The replica is too slow: a lock would block writers and then probably time out.
            if self.pair.catch_up().await? > HOLD_TIME_MAX / 2 {
                break;
            }
            match &queries.key {
                Some(key) if self.decide_row(queries, key, &suspect).await? => {
                    suspects.retain(|it| *it != suspect)
                }
                None if self.decide_table(queries).await? => suspects.clear(),
                _ => sleep(HOLD_TIME_MAX).await,
            }
        }
        Ok(())
    }

    /// Compares one row under a lock. If the primary lacks the row, the lock covers the gap where it would be.
    async fn decide_row(&mut self, queries: &Queries, key: &Key, row: &str) -> Result<bool> {
        let sql = queries.digests(&key.is_among(&[row.to_owned()]));
        let Some(hold) = self.pair.hold(&format!("{sql} FOR SHARE")).await? else {
            return Ok(false);
        };
        let answers = self.pair.both(&sql).await?;
        let is_proven = self.pair.release(hold).await?;
        self.found
            .extend(describe_row(key, row, &answers).filter(|_| is_proven));
        Ok(is_proven)
    }

    /// Opens a snapshot on both servers while the table is locked. Writers overtake a READ lock that is still waiting.
    async fn decide_table(&mut self, queries: &Queries) -> Result<bool> {
        let Some(hold) = self
            .pair
            .hold(&format!("LOCK TABLES {} READ", self.name))
            .await?
        else {
            return Ok(false);
        };
        self.pair
            .both("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        self.pair.both(&self.touch()).await?;
        // Tables that are not InnoDB have no snapshots, so they are read while the lock is held.
        let (is_proven, found) = if self.is_innodb().await? {
            (
                self.pair.release(hold).await?,
                self.differing_rows(queries).await?,
            )
        } else {
            let found = self.differing_rows(queries).await?;
            (self.pair.release(hold).await?, found)
        };
        self.pair.both("ROLLBACK").await?;
        if is_proven {
            self.found = found;
        }
        Ok(is_proven)
    }

    async fn differing_rows(&mut self, queries: &Queries) -> Result<Vec<String>> {
        let buckets = queries.differing(&self.pair.both(&queries.digests("TRUE")).await?);
        if buckets.is_empty() {
            return Ok(Vec::new());
        }
        Ok(queries.describe_rows(&self.pair.both(&queries.rows_in(&buckets)).await?))
    }
}
