//! Runs the statements of one [`LookupCheck`]. It holds one page at a time, and gives way to applications' locks.

use std::time::{Duration, Instant};

use vt_planner::sharding::{CheckedRow, Fault, LookupCheck, Refusal, Side};

use super::super::tables::is_passing;
use super::{Layout, TableReader, report::Report};
use crate::{
    client::Client,
    failure::{Failure, Kind},
    progress::Progress,
};

/// Session settings that avoid gap locks, daylight saving ambiguity, and stored values being refused or truncated.
const SESSION: [&str; 2] = [
    "SET SESSION transaction_isolation = 'READ-COMMITTED', innodb_lock_wait_timeout = 1, time_zone = '+00:00', \
     sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES'",
    "SET vitrail_no_scatter = 0",
];
/// The total time for retrying the locked rows of one page.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Scan<'a> {
    pub check: LookupCheck,
    pub layout: &'a Layout,
    pub client: &'a mut Client,
    pub reader: &'a mut TableReader,
    pub repairs: bool,
    pub report: Report,
}

fn may_pass(error: &anyhow::Error) -> bool {
    error.downcast_ref() == Some(&Refusal::Overtaken) || is_passing(error)
}

impl Scan<'_> {
    pub async fn run(mut self) -> anyhow::Result<Report> {
        for sql in SESSION {
            self.reader.rows(sql).await?;
        }
        let mut progress = Progress::quietly();
        for &side in self.check.sides() {
            let mut count = 0;
            for shard in self.check.table(side).shards() {
                let mut last = None;
                loop {
                    progress.count(&format!(
                        "{}: {count} rows compared, now in {shard}",
                        self.report.vindex
                    ));
                    let page = self
                        .read(side, self.check.page(side, &shard, last.as_ref()))
                        .await?;
                    last = page.last().cloned();
                    if last.is_none() {
                        break;
                    }
                    count += page.len() as u64;
                    let suspects = self.suspects(side, page).await?;
                    self.settle(side, &shard, &suspects, &mut progress).await?;
                }
            }
            if side == Side::Owner {
                self.report.rows = count;
            }
        }
        self.layout.check(self.client, self.reader).await?;
        Ok(self.report)
    }

    async fn read(&mut self, side: Side, sql: String) -> anyhow::Result<Vec<CheckedRow>> {
        let rows = self.reader.rows(&sql).await?;
        self.check_size(side, rows.len())?;
        Ok(rows
            .iter()
            .map(|it| self.check.read(side, it))
            .collect::<Result<_, _>>()?)
    }

    fn check_size(&self, side: Side, rows: usize) -> Result<(), Failure> {
        if rows < LookupCheck::ROWS_MAX {
            return Ok(());
        }
        let message = format!(
            "thousands of rows of {} repeat values that must be unique",
            self.check.table(side).name
        );
        Err(Failure::new(Kind::Refused, message)
            .next("find them with GROUP BY ... HAVING COUNT(*) > 1, and remove them first"))
    }

    async fn suspects(
        &mut self,
        side: Side,
        mut page: Vec<CheckedRow>,
    ) -> anyhow::Result<Vec<CheckedRow>> {
        page.retain(LookupCheck::has_values);
        let (other, sql) = match side {
            _ if page.is_empty() => return Ok(page),
            Side::Owner => (Side::Lookup, self.check.entries_of(&page)?),
            Side::Lookup => (
                Side::Owner,
                self.check
                    .owners_of(&self.check.table(Side::Owner).path(), &page),
            ),
        };
        Ok(LookupCheck::suspects(
            side,
            page,
            &self.read(other, sql).await?,
        ))
    }

    /// Checks suspect rows in batches. A batch that hits a lock is halved, so that one busy row delays no others.
    async fn settle(
        &mut self,
        side: Side,
        shard: &str,
        suspects: &[CheckedRow],
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let (mut batches, deadline) = (vec![suspects], Instant::now() + PATIENCE);
        while let Some(batch) = batches.pop().filter(|it| !it.is_empty()) {
            let error = match self.decide(side, shard, batch).await {
                Ok(faults) => {
                    faults
                        .into_iter()
                        .for_each(|it| self.report.add(it, self.repairs));
                    continue;
                }
                Err(error) if may_pass(&error) => error,
                Err(error) => return Err(error),
            };
            self.reader.rows("ROLLBACK").await?;
            match batch {
                [only] if Instant::now() >= deadline => {
                    self.report.add_unchecked(&only.shown, &error)
                }
                [_] => {
                    progress.count(&format!(
                        "{}: waiting for a locked row of {shard}",
                        self.report.vindex
                    ));
                    tokio::time::sleep(PAUSE).await;
                    batches.insert(0, batch);
                }
                _ => batches.extend(batch.chunks(batch.len().div_ceil(2))),
            }
        }
        Ok(())
    }

    /// Checks suspect rows in one transaction. NOWAIT avoids deadlocks: writers lock table and lookup in either order.
    async fn decide(
        &mut self,
        side: Side,
        shard: &str,
        suspects: &[CheckedRow],
    ) -> anyhow::Result<Vec<Fault>> {
        self.reader.rows("BEGIN").await?;
        // A repair needs FOR UPDATE. FOR SHARE may lock only an index, and miss a writer that has locked the row and
        // already changed its lookup entry.
        let lock = if self.repairs {
            " FOR UPDATE NOWAIT"
        } else {
            " FOR SHARE NOWAIT"
        };
        // The lookup entries are locked first: while one is locked, no writer can give its column value to a row.
        let query = self.check.entries_of(suspects)? + lock;
        let entries = self.read(Side::Lookup, query.clone()).await?;
        let mut owners = Vec::new();
        for shard in self.check.shards_to_lock(shard) {
            owners.extend(
                self.read(Side::Owner, self.check.owners_of(&shard, suspects) + lock)
                    .await?,
            );
            self.check_size(Side::Owner, owners.len())?;
        }
        // An absent row cannot be locked, so a writer may have added an entry since the first read.
        if self.read(Side::Lookup, query).await?.len() != entries.len() {
            return Err(Refusal::Overtaken.into());
        }
        let faults = self.check.faults(side, suspects, &owners, &entries);
        if self.repairs && !faults.is_empty() {
            self.layout.check(self.client, self.reader).await?;
            for sql in self.check.repairs(&faults)? {
                self.reader.rows(&sql).await?;
            }
        }
        self.reader.rows("COMMIT").await?;
        Ok(faults)
    }
}
