//! Compares the tables in use with their copies, one range of keys at a time. Both are on one server, so one snapshot
//! shows both. A row may differ in it only if the binary log has a change of that row which is not copied yet.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::copier::Copier;
use super::session::{Session, number, text};
use crate::error::{Error, Result};
use crate::plan::{
    flow::Flow,
    key::{Key, RowKey},
    table::{Name, joined, quoted},
    throttle::next_chunk_rows,
};

const FIRST_ROWS: u64 = 16;
/// A commit becomes visible a moment before it enters `gtid_executed`, so a difference has to be seen several times.
const ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(50);

/// How far a comparison is.
pub struct Diff {
    /// The request that it answers.
    pub request: u32,
    pub rows: u64,
    flow: usize,
    last_key: Option<RowKey>,
    range_rows: u64,
}

/// Tables that together have each row once.
struct Part<'a> {
    tables: &'a [Name],
    key: &'a Key,
    hash: &'a str,
}

type Condition<'a> = &'a (dyn Fn(&Key) -> String + Sync);

impl Part<'_> {
    fn query(&self, items: &str, condition: Condition<'_>) -> String {
        let (index, condition) = (quoted(&self.key.index), condition(self.key));
        let each = self
            .tables
            .iter()
            .map(|it| format!("SELECT {items} FROM {it} FORCE INDEX ({index}) WHERE {condition}"));
        joined(each, " UNION ALL ")
    }

    async fn sum(&self, session: &mut Session, condition: Condition<'_>) -> Result<(u64, u64)> {
        let sums = session
            .texts(&self.query(&format!("COUNT(*), BIT_XOR({})", self.hash), condition))
            .await?;
        Ok(sums.iter().fold((0, 0), |all, [count, hash]| {
            (all.0 + number(count), all.1 ^ number(hash))
        }))
    }

    async fn hashes(
        &self,
        session: &mut Session,
        condition: Condition<'_>,
    ) -> Result<BTreeMap<RowKey, Vec<String>>> {
        let mut hashes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for row in session
            .rows(&self.query(&format!("{}, {}", self.key.select(), self.hash), condition))
            .await?
        {
            let key = self.key.of_result(&row).unwrap_or_default();
            hashes.entry(key).or_default().push(text(row.last()));
        }
        // Only the shard makes some keys unique.
        hashes.values_mut().for_each(|it| it.sort());
        Ok(hashes)
    }
}

/// The number of source rows that meet a condition, and the keys of the rows that differ.
async fn compare(
    session: &mut Session,
    flow: &Flow,
    condition: Condition<'_>,
) -> Result<(u64, BTreeSet<RowKey>)> {
    session.run("COMMIT").await?;
    session
        .run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        .await?;
    session
        .run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
        .await?;
    let [source_hash, target_hash] = flow.row_hashes();
    let source = Part {
        tables: &flow.sources,
        key: &flow.source_key,
        hash: &source_hash,
    };
    let (sum, mut different) = (source.sum(session, condition).await?, BTreeSet::new());
    let tables_per_copy = if flow.sharding.is_some() {
        flow.targets.len()
    } else {
        1
    };
    for tables in flow.targets.chunks(tables_per_copy) {
        let target = Part {
            tables,
            key: &flow.target_key,
            hash: &target_hash,
        };
        if target.sum(session, condition).await? != sum {
            let (one, other) = (
                source.hashes(session, condition).await?,
                target.hashes(session, condition).await?,
            );
            let keys = one.keys().chain(other.keys());
            different.extend(keys.filter(|it| one.get(*it) != other.get(*it)).cloned());
        }
    }
    different.extend(misplaced(session, flow, condition).await?);
    session.run("COMMIT").await?;
    Ok((sum.0, different))
}

/// The keys of rows that are in another shard than their vindex says. No query by the sharding key would find them.
async fn misplaced(
    session: &mut Session,
    flow: &Flow,
    condition: Condition<'_>,
) -> Result<Vec<RowKey>> {
    let (key, mut found) = (&flow.target_key, Vec::new());
    let Some(sharding) = &flow.sharding else {
        return Ok(found);
    };
    for (shard, tables) in flow.targets.chunks(1).enumerate() {
        let items = format!("{}, {}", key.select(), sharding.select());
        let sql = Part {
            tables,
            key,
            hash: "",
        }
        .query(&items, condition);
        for row in session.rows(&sql).await? {
            if sharding
                .place(&row[key.columns.len()..])
                .is_none_or(|it| it.1 != shard)
            {
                found.extend(key.of_result(&row));
            }
        }
    }
    Ok(found)
}

impl Diff {
    pub fn new(request: u32) -> Self {
        Self {
            request,
            rows: 0,
            flow: 0,
            last_key: None,
            range_rows: FIRST_ROWS,
        }
    }

    /// Compares the next range. Returns whether all tables have been compared, and fails if a row differs.
    pub async fn step(&mut self, copier: &mut Copier) -> Result<bool> {
        let Some(flow) = copier.plan.flows.get(self.flow).cloned() else {
            return Ok(true);
        };
        let began = Instant::now();
        copier.session.adapt_to(&flow).await?;
        let from = self.last_key.take();
        let to = copier
            .session
            .range_end(&flow, from.as_deref(), self.range_rows)
            .await?;
        let range = |key: &Key| key.is_within(from.as_deref(), to.as_deref());
        let (rows, different) = compare(&mut copier.session, &flow, &range).await?;
        self.rows += rows;
        self.range_rows =
            next_chunk_rows(self.range_rows, began.elapsed(), copier.rows_min[self.flow]);
        self.confirm(copier, &flow, &range, different).await?;
        if to.is_none() {
            (self.flow, self.range_rows) = (self.flow + 1, FIRST_ROWS);
        }
        self.last_key = to;
        Ok(self.flow == copier.plan.flows.len())
    }

    /// Compares the whole range again. Looking the rows up by their keys, as the copy does, would hide a key that
    /// does not find its row.
    async fn confirm(
        &self,
        copier: &mut Copier,
        flow: &Flow,
        range: Condition<'_>,
        mut different: BTreeSet<RowKey>,
    ) -> Result<()> {
        for round in 1.. {
            if different.is_empty() {
                break;
            }
            copier.read_log(false).await?;
            different.retain(|it| !copier.changes.keys.may_contain(self.flow, it));
            let Some(first) = different.first() else {
                break;
            };
            if round == ROUNDS {
                return Err(Error::Stop(format!(
                    "{} differs from its copy, as do {} more rows near it. A change has bypassed the binary log: \
                     cancel or complete the workflow",
                    flow.row(first),
                    different.len() - 1
                )));
            }
            tokio::time::sleep(ROUND_PAUSE).await;
            let (_, again) = compare(&mut copier.session, flow, range).await?;
            different.retain(|it| again.contains(it));
        }
        Ok(())
    }
}
