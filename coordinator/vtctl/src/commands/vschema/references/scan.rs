//! Compares the copies of one table a page at a time, without locks. Rows that look different are then locked in all copies,
//! in the order in which writers lock them, and compared again.

use std::collections::BTreeSet;

use anyhow::Result;
use vt_sql::splice::quoted_name;

use super::super::layout::Layout;
use super::super::tables::{TableReader, is_passing};
use super::rows::{Copies, Key, Row, compare};
use super::{Difference, Report};
use crate::{
    client::Client,
    failure::{Failure, Kind},
    progress::Progress,
};

/// Values must be stored as they were read. Without its foreign keys, a repair deletes no row of another table.
const SESSION: [&str; 2] = [
    "SET SESSION transaction_isolation = 'REPEATABLE-READ', innodb_lock_wait_timeout = 10, time_zone = '+00:00', \
     sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0",
    "SET vitrail_targeted_writes = 1",
];
const PAGE_ROWS: usize = 1_000;
/// The most rows that may differ, and the most rows of a table without a key.
const ROWS_MAX: usize = 100_000;
const ATTEMPTS: usize = 3;

pub struct Scan<'a> {
    pub copies: Copies,
    /// It chooses one shard after the other.
    pub session: TableReader,
    pub layout: &'a Layout,
    /// The index of the shard whose copy counts as right.
    pub model: usize,
}

/// What a repair needs to see that the shards are still the same.
type Watcher<'a> = (&'a mut Client, &'a mut TableReader);

impl Scan<'_> {
    /// With `repairs`, the other copies are made equal to the model.
    pub async fn run(mut self, mut repairs: Option<Watcher<'_>>) -> Result<Report> {
        for sql in SESSION {
            self.session.rows(sql).await?;
        }
        let (rows, suspects) = self.suspects().await?;
        let (suspects, mut attempt) = (Vec::from_iter(&suspects), 1);
        let differences = loop {
            match self.settle(&suspects, repairs.as_mut()).await {
                Err(error) if is_passing(&error) && attempt < ATTEMPTS => attempt += 1,
                settled => break settled?,
            }
            self.session.rows("ROLLBACK").await?;
        };
        Ok(Report {
            table: self.copies.table.name,
            model: self.layout.ranges[self.model].clone(),
            repaired: repairs.is_some() && !differences.is_empty(),
            rows,
            differences,
        })
    }

    async fn choose(&mut self, shard: usize) -> Result<()> {
        let Layout {
            keyspace, ranges, ..
        } = self.layout;
        let name = quoted_name(&format!("{keyspace}:{}", ranges[shard]));
        self.session.rows(&format!("USE {name}")).await.map(drop)
    }

    /// The rows that a query finds in the chosen shard.
    async fn read(&mut self, sql: &str) -> Result<Vec<Row>> {
        let rows = self.session.rows(sql).await?;
        self.check_size(rows.len())?;
        let rows = rows.iter().map(|it| self.copies.read(it));
        Ok(rows.collect::<Result<_, _>>()?)
    }

    fn check_size(&self, rows: usize) -> Result<(), Failure> {
        let (problem, next) = match self.copies.has_key() {
            _ if rows <= ROWS_MAX => return Ok(()),
            true => (
                "differ",
                "dump the right copy, delete the table's rows, and load them again",
            ),
            false => ("cannot be read in pages", "add a primary key"),
        };
        let message = format!("more than {ROWS_MAX} rows {problem}");
        Err(Failure::new(Kind::Refused, message).next(next))
    }

    /// The number of rows in the model, and the keys of all rows that are not the same in every copy.
    async fn suspects(&mut self) -> Result<(u64, BTreeSet<Key>)> {
        let (mut count, mut suspects, mut after) = (0, BTreeSet::new(), None);
        let (mut progress, has_key) = (Progress::quietly(), self.copies.has_key());
        loop {
            progress.count(&format!(
                "{}: {count} rows compared",
                self.copies.table.name
            ));
            self.choose(self.model).await?;
            let size = if has_key { PAGE_ROWS } else { ROWS_MAX + 1 };
            let rest = self.copies.between(after.as_ref(), None);
            let page = self.read(&self.copies.select(&rest, size)).await?;
            count += page.len() as u64;
            let last = page.get(size - 1).map(|it| it.key.clone());
            let range = self.copies.between(after.as_ref(), last.as_ref());
            let model = self.model;
            for shard in (0..self.layout.ranges.len()).filter(|it| *it != model) {
                self.choose(shard).await?;
                let copy = self.read(&self.copies.select(&range, ROWS_MAX + 1)).await?;
                suspects.extend(compare(&page, &copy).0.into_iter().cloned());
                self.check_size(suspects.len())?;
            }
            if last.is_none() {
                return Ok((count, suspects));
            }
            after = last;
        }
    }

    /// Locks and reads the rows with these keys in one copy.
    async fn locked(&mut self, shard: usize, keys: &[&Key], lock: &str) -> Result<Vec<Row>> {
        self.choose(shard).await?;
        let mut rows = Vec::new();
        for keys in keys.chunks(PAGE_ROWS) {
            let query = self
                .copies
                .select(&self.copies.with_keys(keys), ROWS_MAX + 1);
            rows.extend(self.read(&(query + lock)).await?);
        }
        // Two spellings of a key may find the same row.
        rows.sort_unstable();
        rows.dedup_by(|one, other| one == other && !one.key.is_empty());
        Ok(rows)
    }

    /// Compares the suspects while nobody can change them, and repairs them in the same transaction.
    async fn settle(
        &mut self,
        suspects: &[&Key],
        repairs: Option<&mut Watcher<'_>>,
    ) -> Result<Vec<Difference>> {
        let lock = if repairs.is_some() {
            " FOR UPDATE"
        } else {
            " FOR SHARE"
        };
        self.session.rows("BEGIN").await?;
        let (mut copies, mut differences) = (Vec::new(), Vec::new());
        for shard in 0..self.layout.ranges.len() {
            copies.push(self.locked(shard, suspects, lock).await?);
        }
        let model = &copies[self.model];
        for (shard, copy) in copies.iter().enumerate() {
            let (keys, difference) = compare(model, copy);
            if keys.is_empty() {
                continue;
            }
            if repairs.is_some() {
                self.repair(shard, &keys, model).await?;
                if self.locked(shard, suspects, lock).await? != *model {
                    let failure = Failure::new(
                        Kind::Failed,
                        "a trigger changes the rows that the repair stores, so it was undone",
                    );
                    return Err(failure
                        .next("drop the table's triggers for the repair")
                        .into());
                }
            }
            let shard = self.layout.ranges[shard].clone();
            differences.push(Difference {
                shard,
                ..difference
            });
        }
        if let Some((client, reader)) = repairs {
            self.layout.check(client, reader).await?;
        }
        self.session.rows("COMMIT").await?;
        Ok(differences)
    }

    /// All old rows go before a new one comes, which may need one of their unique values. `keys` are sorted.
    async fn repair(&mut self, shard: usize, keys: &[&Key], model: &[Row]) -> Result<()> {
        self.choose(shard).await?;
        for keys in keys.chunks(PAGE_ROWS) {
            self.session.rows(&self.copies.delete(keys)).await?;
        }
        let mut progress = Progress::quietly();
        let wanted = model
            .iter()
            .filter(|it| keys.binary_search(&&it.key).is_ok());
        for (count, row) in wanted.enumerate() {
            progress.count(&format!(
                "{count} rows repaired in {}",
                self.layout.ranges[shard]
            ));
            self.session.rows(&self.copies.insert(row)).await?;
        }
        Ok(())
    }
}
