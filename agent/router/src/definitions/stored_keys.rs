//! Checks all rows against keys that span shards and that routers have not enforced so far: after a workflow has altered
//! their table, and when a waiver is dropped.

use vt_planner::ddl::{Changes, TableFacts};
use vt_planner::sharding::{ForeignKey, KeyScan, KeyValues, Keys, Part, Query, Refusal, UniqueKey};
use vt_proto::workflow::DUPLICATE_MARK;
use vt_sql::LexOptions;
use vt_vschema::{CompiledKeyspace, CompiledTable};

use super::{Inspector, refusal};
use crate::backend::Failure;

#[derive(Clone, Copy)]
enum Key<'k> {
    Unique(&'k UniqueKey),
    Foreign(&'k ForeignKey),
}

impl Inspector<'_> {
    /// Fails if two rows break a key that the statement, or its reversal, may have brought or changed.
    pub(super) async fn check_switched_keys(
        &self,
        sql: &str,
        vschema: &CompiledKeyspace,
    ) -> Result<(), Failure> {
        let changes = Changes::read(sql.as_bytes(), &LexOptions::default());
        let Some((name, entry)) = changes
            .tables
            .first()
            .and_then(|it| Some((it, vschema.table(it)?)))
        else {
            return Ok(());
        };
        let (facts, keys) = (self.columns(name).await?, self.keys(name).await?);
        let is_due = |key: &&UniqueKey| {
            key.is_plain
                && key.spans_shards(entry, &facts.columns)
                && changes.may_change_key(key, &facts)
        };
        for key in keys.unique.iter().filter(is_due) {
            if let Some(error) = self.breach(&facts, Key::Unique(key)).await? {
                return Err(refusal(format!("{error} {DUPLICATE_MARK}")));
            }
        }
        Ok(())
    }

    /// Fails if a row breaks a key that only the old entry waives.
    pub(super) async fn check_dropped_waivers(
        &self,
        (facts, keys): (&TableFacts, &Keys),
        before: &CompiledTable,
        after: &CompiledTable,
    ) -> Result<(), Failure> {
        let is_due = |name: &str| before.waives(name) && !after.waives(name);
        let unique = keys
            .unique
            .iter()
            .filter(|it| it.is_plain && is_due(&it.name));
        let foreign = keys.foreign.iter().filter(|it| is_due(&it.name));
        for key in unique.map(Key::Unique).chain(foreign.map(Key::Foreign)) {
            if let Some(error) = self.breach(facts, key).await? {
                return Err(refusal(format!(
                    "the rows of {} do not keep the key, so it stays unenforced: {error}",
                    facts.name()
                )));
            }
        }
        Ok(())
    }

    /// The error for the first row that breaks the key.
    async fn breach(&self, facts: &TableFacts, key: Key<'_>) -> Result<Option<Refusal>, Failure> {
        let (shards, columns) = (
            self.keyspace().shards,
            match key {
                Key::Unique(key) => &key.columns,
                Key::Foreign(key) => &key.columns,
            },
        );
        let scan = KeyScan::new(shards, &facts.name, &facts.columns, columns);
        for shard in 0..shards.len() {
            let (mut last, mut has_found) = (None, false);
            loop {
                let query = scan.next_page(shard, last.as_ref());
                let page = self
                    .values(
                        &query,
                        query.parts.first().ok_or(Refusal::Confused)?.clone(),
                    )
                    .await?;
                let found = match key {
                    _ if page.is_empty() => break,
                    Key::Unique(key) => self.duplicate(&scan, key, (shard, &page)).await?,
                    Key::Foreign(key) => self.orphan(&scan, key, &page).await?,
                };
                match found {
                    Some(_) if has_found => return Ok(found),
                    // The row may just have changed shards, or have been deleted.
                    Some(_) => has_found = true,
                    None => (last, has_found) = (page.last().cloned(), false),
                }
            }
        }
        Ok(None)
    }

    async fn values(&self, query: &Query, mut part: Part) -> Result<Vec<KeyValues>, Failure> {
        let reading = query.reading().ok_or(Refusal::Confused)?;
        part.text = reading.select(&part.text.bytes).into();
        let rows = self.account.table_rows(self.keyspace().name, &part).await?;
        Ok(rows
            .iter()
            .map(|it| reading.literals(it))
            .collect::<Result<_, _>>()?)
    }

    async fn parents(
        &self,
        scan: &KeyScan,
        key: &ForeignKey,
        values: &[KeyValues],
    ) -> Result<Vec<KeyValues>, Failure> {
        let mut found = Vec::new();
        for shard in self.keyspace().shards {
            let query = scan.parents(&shard.schema, key, values);
            let part = Part::new(shard.set, shard.schema.clone(), query.sql.clone());
            found.extend(self.values(&query, part).await?);
        }
        Ok(found)
    }

    async fn orphan(
        &self,
        scan: &KeyScan,
        key: &ForeignKey,
        page: &[KeyValues],
    ) -> Result<Option<Refusal>, Failure> {
        let found = self.parents(scan, key, page).await?;
        for values in scan.unmatched(page, &found, &LexOptions::default()) {
            if self
                .parents(scan, key, std::slice::from_ref(values))
                .await?
                .is_empty()
            {
                return Ok(Some(Refusal::NoParent(key.describe(self.keyspace().name))));
            }
        }
        Ok(None)
    }

    /// The error for a row of an earlier shard that has one of these values.
    async fn duplicate(
        &self,
        scan: &KeyScan,
        key: &UniqueKey,
        (shard, page): (usize, &[KeyValues]),
    ) -> Result<Option<Refusal>, Failure> {
        let search = scan.search(&key.name, shard);
        let rows = Vec::from_iter(page.iter().map(|it| (shard, it.clone())));
        for part in search.queries(&rows, "") {
            if let Some(row) = self
                .account
                .table_rows(self.keyspace().name, &part)
                .await?
                .pop()
            {
                return Ok(Some(search.duplicate(&row, &[], &LexOptions::default())));
            }
        }
        Ok(None)
    }
}
