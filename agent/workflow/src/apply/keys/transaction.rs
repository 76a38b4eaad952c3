//! One transaction of the engine: copies the changed rows again, and perhaps the next chunk.
//!
//! Rows are read at different times, so two copies can collide in a unique key although the originals never did. The
//! row read earlier must then have changed. The changed rows are deleted, and only the failed insert is retried.
//! Retrying everything would never end if the transaction is large and unique values keep moving between rows.

use std::{
    collections::BTreeSet,
    mem::replace,
    time::{Duration, Instant},
};

use super::changed_keys::ChangedKeys;
use super::copier::Copier;
use super::state::Progress;
use super::writer::{Writer, saved_table};
use crate::error::{DUPLICATE_ENTRY, Error, Result};
use crate::plan::{
    duplicates::Duplicates,
    key::RowKey,
    work::{Changed, KeySet as _, Plan},
};

/// The pause before a retry that found no new changes. A commit is visible shortly before it is in `gtid_executed`.
const LOG_DELAY: Duration = Duration::from_millis(25);

pub struct Transaction<'a> {
    copier: &'a mut Copier,
    /// The rows that were deleted from the targets, and have to be inserted before the commit.
    missing: ChangedKeys,
    /// The flows whose temporary table, which saves the values of target-only columns, has to be emptied.
    saving: BTreeSet<usize>,
    duplicates: Duplicates,
}

impl<'a> Transaction<'a> {
    /// Copies the rows whose changes have been read from the log.
    pub async fn begin(copier: &'a mut Copier) -> Result<Self> {
        let mut transaction = Self {
            missing: copier.changes.keys.empty(),
            copier,
            saving: BTreeSet::new(),
            duplicates: Duplicates::default(),
        };
        transaction.save_position().await?;
        // Deletes all old versions of the rows first: one of them may hold a unique value that another row has now.
        let keys = transaction.remove_changed().await?;
        // With several batches, a row may be inserted already, perhaps under a key that differs only in case.
        transaction.insert(&keys, !keys.is_small()).await?;
        Ok(transaction)
    }

    /// Copies the next chunk of a flow, and returns how long the chunk itself took.
    pub async fn copy_chunk(&mut self, number: usize) -> Result<Duration> {
        let rows = self.copier.chunks[number].rows;
        loop {
            let began = Instant::now();
            let (mut writer, plan, progress) = self.attempt().await?;
            let copied = writer.copy_chunk(&plan.flows[number], &progress[number], rows);
            match copied.await {
                Ok(after) => {
                    after.write(writer.session, writer.places, number).await?;
                    self.copier.progress[number] = after;
                    self.duplicates.succeeded();
                    return Ok(began.elapsed());
                }
                Err(error) => self.make_room(error).await?,
            }
        }
    }

    pub async fn commit(mut self) -> Result<()> {
        while !self.missing.is_empty() {
            self.duplicates.begin_pass();
            let none = self.missing.empty();
            let keys = replace(&mut self.missing, none);
            // An earlier batch or the chunk may already have inserted some of these rows.
            self.insert(&keys, true).await?;
        }
        if self.copier.state.position != self.copier.changes.position() {
            self.save_position().await?;
        }
        let Copier {
            session, places, ..
        } = self.copier;
        for number in self.saving {
            let sql = format!("DELETE FROM {}", saved_table(places, number));
            session.run(&sql).await?;
        }
        session.run("COMMIT").await.map(drop)
    }

    async fn save_position(&mut self) -> Result<()> {
        let copier = &mut *self.copier;
        if let Some(flow) = copier.plan.flows.iter().find(|it| it.needs_local_time) {
            copier.session.adapt_to(flow).await?;
        }
        copier.state.position = copier.changes.position();
        copier
            .state
            .write(&mut copier.session, &copier.places)
            .await
    }

    fn writer(&mut self) -> (Writer<'_>, &Plan, &[Progress]) {
        let copier = &mut *self.copier;
        let writer = Writer {
            session: &mut copier.session,
            places: &copier.places,
            is_last_try: self.duplicates.is_last_try(),
        };
        (writer, &copier.plan, &copier.progress)
    }

    /// Sets a savepoint and returns a writer. [`Self::make_room`] rolls back to that savepoint.
    async fn attempt(&mut self) -> Result<(Writer<'_>, &Plan, &[Progress])> {
        self.copier.session.run("SAVEPOINT batch").await?;
        Ok(self.writer())
    }

    /// Deletes the rows whose changes have been read from the log, and returns their keys.
    async fn remove_changed(&mut self) -> Result<ChangedKeys> {
        let keys = replace(&mut self.copier.changes.keys, self.missing.empty());
        let (mut writer, plan, progress) = self.writer();
        let keys = writer.follow_cascades(plan, progress, keys).await?;
        let saving = writer.remove(&plan.flows, progress, &keys).await?;
        self.saving.extend(saving);
        if !self.copier.different.is_empty() {
            keys.remove_from(&mut self.copier.different)?;
        }
        Ok(keys)
    }

    async fn insert(&mut self, keys: &ChangedKeys, may_be_there: bool) -> Result<()> {
        for batch in keys.batches()? {
            let (Changed::Row(number), batch) = batch? else {
                continue;
            };
            if !self.copier.progress[number].is_begun() {
                continue;
            }
            while let Err(error) = self.insert_batch(number, &batch, may_be_there).await {
                self.make_room(error).await?;
            }
            self.duplicates.succeeded();
        }
        Ok(())
    }

    async fn insert_batch(
        &mut self,
        number: usize,
        keys: &[RowKey],
        may_be_there: bool,
    ) -> Result<()> {
        let (mut writer, plan, progress) = self.attempt().await?;
        let flow = &plan.flows[number];
        if may_be_there {
            writer.delete(flow, keys).await?;
        }
        writer.reinsert(number, flow, &progress[number], keys).await
    }

    /// Prepares a retry after a duplicate key error. Any other error is returned.
    async fn make_room(&mut self, error: Error) -> Result<()> {
        if error.code() != Some(DUPLICATE_ENTRY) || self.duplicates.is_last_try() {
            return Err(error);
        }
        if self.duplicates.is_outrun() {
            return Err(Error::Temporary(format!(
                "unique values move between rows faster than they can be copied: {error}"
            )));
        }
        self.copier.session.run("ROLLBACK TO batch").await?;
        self.copier.read_log(false).await?;
        let keys = self.remove_changed().await?;
        self.duplicates.failed(&error.to_string(), !keys.is_empty());
        if keys.is_empty() {
            tokio::time::sleep(LOG_DELAY).await;
        }
        self.missing.append(keys)
    }
}
