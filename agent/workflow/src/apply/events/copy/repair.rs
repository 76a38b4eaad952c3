//! The second pass of a move's copy: makes each range equal to one snapshot of the shard.
//!
//! A row that is copied again replaces those that have one of its unique values. They cannot be in a finished range,
//! because the rows of one snapshot do not collide. So each of them is found missing later, or is gone from the source.

use vt_backup::{
    RowCopy, Rows,
    tables::{Column, Table},
};
use vt_sql::base_table::hold_tables;
use vt_store::Progress;

use super::{ShardCopier, copied, open_snapshot, open_source, ranges::Pair};
use crate::apply::events::control::{IN_SERVER_ZONE, IN_UTC};
use crate::error::{Error, Result};
use crate::frame::compare::{Cursor, Range, Reading};
use crate::frame::session::short_lists;

const CHECK_VIOLATED: u16 = 3819;
const DELETED_ROWS_MAX: u64 = 1_000;
/// If the copy has more rows in a range, the source has lost most of them. Their keys are then not worth the memory.
const RANGE_ROWS_MAX: u64 = 50_000;

impl ShardCopier<'_> {
    /// Returns false if a new order stopped the work.
    pub(super) async fn repair_shard(&mut self, schema: &str, source: &str) -> Result<bool> {
        let mut locker = open_source(self.process, self.job).await?;
        let tables = self.reader.served_tables(self.job, source).await?;
        let position = open_snapshot(&mut self.reader, &mut locker, &tables).await?;
        self.renew_definitions(&mut locker, [schema, source], &tables)
            .await?;
        for table in &tables {
            let pair = self.pair(table, schema).await?;
            if pair.flow.needs_local_time && !self.copy_in_zone(&pair).await? {
                return Ok(false);
            }
            let mut cursor = Cursor::default();
            while cursor.flow == 0 {
                if !self.wait_for_turn().await? {
                    return Ok(false);
                }
                let range = cursor.range(&mut self.reader, &pair.flow).await?;
                let Some(rows) = self.repair_range(&pair, &range).await? else {
                    return Ok(false);
                };
                cursor.advance(&range, rows, pair.chunk.rows_min());
                self.process.report.rows_done += rows;
            }
        }
        self.reader.run("COMMIT").await?;
        if self.job.tables().is_none() {
            self.copy_programs(schema, &tables).await?;
        }
        self.control.set(&copied(schema), &position).await?;
        Ok(true)
    }

    async fn compare(&mut self, pair: &Pair, range: &Range) -> Result<Reading> {
        let source = Some(&mut self.reader);
        Reading::take(&mut self.control.session, source, &pair.flow, range).await
    }

    /// Returns the number of rows in the range, or None if a new order stopped the work.
    async fn repair_range(&mut self, pair: &Pair, range: &Range) -> Result<Option<u64>> {
        let (flow, key) = (&pair.flow, &pair.flow.source_key);
        let count = range.query("COUNT(*)", &flow.targets, key);
        let has_keys = !key.columns.is_empty();
        if !flow.needs_local_time {
            if has_keys && self.control.session.number(&count).await? <= RANGE_ROWS_MAX {
                let mut reading = self.compare(pair, range).await?;
                let keys = Vec::from_iter(std::mem::take(&mut reading.different));
                for keys in short_lists(&keys) {
                    if !self.copy_again(pair, &key.is_among(keys)).await? {
                        return Ok(None);
                    }
                }
                if keys.is_empty() || self.compare(pair, range).await?.different.is_empty() {
                    return Ok(Some(reading.rows));
                }
            }
            if !self.copy_again(pair, &range.condition(key)).await? {
                return Ok(None);
            }
        }
        let reading = self.compare(pair, range).await?;
        match reading.different.first() {
            None => Ok(Some(reading.rows)),
            Some(first) => Err(Error::Different(format!(
                "{}: its copy has other values or rows",
                flow.row(first)
            ))),
        }
    }

    /// Deletes the copy's rows that meet a condition, and copies the source's. Returns false if a new order stopped that.
    async fn copy_again(&mut self, pair: &Pair, condition: &str) -> Result<bool> {
        // Not TRUNCATE, which would also reset the AUTO_INCREMENT counter.
        let copy = &pair.copy;
        let sql = format!("DELETE FROM {copy} WHERE {condition} LIMIT {DELETED_ROWS_MAX}");
        self.begin_writing(copy).await?;
        while self.control.session.run(&sql).await? == DELETED_ROWS_MAX {
            if !self.next_transaction(copy).await? {
                return Ok(false);
            }
        }
        let rows = Rows {
            clauses: &format!("{} WHERE {condition}", pair.flow.source_key.hint()),
            replace: true,
        };
        let mut rows = RowCopy::begin(
            (&mut self.reader.connection, &pair.table),
            (&mut self.control.session.connection, copy),
            pair.columns.clone(),
            rows,
        )
        .await?;
        loop {
            let (source, own) = (&mut self.reader, &mut self.control.session);
            let progress = Progress::default();
            rows.step(&mut source.connection, &mut own.connection, &progress)
                .await?;
            if rows.is_done {
                return own.run("COMMIT").await.map(|_| true);
            }
            if !self.next_transaction(copy).await? {
                return Ok(false);
            }
        }
    }

    async fn begin_writing(&mut self, copy: &Table) -> Result<()> {
        self.control.begin().await?;
        let hold = hold_tables([copy]);
        self.control.session.run(&hold).await.map(drop)
    }

    /// Commits, and begins again when the throttle allows. Returns false if a new order stopped the work.
    async fn next_transaction(&mut self, copy: &Table) -> Result<bool> {
        self.control.session.run("COMMIT").await?;
        if !self.wait_for_turn().await? {
            return Ok(false);
        }
        self.begin_writing(copy).await.map(|()| true)
    }

    /// An INSERT computes generated columns again, so it needs the time zone in which the rows were written. Nothing
    /// records that zone: the server's is tried first, and then UTC.
    async fn copy_in_zone(&mut self, pair: &Pair) -> Result<bool> {
        let Pair { table, copy, .. } = pair;
        let all = table.all_columns(&mut self.reader.connection).await?;
        for zone in [IN_SERVER_ZONE, IN_UTC] {
            self.set_zone(zone).await?;
            match self.copy_again(pair, "TRUE").await {
                // The rows met their CHECK in the server's zone, so the user must hear about the zones instead.
                Err(error) if zone == IN_UTC && error.code() == Some(CHECK_VIOLATED) => break,
                Ok(false) => return Ok(false),
                other => other?,
            };
            self.set_zone(IN_UTC).await?;
            if self.are_equal(table, copy, &all).await? {
                return Ok(true);
            }
            // If even ordinary columns differ, the two servers' time zones differ. Do not try UTC then: indexes on
            // virtual columns could be wrong without the comparison noticing.
            if !self.are_equal(table, copy, &pair.columns).await? {
                break;
            }
        }
        Err(Error::Stop(format!(
            "a copy would change the generated columns of table {table}, which depend on the time zone: cancel the workflow, \
             and move it by a clone. A copy needs one zone on both replica sets, all rows written in that zone or all in UTC, \
             and no TIMESTAMP in the hour that repeats when daylight saving time ends"
        )))
    }

    async fn set_zone(&mut self, statement: &str) -> Result<()> {
        self.reader.run(statement).await?;
        self.control.session.run(statement).await.map(drop)
    }

    async fn are_equal(&mut self, table: &Table, copy: &Table, columns: &[Column]) -> Result<bool> {
        let (original, copied) = tokio::try_join!(
            table.digest(&mut self.reader.connection, columns),
            copy.digest(&mut self.control.session.connection, columns)
        )?;
        Ok(original == copied)
    }
}
