//! The statements of one transaction of the engine: copies changed rows again, and copies the next chunk.
//!
//! A conflict is never resolved by REPLACE or IGNORE. It fails the statement.

use std::collections::BTreeSet;

use super::changed_keys::ChangedKeys;
use super::state::Progress;
use crate::error::{DUPLICATE_ENTRY, Error, Result};
use crate::frame::session::{Session, short_lists};
use crate::plan::{
    flow::Flow,
    key::{Key, RowKey},
    places::Places,
    table::Name,
    work::Changed,
};

const INVALID_FULLTEXT_ID: u16 = 182;

/// Writes within the session's open transaction.
pub struct Writer<'a> {
    pub session: &'a mut Session,
    pub places: &'a Places,
    /// Whether a duplicate key error is final. Otherwise it may be a unique value that is moving between rows.
    pub is_last_try: bool,
}

/// The name of the temporary table that saves the values of columns that only a flow's target table has.
pub fn saved_table(places: &Places, flow: usize) -> Name {
    places.own_table(&format!("saved{flow}"))
}

impl Writer<'_> {
    /// Deletes the rows with these keys from the targets, after saving the values of their extra columns. Returns the
    /// flows whose [`saved_table`] may now have rows.
    pub async fn remove(
        &mut self,
        flows: &[Flow],
        progress: &[Progress],
        keys: &ChangedKeys,
    ) -> Result<BTreeSet<usize>> {
        if flows.iter().any(Flow::saves_extra) {
            for batch in keys.batches()? {
                if let (Changed::Replaced(replaced), batch) = batch? {
                    let (flow, saved) = (&flows[replaced], saved_table(self.places, replaced));
                    self.delete(flow, &batch).await?;
                    let sql = format!("DELETE FROM {saved} WHERE {}", flow.saved_among(&batch));
                    self.session.run(&sql).await?;
                }
            }
        }
        let mut saving = BTreeSet::new();
        for batch in keys.batches()? {
            if let (Changed::Row(number), batch) = batch?
                && progress[number].is_begun()
                && self.save_and_delete(number, &flows[number], &batch).await?
            {
                saving.insert(number);
            }
        }
        Ok(saving)
    }

    /// Returns whether values have been put into the flow's [`saved_table`].
    pub async fn save_and_delete(
        &mut self,
        number: usize,
        flow: &Flow,
        keys: &[RowKey],
    ) -> Result<bool> {
        self.session.begin_writing(flow).await?;
        let query = flow.save_extra(&flow.target_key.is_among(keys));
        let query = query.filter(|_| flow.keeps_extra);
        if let Some(query) = &query {
            // Ignore duplicates: a row that changes twice in this transaction is already saved, unchanged.
            let keep = "ON DUPLICATE KEY UPDATE `vitrail$k0` = `vitrail$k0`";
            let saved = saved_table(self.places, number);
            self.session
                .run(&format!("INSERT INTO {saved} {query} {keep}"))
                .await?;
        }
        self.delete(flow, keys).await?;
        Ok(query.is_some())
    }

    pub async fn delete(&mut self, flow: &Flow, keys: &[RowKey]) -> Result<()> {
        self.session.begin_writing(flow).await?;
        let condition = flow.target_key.is_among(keys);
        let indexed = self.lookup_values(flow, &condition).await?;
        for target in &flow.targets {
            self.session
                .run(&format!("DELETE FROM {target} WHERE {condition}"))
                .await?;
        }
        self.rebuild_lookups(flow, indexed).await
    }

    /// Copies the rows with these keys again. Rows beyond the copied range are skipped: a later chunk copies them.
    pub async fn reinsert(
        &mut self,
        number: usize,
        flow: &Flow,
        progress: &Progress,
        keys: &[RowKey],
    ) -> Result<()> {
        self.session.begin_writing(flow).await?;
        let key = &flow.source_key;
        let copied = key.is_within(
            None,
            progress.last_key.as_deref().filter(|_| !progress.is_done),
        );
        let among = |keys: &[RowKey]| format!("{} AND {copied}", key.is_among(keys));
        if flow.sharding.is_some() {
            return self.distribute(flow, "", &among(keys)).await.map(drop);
        }
        let saved = saved_table(self.places, number);
        for source in &flow.sources {
            for target in &flow.targets {
                self.insert(flow, keys, |keys| {
                    flow.reinsert(source, target, &among(keys), &saved)
                })
                .await?;
            }
        }
        self.check_parents(flow, |key| key.is_among(keys)).await
    }

    /// Stops the workflow if one of these rows breaks a foreign key that only the copy has.
    async fn check_parents(
        &mut self,
        flow: &Flow,
        condition: impl Fn(&Key) -> String,
    ) -> Result<()> {
        for new in &flow.new_keys {
            if let Some(row) = self
                .session
                .rows(&flow.orphan(new, &condition))
                .await?
                .pop()
            {
                return Err(Error::Stop(format!(
                    "{} cannot be copied: foreign key {} finds no parent row for it in {} (error 1452); change the row and resume the workflow",
                    flow.row(&flow.source_key.of_result(&row).unwrap_or_default()),
                    new.name,
                    new.parent.table
                )));
            }
        }
        Ok(())
    }

    /// Copies about `rows` rows after the copied range, and returns the new progress.
    pub async fn copy_chunk(
        &mut self,
        flow: &Flow,
        before: &Progress,
        rows: u64,
    ) -> Result<Progress> {
        self.session.begin_writing(flow).await?;
        let from = before.last_key.as_deref();
        let last_key = self.session.range_end(flow, from, rows).await?;
        let count = self.copy_between(flow, from, last_key.as_deref()).await?;
        Ok(before.after(last_key, count))
    }

    /// Copies the rows with keys after `from`, up to and including `to`, and returns their number.
    pub async fn copy_between(
        &mut self,
        flow: &Flow,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<u64> {
        let (range, hint) = (flow.source_key.is_within(from, to), flow.source_key.hint());
        if flow.sharding.is_some() {
            return self.distribute(flow, &hint, &range).await;
        }
        let mut count = 0;
        for source in &flow.sources {
            count += self
                .copy_range(flow, &format!("{source} {hint}"), &range)
                .await?;
        }
        self.check_parents(flow, |key| key.is_within(from, to))
            .await?;
        Ok(count)
    }

    async fn copy_range(&mut self, flow: &Flow, source: &str, range: &str) -> Result<u64> {
        let mut count = 0;
        for target in &flow.targets {
            count = match self.session.run(&flow.insert(source, target, range)).await {
                Err(error) if self.is_final(&error) => {
                    let keys = self.keys(flow, &format!("{source} WHERE {range}")).await?;
                    let sql = |keys: &[RowKey]| {
                        vec![flow.insert(source, target, &flow.source_key.is_among(keys))]
                    };
                    return Err(self.blame(flow, &keys, sql, error).await);
                }
                other => other?,
            };
        }
        Ok(count)
    }

    async fn keys(&mut self, flow: &Flow, from: &str) -> Result<Vec<RowKey>> {
        let key = &flow.source_key;
        let rows = self
            .session
            .rows(&format!("SELECT {} FROM {from}", key.select()))
            .await?;
        // Rows can share a value of a key that is not unique, and must not be inserted once for each.
        let mut seen = BTreeSet::new();
        let keys = rows.iter().filter_map(|row| key.of_result(row));
        Ok(keys.filter(|it| seen.insert(it.clone())).collect())
    }

    /// Copies the rows that meet a condition to their shards, and returns their number.
    ///
    /// A row whose sharding column changes between the query and the insert goes to the wrong shard, and one that moves
    /// between two sources is copied twice or never. That change is in the binary log, so the row is deleted from all
    /// shards and copied again.
    async fn distribute(&mut self, flow: &Flow, hint: &str, condition: &str) -> Result<u64> {
        let mut all = Vec::new();
        for source in &flow.sources {
            let by_shard = self
                .keys_by_shard(flow, &format!("{source} {hint} WHERE {condition}"))
                .await?;
            let source = source.to_string();
            for (target, keys) in flow.targets.iter().zip(by_shard) {
                for keys in short_lists(&keys) {
                    self.insert(flow, keys, |keys| {
                        vec![flow.insert(&source, target, &flow.source_key.is_among(keys))]
                    })
                    .await?;
                }
                all.extend(keys);
            }
        }
        for keys in short_lists(&all).filter(|_| !flow.lookups.is_empty()) {
            let indexed = self
                .lookup_values(flow, &flow.target_key.is_among(keys))
                .await?;
            self.rebuild_lookups(flow, indexed).await?;
        }
        Ok(all.len() as u64)
    }

    async fn keys_by_shard(&mut self, flow: &Flow, from: &str) -> Result<Vec<Vec<RowKey>>> {
        let (key, Some(sharding)) = (&flow.source_key, &flow.sharding) else {
            return Ok(Vec::new());
        };
        let sql = format!("SELECT {}, {} FROM {from}", key.select(), sharding.select());
        let mut by_shard = vec![Vec::new(); flow.targets.len()];
        for row in self.session.rows(&sql).await? {
            let found = key.of_result(&row).unwrap_or_default();
            let Some((_, shard)) = sharding.place(&row[key.columns.len()..]) else {
                return Err(Error::Stop(format!(
                    "{}: its sharding column {} is NULL, or has a value that vindex {} cannot map; change the row and resume the workflow",
                    flow.row(&found),
                    sharding.vindex.columns.join(", "),
                    sharding.vindex.name
                )));
            };
            by_shard[shard].push(found);
        }
        Ok(by_shard)
    }

    async fn insert(
        &mut self,
        flow: &Flow,
        keys: &[RowKey],
        sql: impl Fn(&[RowKey]) -> Vec<String>,
    ) -> Result<()> {
        let statements = sql(keys);
        let outcome = match &statements[..] {
            [only] => self.session.run(only).await.map(drop),
            several => self.all_or_none(several).await,
        };
        match outcome {
            Err(error) if self.is_final(&error) => Err(self.blame(flow, keys, sql, error).await),
            other => other,
        }
    }

    async fn all_or_none(&mut self, statements: &[String]) -> Result<()> {
        self.session.run("SAVEPOINT attempt").await?;
        for sql in statements {
            if let Err(error) = self.session.run(sql).await {
                if !error.is_temporary() {
                    self.session.run("ROLLBACK TO attempt").await?;
                }
                return Err(error);
            }
        }
        Ok(())
    }

    pub fn is_final(&self, error: &Error) -> bool {
        !error.is_temporary() && (self.is_last_try || error.code() != Some(DUPLICATE_ENTRY))
    }

    /// Finds the row that makes a statement fail, by bisecting `keys`. The caller rolls back what this inserts.
    async fn blame(
        &mut self,
        flow: &Flow,
        mut keys: &[RowKey],
        sql: impl Fn(&[RowKey]) -> Vec<String>,
        error: Error,
    ) -> Error {
        while !keys.is_empty() {
            let (half, rest) = keys.split_at(keys.len().div_ceil(2));
            match self.all_or_none(&sql(half)).await {
                Ok(()) => keys = rest,
                Err(error) if error.is_temporary() => return error,
                Err(error) if error.code() == Some(INVALID_FULLTEXT_ID) => {
                    return Error::Stop(format!(
                        "table {} cannot be copied, because InnoDB accepts each value of its column FTS_DOC_ID only once and in ascending order; cancel the workflow",
                        flow.table
                    ));
                }
                Err(error) if half.len() == 1 => {
                    return Error::Stop(format!(
                        "{} cannot be copied: {error}; change the row and resume the workflow",
                        flow.row(&half[0])
                    ));
                }
                Err(_) => keys = half,
            }
        }
        Error::Temporary(format!(
            "a row of {} could not be copied, but has changed since: {error}",
            flow.table
        ))
    }
}
